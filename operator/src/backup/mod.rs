//! The controllers for NatsBackups and NatsRestores. The servers do the work; a reconcile polls them once.

pub mod controller;
mod create;
mod report;
mod restore;
