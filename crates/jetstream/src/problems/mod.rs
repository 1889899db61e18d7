//! Decides what is wrong with a consumer, a stream or an account. The API, the metrics, the console and the operator all
//! show these results.

mod capacity;
mod consumer;
mod diagnosis;
mod found;
mod key_rule;
mod outcomes;
mod stream;
mod trend;

pub(crate) use capacity::is_nearly_full;
pub(crate) use consumer::of_consumer;
pub(crate) use diagnosis::{ConsumerFacts, KeyCount, KeyFacts};
pub(crate) use outcomes::{Outcomes, RecentOutcomes};
pub use stream::{Losses, add_to_stream, of_account};
pub(crate) use trend::{Sample, Samples};
