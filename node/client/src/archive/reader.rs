//! [`EntryReader`]: reads the committed entries of a running member, as an archiver does, but
//! reports to no member.

use std::sync::Arc;

use futures::future::join_all;
use quorate_consensus_api::{ClusterId, Entry, Error, Index, LogTime};
use quorate_node::internal::ArchiveTail;

use crate::admin::AdminClient;
use crate::archive::members::{Batch, Member, Miss};
use crate::protocol::schema::ClientSchema;

/// The step of the archiver's growing timeout that each read gets, because no read is repeated.
const TIMEOUT_STEP: u32 = 2;

/// A reader of the entries that a member has applied. It changes to the next member only after a
/// failure. An error is a text with one line for each member.
#[derive(Debug)]
pub struct EntryReader {
    /// The member that is asked first is at the front.
    members: Vec<Member>,
    /// The cluster of the first response.
    cluster: Option<ClusterId>,
}

impl EntryReader {
    /// Returns a reader for the members of `admin`.
    pub fn new(admin: AdminClient) -> Self {
        let (given, _) = admin.into_members();
        Self {
            members: given.into_iter().map(Member::new).collect(),
            cluster: None,
        }
    }

    /// Checks the types of a program that decodes the entries against those of each member.
    pub async fn check_schema(&self, schema: ClientSchema) -> Result<(), String> {
        let schema = Arc::new(schema);
        let checks = self
            .members
            .iter()
            .map(|it| it.client.check_schema(&schema));
        // A member that does not respond supplies no entries either.
        let mut errors = join_all(checks).await.into_iter().filter_map(Result::err);
        let refusal = errors.find(|error| matches!(error, Error::Refused { .. }));
        refusal.map_or(Ok(()), |error| Err(error.to_string()))
    }

    /// Returns the member's oldest entry, and its last applied entry.
    pub async fn bounds(&mut self) -> Result<(Index, Index), String> {
        let batch = self.ask(None).await?;
        let applied = batch.map_or(Index::ZERO, |batch| batch.source.applied);
        // No call returns the oldest entry, so bisect.
        let mut compacted = Index::ZERO;
        let mut first = applied.next();
        while compacted.next() < first {
            let middle = Index(compacted.0.midpoint(first.0));
            match self.read(middle).await? {
                Some(_) => first = middle,
                None => compacted = middle,
            }
        }
        Ok((first, applied))
    }

    /// Returns about 1 MiB of entries from `first` on, or no entries if the member has none yet.
    /// Returns `None` if the member has compacted `first`.
    pub async fn read(&mut self, first: Index) -> Result<Option<Vec<Entry>>, String> {
        let tail = ArchiveTail {
            index: first.prev(),
            checksum: None,
            time: LogTime::ZERO,
        };
        Ok(self.ask(Some(tail)).await?.map(|batch| batch.entries))
    }

    async fn ask(&mut self, tail: Option<ArchiveTail>) -> Result<Option<Batch>, String> {
        let mut causes = Vec::new();
        while causes.len() < self.members.len() {
            let member = &self.members[0];
            let miss = match member.read(self.cluster, tail, TIMEOUT_STEP).await {
                Ok(batch) => {
                    self.cluster = Some(batch.cluster);
                    return Ok(Some(batch));
                }
                Err(Miss::Compacted) => return Ok(None),
                Err(miss) => miss,
            };
            let cause = match &miss {
                Miss::OtherHistory(_) => "it belongs to another cluster than the earlier entries",
                miss => miss.cause(),
            };
            causes.push(format!("member at {}: {cause}", member.client.address()));
            self.members.rotate_left(1);
        }
        Err(causes.join("; "))
    }
}
