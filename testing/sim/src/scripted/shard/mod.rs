//! Replicas on their shard: panics, slow and full disks, backpressure and divergence.

mod backpressure;
mod damage;
mod dead_letters;
mod disks;
mod divergence;
mod holes;
mod large_messages;
mod leaders;
mod long_work;
mod problems;
mod quarantine;
mod queued_pulls;
mod reads;
mod rounds;
mod scrub;
mod spreading;
mod stops;
mod votes;
