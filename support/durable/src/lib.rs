//! Creates and replaces files and directories so that they survive a power failure.
//!
//! A sync of a file makes its content durable, but not its name. The name is durable once the
//! directory that contains it is synced too, and that holds for each level of a new path.
//!
//! | need | function |
//! |---|---|
//! | create a directory and its missing parents | [`create_directory`] |
//! | write a small file atomically | [`replace_file`] |
//! | give a complete file or directory its final name | [`rename`] |
//! | make a name durable that other code has created | [`sync_name`], [`sync_directory`] |
//! | make the content of an open file durable | [`sync_all`], [`sync_data`] |
//!
//! All functions block. They work where a plain `File::sync_all` fails or is not enough:
//!
//! * Some file systems cannot sync a directory, such as read-only images and the shares of a
//!   virtual machine's host. That is no error, as in PostgreSQL and SQLite.
//! * A process may be allowed to use a directory, but not to read the parent of that directory.
//! * On macOS, a sync also flushes the disk's cache. Network shares refuse that, and get a plain
//!   `fsync`.
//! * On FAT, a renamed file has no length on disk until it is synced again.
//! * Windows cannot sync a directory, so only the contents of files are synced there.
//!
//! ```
//! use quorate_durable::{Access, create_directory, replace_file};
//!
//! # fn main() -> std::io::Result<()> {
//! # let root = tempfile::tempdir()?;
//! let data = root.path().join("service/data");
//! create_directory(&data, Access::OwnerOnly)?;
//! replace_file(&data.join("vote"), &data.join("vote.tmp"), b"7", Access::OwnerOnly)?;
//! # Ok(()) }
//! ```

mod error;
#[doc(hidden)]
pub mod internal;
mod lock;
mod names;
#[cfg(feature = "tokio")]
mod paced;
mod reserve;
mod space;
mod sync;

pub use error::Error;
pub use names::{Access, create_directory, rename, replace_file, sync_name};
pub use sync::{sync_all, sync_data, sync_directory};
