//! [`Baseline`]: the times of the disk and the network without any server. A replicated write needs
//! at least a sync and a round trip.

use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use quorate_load::Latency;
use quorate_network::Network;

use crate::Failure;
use crate::table::number;

const PAGE: [u8; 4096] = [7; 4096];
/// Each probe ends after this time, or after `SAMPLES_MAX` samples.
const PROBE_TIME: Duration = Duration::from_millis(250);
const SAMPLES_MAX: u64 = 500;

/// The results of the probes, formatted for the columns `Baseline::COLUMNS`.
pub struct Baseline {
    pub round_trip: String,
    pub sync: String,
}

impl Baseline {
    pub const COLUMNS: [&str; 2] = ["bare round trip, ms", "bare sync: p50; p99, ms"];

    /// Measures the round trip between hosts 0 and 1, and the sync of an overwritten page on the
    /// members' disk.
    pub fn measure(network: &Network) -> Result<Self, Failure> {
        let round_trips = probe(|| Ok(network.round_trip(0, 1)?))?;
        let file = tempfile::tempfile()?;
        file.write_all_at(&PAGE, 0).and_then(|()| file.sync_all())?;
        let syncs = probe(|| {
            let begin = Instant::now();
            file.write_all_at(&PAGE, 0)
                .and_then(|()| file.sync_data())?;
            Ok(begin.elapsed())
        })?;
        Ok(Self {
            round_trip: number(round_trips.ms_at(0.5)),
            sync: format!(
                "{}; {}",
                number(syncs.ms_at(0.5)),
                number(syncs.ms_at(0.99))
            ),
        })
    }
}

/// Collects the times that `sample` returns, for `PROBE_TIME` or `SAMPLES_MAX` samples.
fn probe(mut sample: impl FnMut() -> Result<Duration, Failure>) -> Result<Latency, Failure> {
    let begin = Instant::now();
    let mut latency = Latency::default();
    while latency.count() == 0 || (latency.count() < SAMPLES_MAX && begin.elapsed() < PROBE_TIME) {
        latency.record(sample()?);
    }
    Ok(latency)
}
