//! The carts as a single group.

use carts::{Carts, Flags, deliver};
use quorate_redb::Redb;
use quorate_service::Service;

fn main() -> std::process::ExitCode {
    Service::on_disk("carts", Redb::<Carts>::open)
        .engine::<quorate::Raft>()
        .flags::<Flags>()
        .outbox(deliver)
        .run()
}
