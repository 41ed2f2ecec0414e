//! A store of texts in partitions on disk. `docs/partitions.md` has the commands.

use std::process::ExitCode;

use disk_partitions::{CLUSTER, Texts};
use quorate_service::Service;

fn main() -> ExitCode {
    Service::partitioned_on_disk("disk-partitions", Texts::open)
        .engine::<quorate::Raft>()
        .cluster(CLUSTER)
        .about("A store of texts in partitions on disk")
        .version(env!("CARGO_PKG_VERSION"))
        .run()
}
