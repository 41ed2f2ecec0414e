//! The carts as hosts with partitions. Only the constructor differs from `carts.rs`.

use carts::{Carts, Flags, deliver};
use quorate_redb::Redb;
use quorate_service::Service;

fn main() -> std::process::ExitCode {
    Service::partitioned_on_disk("partitioned-carts", Redb::<Carts>::open)
        .engine::<quorate::Raft>()
        .flags::<Flags>()
        .outbox(deliver)
        .run()
}
