//! The programs of the jobs service, for the simulator.

use quorate::disk::OnDisk;
use quorate_testkit::service::Service;

use crate::jobs::{Command, DiskJobs, Flaw, Jobs};

/// Returns the program of this `version` whose state is in memory.
pub fn in_memory(version: u32) -> Service<Jobs<true>> {
    Service::new_in_memory(
        move || Jobs {
            version,
            ..Jobs::default()
        },
        move |random, _| Command::drawn(random.next(), version),
        |jobs| Jobs {
            version: 0,
            ..jobs.clone()
        },
    )
    .with_outbox()
}

/// Returns the program of this `version` whose state is on disk.
pub fn on_disk(version: u32, flaw: Option<Flaw>) -> Service<OnDisk<DiskJobs<true>>> {
    let open = DiskJobs::opener(version, flaw);
    Service::new_on_disk(
        open,
        move |random, _| Command::drawn(random.next(), version),
        DiskJobs::jobs,
    )
    .with_outbox()
}
