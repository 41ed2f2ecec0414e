//! The programs that write and open recorded data. They are one executable, so that the generic
//! code which they share is compiled once. A link with a program's name starts that program.

use std::process::{ExitCode, Termination};

mod abandoned_split;
mod backups;
mod coordination;
mod discovery;
mod events;
mod hosts;
mod initial_state;
mod keepers;
mod kept;
mod ledger;
mod on_disk;
mod operated;
mod own_port;
mod partitions;
mod recovered_on_disk;
mod remote_partitions;
mod remote_table;
mod table_host;
mod tables;
mod transactions;

fn main() -> ExitCode {
    let link = std::env::args().next().unwrap_or_default();
    match link.rsplit('/').next().unwrap_or_default() {
        "abandoned_split" => abandoned_split::main().report(),
        "backups" => backups::main().report(),
        "coordination" => coordination::main().report(),
        "discovery" => discovery::main().report(),
        "events" => events::main().report(),
        "hosts" => hosts::main().report(),
        "initial_state" => initial_state::main().report(),
        "keepers" => keepers::main().report(),
        "kept" => kept::main().report(),
        "ledger" => ledger::in_memory(),
        "ledger_on_disk" => ledger::on_disk(),
        "on_disk" => on_disk::main().report(),
        "operated" => operated::main().report(),
        "own_port" => own_port::main().report(),
        "partitions" => partitions::main().report(),
        "recovered_on_disk" => recovered_on_disk::main().report(),
        "remote_partitions" => remote_partitions::main().report(),
        "remote_table" => remote_table::main().report(),
        "table_host" => table_host::main().report(),
        "tables" => tables::main().report(),
        "transactions" => transactions::main().report(),
        other => panic!("no program is named {other}"),
    }
}
