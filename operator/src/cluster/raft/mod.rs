//! Decisions about a replicated JetStream cluster. Everything here is a pure function of observed state.

pub mod fit;
pub mod health;
pub mod membership;
#[cfg(test)]
mod tests;
