//! Released names that have a replacement.

#![allow(deprecated, reason = "this module defines the deprecated items")]

use std::time::Duration;

use consensus_api::released_options;

use crate::{Tcp, TcpConfig};

/// The predecessor of [`TcpConfig`]. Programs list every field, so no field can be added.
#[doc(hidden)]
#[deprecated(note = "use `TcpConfig`")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    pub frame_bytes_max: usize,
    pub control_queue_bytes_max: usize,
    pub data_queue_bytes_max: usize,
    pub bulk_queue_bytes_max: usize,
    pub bulk_bytes_per_second_max: Option<u64>,
    pub inbox_bytes_max: usize,
    pub write_bytes_max: usize,
    pub dial_wait_max: Duration,
    pub handshake_wait_max: Duration,
    pub handshakes_max: usize,
    pub reconnect_wait_min: Duration,
    pub reconnect_wait_max: Duration,
    pub silence_max: Duration,
}

released_options! {
    Options => TcpConfig {
        frame_bytes_max, control_queue_bytes_max, data_queue_bytes_max, bulk_queue_bytes_max,
        bulk_bytes_per_second_max, inbox_bytes_max, write_bytes_max, dial_wait_max, handshake_wait_max,
        handshakes_max, reconnect_wait_min, reconnect_wait_max, silence_max,
    }
}

impl Tcp {
    #[doc(hidden)]
    #[deprecated(note = "use `with_config`")]
    #[must_use]
    pub fn with_options(self, options: Options) -> Self {
        self.with_config(options.into())
    }
}
