//! The programs of the jobs service, for the simulator. The tests of seeded bugs include this file.

use quorate::disk::OnDisk;
use quorate_testkit::service::Service;
use quorate_tests::jobs::{Command, DiskJobs, Flaw, Jobs};

pub(crate) fn in_memory(version: u32) -> Service<Jobs<true>> {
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

pub(crate) fn on_disk(version: u32, flaw: Option<Flaw>) -> Service<OnDisk<DiskJobs<true>>> {
    let open = DiskJobs::opener(version, flaw);
    Service::new_on_disk(
        open,
        move |random, _| Command::drawn(random.next(), version),
        DiskJobs::jobs,
    )
    .with_outbox()
}
