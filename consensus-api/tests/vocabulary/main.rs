//! Tests of the crate's public types through the public API, mostly property tests. Each module
//! covers a single type or format.

mod batch;
mod canonical;
mod effects;
mod entry;
mod log_summary;
mod membership;
mod payload;
mod prng;
mod record;
mod run;
mod session;
mod simple_log;
mod strategies;
mod timing;
mod wire;
