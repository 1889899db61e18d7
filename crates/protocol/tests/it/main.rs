//! Tests of the parsers with scripts and the fuzz corpus.

mod replay;
mod script;
