//! A replicated state on redb, from its domain logic alone.
//!
//! Implement [`State`], and pass [`Redb::open`] wherever quorate takes the function that opens a
//! database: `Service::on_disk`, `OnDisk::open` or `Partitions::open_on_disk`. `docs/disk-state.md`
//! has a complete service.
//!
//! Each row, timer and event belongs to a *key*, and a command reaches only the keys that it
//! declares. So a state that works as one group also works as partitions, and a split or a copy
//! cannot omit anything.
//!
//! | module | responsibility |
//! |---|---|
//! | `state`, `rows`, `table` | What the user implements, and what that code reads and writes. |
//! | `command` | The user's commands and the crate's own commands, in one type. |
//! | `format` | The tables in redb, and the only code that changes rows. |
//! | `type_check` | The check of a table's types against those that have written its rows. |
//! | `database`, `cache`, `earlier` | Opening a database, its cache, and the conversion of another layout. |
//! | `machine` | Transactions, migrations, copies, digests and queries. |
//! | `timers`, `outbox` | The rows that fire, and the rows that are delivered. |
//! | `partition` | Pages, sizes and split keys. |
//!
//! # Clients
//!
//! The gateway, `call` and the log show your own command type. In Rust, the state's type is
//! `OnDisk<Redb<YourState>>`, and you pass a command as `command.into()`. No client can send the
//! crate's own commands for timers, events and splits. A change stream has them, as
//! `{"quorate-redb": ...}`.
//!
//! # Changes of the rows
//!
//! A new table needs no migration. If a stored type changes in another way than by new variants at
//! its end, a query that uses the table fails, and a command stops the node until you undo the
//! edit. To change a table's type, raise [`State::VERSION`], and move the rows to a new table in a
//! [`Migration`].
//!
//! The new program serves the old rows until the members agree on the version, so commands and
//! queries check [`Rows::version`]. A migration blocks all replicas of the group. For a large
//! state, declare no migration, and let each command convert the rows that it uses.
//!
//! If your service already uses redb through `DiskStateMachine`, convert its database with
//! [`State::EARLIER_DATABASE`]. Stop all members for that upgrade, because the earlier program
//! cannot read the new copies and commands. The upgrade has no rollback, so take a backup first.

mod cache;
mod command;
mod database;
mod earlier;
mod format;
mod machine;
mod outbox;
#[cfg(feature = "partitions")]
mod partition;
mod rows;
mod state;
mod table;
#[cfg(all(test, feature = "partitions"))]
mod tests;
mod timers;
mod type_check;

pub use command::{Command, SerdeCommand};
pub use database::Redb;
pub use outbox::Event;
pub use rows::Rows;
pub use state::{EarlierDatabase, Migration, State};
pub use table::{Address, Row, RowId, Table};

/// The result of a function that uses the database. An error in a command stops the node.
pub type Result<T> = std::result::Result<T, quorate_node::DiskError>;

/// Runs the examples of this page as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/disk-state.md")]
mod pages {}
