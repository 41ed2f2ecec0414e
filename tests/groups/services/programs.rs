//! The programs of the jobs service, for the simulator. The tests of seeded bugs include this file.

use quorate::disk::OnDisk;
use testkit::service::Service;

use super::jobs::{Command, Flaw, JobsFile, JobsInMemory};

pub(crate) fn in_memory(version: u32) -> Service<JobsInMemory> {
    Service::in_memory(
        move || JobsInMemory { version, ..JobsInMemory::default() },
        move |random| Command::drawn(random.next(), version),
        |state| state.jobs.clone(),
    )
    .with_outbox()
}

pub(crate) fn on_disk(version: u32, flaw: Option<Flaw>) -> Service<OnDisk<JobsFile>> {
    let open = JobsFile::opener(version, flaw);
    Service::on_disk(open, move |random| Command::drawn(random.next(), version), JobsFile::jobs).with_outbox()
}
