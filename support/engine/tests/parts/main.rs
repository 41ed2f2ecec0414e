//! Tests of the parts through their public API.

mod election_timers;
mod window;
