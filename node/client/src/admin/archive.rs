//! The admin client's side of an archiver's calls.

use std::sync::Arc;

use futures::future::join_all;
use quorate_consensus_api::{ClusterId, Error, Index, Wire};
use quorate_node::internal::{ArchiveProgress, ArchiveReport, ArchiveSource, ArchiveTail};
use quorate_retry::{FailureKind, Failures, RetrySafety};
use tokio::time::timeout;

use crate::admin::{AdminClient, READ_TIMEOUT, call_local, invalid, no_member, send_call};
use crate::client::remote::Remote;
use crate::client::tracker::Tracker;
use crate::protocol::admin_call::AdminCall;
use crate::protocol::archive::Supply;
use crate::protocol::schema::ClientSchema;
use crate::protocol::wire::Call;

impl AdminClient {
    /// Ends the monitoring of the cluster's archives, and with it the problem
    /// [`ArchiveLag`](quorate_consensus_api::health::ProblemKind::ArchiveLag). An archive whose
    /// [`Archiver`](crate::Archiver) runs is monitored again at once, but its present gaps are no
    /// longer a problem. No file changes.
    ///
    /// # Errors
    /// The most informative error, if no member has accepted the request. [`Error::Refused`] if
    /// this client may not administer.
    pub async fn forget_archives(&self) -> Result<(), Error> {
        let calls = self.members.iter().map(async |(address, remote)| {
            let call = send_call(remote, &AdminCall::ForgetArchives);
            let hung = |_| Err(Error::unreachable(address, "it does not respond"));
            timeout(READ_TIMEOUT, call).await.unwrap_or_else(hung)
        });
        let mut failures = Failures::new(RetrySafety::Idempotent);
        for result in join_all(calls).await {
            match result {
                Ok(_) => return Ok(()),
                Err(error) => failures.remember(FailureKind::of(&error), error),
            }
        }
        Err(failures.error().unwrap_or_else(no_member))
    }

    /// Returns a client for each member, in the order of the configured addresses, and a new
    /// tracker that finds the other members.
    pub(crate) fn into_members(self) -> (Vec<MemberClient>, Tracker) {
        let tracker = Tracker::new(self.members.iter().map(|(_, remote)| remote));
        let alone = |(_, remote)| MemberClient::new(remote);
        (self.members.into_iter().map(alone).collect(), tracker)
    }
}

/// An admin client for exactly one member.
#[derive(Debug)]
pub(crate) struct MemberClient {
    admin: AdminClient,
}

impl MemberClient {
    pub(crate) fn new(remote: Remote) -> Self {
        let admin = AdminClient::of(vec![(remote.address().to_owned(), remote)]);
        Self { admin }
    }

    pub(crate) const fn admin(&self) -> &AdminClient {
        &self.admin
    }

    pub(crate) fn address(&self) -> &str {
        &self.admin.members[0].0
    }

    fn remote(&self) -> &Remote {
        &self.admin.members[0].1
    }

    /// Checks the types of a program against those of the member. A member that does not respond
    /// passes.
    pub(crate) async fn check_schema(&self, schema: &Arc<ClientSchema>) -> Result<(), Error> {
        let call = Call::Admin(AdminCall::Status);
        let checking = self.remote().call_checked(&call, Some(schema));
        let checked = timeout(READ_TIMEOUT, checking).await;
        checked.map_or(Ok(()), |reply| reply.map(drop))
    }

    /// Returns the member's entries after `tail`, or only its state. Has no timeout.
    pub(crate) async fn read_entries(&self, tail: Option<ArchiveTail>) -> Result<Supply, Error> {
        let call = AdminCall::ReadEntries { tail };
        let response = send_call(self.remote(), &call).await?;
        Supply::decode(response).map_err(invalid)
    }

    /// Returns an index that covers every write that was acknowledged before this call. Returns
    /// `None` if the member cannot confirm an index with a quorum.
    pub(crate) async fn read_index(&self) -> Option<Index> {
        let reading = send_call(self.remote(), &AdminCall::NoopRead);
        let response = timeout(READ_TIMEOUT, reading).await.ok()?.ok()?;
        Index::take_all(response).ok()
    }

    /// Returns the name of the member's engine, or `None` if the member does not respond.
    pub(crate) async fn engine(&self) -> Option<String> {
        let (_, status) = self.admin.statuses().await.pop()?;
        Some(status.ok()?.engine.to_string())
    }

    /// Sends the report about an archive of `cluster`, and returns the member's state.
    pub(crate) async fn report_archive(
        &self,
        cluster: ClusterId,
        report: ArchiveReport,
        progress: ArchiveProgress,
    ) -> Result<ArchiveSource, Error> {
        let call = AdminCall::ReportArchive {
            cluster,
            report,
            progress,
        };
        let supply = call_local(self.address(), self.remote(), &call, Supply::decode).await?;
        Ok(supply.source)
    }
}
