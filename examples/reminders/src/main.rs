//! A server that delivers reminders when they are due. `reminders.rs` has its state machine, and
//! this file is all that makes it a program.
//!
//! ```text
//! cargo run -p reminders -- dev --mailbox /tmp/mailbox
//! curl -d '{"Add": {"after_ms": 2000, "text": "tea", "user": "ann"}}' localhost:8000/v1/commands
//! cargo run -p reminders -- query ann
//! ```

mod reminders;

use std::path::PathBuf;
use std::process::ExitCode;

use quorate::Raft;
use quorate::outbox::Delivery;
use quorate_redb::{Event, Redb};
use quorate_service::Service;
use tokio::fs::File;
use tokio::io::{self, AsyncWriteExt};

#[derive(Clone, clap::Args)]
struct Flags {
    /// The file that receives a line for each reminder that is due
    #[arg(long, value_name = "FILE", default_value = "mailbox")]
    mailbox: PathBuf,
}

/// A reminder may be delivered again after a failure. Its key lets the reader drop the duplicate.
async fn deliver(flags: Flags, delivery: Delivery<Event<String>>) -> io::Result<()> {
    let Event { key, value: text } = delivery.event;
    let user = String::from_utf8_lossy(&key);
    let line = format!("{} {user:?} {text:?}\n", delivery.idempotency_key);
    let mut mailbox = File::options()
        .append(true)
        .create(true)
        .open(flags.mailbox)
        .await?;
    mailbox.write_all(line.as_bytes()).await?;
    mailbox.flush().await?;
    mailbox.sync_data().await
}

fn main() -> ExitCode {
    Service::on_disk("reminders", Redb::<reminders::Reminders>::open)
        .engine::<Raft>()
        .about("Delivers reminders when they are due")
        .version(env!("CARGO_PKG_VERSION"))
        .flags::<Flags>()
        .outbox(deliver)
        .run()
}
