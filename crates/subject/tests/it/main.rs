//! Tests of subject matching against a model and the fuzz corpus.

mod model;
mod replay;
