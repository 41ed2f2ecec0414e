//! Tests of the vocabulary from outside, as one program: each module takes one file of `src` and tries to break it.

mod batch;
mod canonical;
mod effects;
mod entry;
mod membership;
mod outline;
mod payload;
mod record;
mod run;
mod session;
mod simple_log;
mod strategies;
mod timing;
