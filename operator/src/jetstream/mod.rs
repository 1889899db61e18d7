//! The controllers for `jetstream.nats.io`: Streams, Consumers, KeyValues, ObjectStores and Accounts.
//!
//! A [`reconcile`] reads the server through a shared connection ([`pool`]), chooses one step ([`plan`], which is pure),
//! takes it ([`apply`]) and writes the status ([`report`]). [`controller`] and [`index`] decide what triggers it.

pub mod accounts;
pub mod apply;
pub mod asset;
pub mod compare;
pub mod controller;
pub mod data_loss;
mod declarations;
pub mod desired;
mod diagnosis;
mod full;
pub mod index;
mod maintenance;
pub mod owner;
pub mod plan;
pub mod pool;
pub mod reconcile;
mod recreation;
pub mod removal;
pub mod report;
pub mod resource;
mod restores;
mod retention;
pub mod state;
mod successor;
pub mod versions;
mod volume_losses;
