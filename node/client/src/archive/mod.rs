//! [`Archiver`]: follows a cluster through its client ports, and keeps an archive of it.
//!
//! | module | job |
//! |---|---|
//! | `members` | reads entries from any member, and reports the lag to all members |
//! | `follower` | the loop that writes entries, and schedules bases and pruning |
//! | `unwritten` | writes the files of entries in the background |
//! | `lag` | measures the lag |
//! | `head` | decides up to which time the archive is complete |
//! | `reader` | reads entries for a program that lists commands |
//! | `base` | takes a base |
//! | `directory` | runs the blocking work on the archive's files |

mod base;
mod config;
mod directory;
mod error;
mod event;
mod follower;
mod head;
mod lag;
mod members;
pub(crate) mod reader;
mod unwritten;

use std::path::PathBuf;
use std::pin::pin;

use quorate_consensus_api::ClusterId;
use quorate_node::internal::ArchiveEnd;

pub use self::config::ArchiverConfig;
pub use self::error::ArchiverError;
pub use self::event::ArchiverEvent;
use crate::admin::AdminClient;
use crate::archive::directory::Directory;
use crate::archive::follower::Follower;
use crate::archive::members::Members;

/// Keeps a continuous archive of a cluster, or of a group of a host, in a directory.
///
/// The archiver writes a backup as the base, and then the committed entries, at most about a second
/// after their commit. The members retain up to `keep_bytes_max` of their logs for it, until it has
/// made no progress for [`lag_max`](ArchiverConfig::lag_max). It may be killed at any time, and
/// continues where the directory ends.
///
/// If every reachable node has compacted an entry that the archive lacks, the archiver waits 10 s
/// for an unreachable node before it accepts a gap. On a nearly full disk, the archiver waits.
///
/// ```no_run
/// use quorate::admin::AdminClient;
/// use quorate::archive::{Archiver, ArchiverConfig};
///
/// # async fn example(admin: AdminClient) -> Result<(), Box<dyn std::error::Error>> {
/// let archiver = Archiver::open("/var/archive/orders", admin, ArchiverConfig::default()).await?;
/// archiver.run(std::future::pending(), |event| event.log()).await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Archiver {
    directory: Directory,
    members: Members,
    config: ArchiverConfig,
    /// The cluster of the archive, once it has a base.
    cluster: Option<ClusterId>,
    end: Option<ArchiveEnd>,
}

impl Archiver {
    /// Creates the archive in `directory`, or opens it, and locks it. `admin` needs the permission
    /// to administer. The archiver finds the other members from its addresses, and follows them as
    /// they are added and replaced.
    ///
    /// # Errors
    /// [`ArchiverError`] if an option is invalid, if the directory cannot be written, or if another
    /// archiver has it.
    pub async fn open(
        directory: impl Into<PathBuf>,
        admin: AdminClient,
        config: ArchiverConfig,
    ) -> Result<Self, ArchiverError> {
        config.check()?;
        let members = Members::new(admin)?;
        let directory = Directory::open(directory.into()).await;
        let directory = directory.map_err(ArchiverError::Directory)?;
        let found = directory.run(|writer| Ok((writer.cluster_id()?, writer.end()?)));
        let (cluster, end) = found.await.map_err(ArchiverError::Directory)?;
        Ok(Self {
            directory,
            members,
            config,
            cluster,
            end,
        })
    }

    /// Makes the archiver use only its given addresses, for example because its dialer reaches no
    /// other member.
    #[must_use]
    pub fn without_other_members(mut self) -> Self {
        self.members.finds_others = false;
        self
    }

    /// Archives until `stop` completes. Then writes the entries that it has read, and unlocks the
    /// directory. Dropping the future is as safe as a crash.
    ///
    /// Faults that may pass, such as unreachable members or a full disk, are retried without end.
    /// They reach `on_event`, and the cluster reports the lag as a problem.
    ///
    /// # Errors
    /// [`ArchiverError`] if all members refuse the first request, if they belong to another history
    /// than the archive, or if the last entries cannot be written.
    pub async fn run(
        self,
        stop: impl Future<Output = ()> + Send,
        mut on_event: impl FnMut(ArchiverEvent) + Send,
    ) -> Result<(), ArchiverError> {
        let Self {
            directory,
            mut members,
            config,
            cluster,
            end,
        } = self;
        let mut events = event::Events::new(&mut on_event);
        let mut stop = pin!(stop);
        let connected = tokio::select! {
            connected = members.connect(cluster, &mut events) => connected?,
            () = &mut stop => return Ok(()),
        };
        Follower::new(directory, members, connected, end, config, events)
            .run(stop)
            .await
    }
}
