//! [`Redb`]: an open database, which has this crate's format.

use std::marker::PhantomData;
use std::path::Path;
use std::{fmt, fs};

use redb::{Database, Durability, ReadTransaction, ReadableDatabase, WriteTransaction};

use crate::cache::CacheShare;
use crate::format::{FILE, FORMAT, create_tables, format_of};
use crate::rows::{Rows, Scope};
use crate::state::State;
use crate::{Result, earlier};

/// The database of one replica of the state `S`. It implements `DiskStateMachine`, `DiskQueryable`,
/// `Outbox`, and with the feature `partitions` also `DiskPartition` and `PartitionedOutbox`.
///
/// A node of this state is a `Node<OnDisk<Redb<S>>>`, and a client is a `Client<OnDisk<Redb<S>>>`.
///
/// The caches of all databases of a process share an eighth of its memory limit. Each cache has
/// between 128 KiB and 64 MiB.
pub struct Redb<S> {
    database: Database,
    _cache: CacheShare,
    state: PhantomData<fn() -> S>,
}

impl<S: State> Redb<S> {
    /// Opens the database in `directory`, or creates it if the directory is empty.
    ///
    /// # Errors
    /// An error of the file system or of redb. Also fails if the directory has a database of another
    /// layout, unless that is the [`State::EARLIER_DATABASE`].
    pub fn open(directory: &Path) -> Result<Self> {
        let path = directory.join(FILE);
        let open = || {
            if !path.try_exists()? {
                match S::EARLIER_DATABASE {
                    Some(it) if directory.join(it.file).try_exists()? => {
                        earlier::convert(directory, &it)?;
                    }
                    _ => check_empty(directory)?,
                }
            }
            Self::open_file(&path)
        };
        open().map_err(|error| {
            let directory = directory.display();
            format!("cannot open the database in {directory}: {error}").into()
        })
    }

    /// Runs `read` on a consistent view of all keys, for example inside `Node::read`.
    pub fn read<T>(&self, read: impl FnOnce(&Rows<'_, S>) -> Result<T>) -> Result<T> {
        read(&Rows::reading(&self.view()?, Scope::AllKeys)?)
    }
}

impl<S> Redb<S> {
    fn open_file(path: &Path) -> Result<Self> {
        let cache = CacheShare::take();
        let opened = Self {
            database: cache.builder().create(path)?,
            _cache: cache,
            state: PhantomData,
        };
        let view = opened.view()?;
        match format_of(&view)? {
            Some(FORMAT) => {}
            Some(format) => {
                return Err(format!(
                    "it has format {format} of quorate-redb, and this program reads format \
                     {FORMAT}; use the program that has written it"
                )
                .into());
            }
            None if view.list_tables()?.count() + view.list_multimap_tables()?.count() > 0 => {
                return Err(other_layout(FILE).into());
            }
            None => {
                let transaction = opened.begin_without_sync()?;
                create_tables(&transaction)?;
                transaction.commit()?;
            }
        }
        Ok(opened)
    }

    pub(crate) fn view(&self) -> Result<ReadTransaction> {
        Ok(self.database.begin_read()?)
    }

    /// Begins a transaction whose commit also makes all earlier commits durable.
    pub(crate) fn begin_durable(&self) -> Result<WriteTransaction> {
        let mut transaction = self.database.begin_write()?;
        // A start after a crash then need not read the whole database.
        transaction.set_quick_repair(true);
        Ok(transaction)
    }

    /// Begins a transaction that a crash reverts, until the next durable commit.
    pub(crate) fn begin_without_sync(&self) -> Result<WriteTransaction> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(Durability::None)?;
        Ok(transaction)
    }
}

impl<S> fmt::Debug for Redb<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Redb").finish_non_exhaustive()
    }
}

/// Fails if `directory` has a file, beside which a new database would hide existing data.
fn check_empty(directory: &Path) -> Result<()> {
    match fs::read_dir(directory)?.next().transpose()? {
        Some(file) => Err(other_layout(&file.file_name().to_string_lossy()).into()),
        None => Ok(()),
    }
}

fn other_layout(file: &str) -> String {
    format!(
        "{file:?} was not written by quorate-redb; use the program that has written it, or convert \
         it with `State::EARLIER_DATABASE`"
    )
}
