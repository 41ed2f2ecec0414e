//! The catalogue of seeded bugs: each name as in the code, and the defect. A name begins with the
//! affected component.

use crate::degraded;

/// A seeded bug.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mutation {
    pub(crate) name: &'static str,
    /// A description of the defect.
    pub(crate) what: &'static str,
}

/// The bugs that need a host with several groups, in addition to those named `host/`.
const OF_GROUPS: [&str; 7] = [
    "file/all-groups-told-durable",
    "file/copied-to-group-0",
    "file/copy-waits-for-space",
    "file/extent-over-another-group",
    "file/removals-forgotten",
    "file/removed-group-comes-back",
    "raft/lease-from-host-heartbeat",
];

/// The bugs that need a second incarnation of a cluster, or a mistake at its bootstrap.
const OF_INCARNATIONS: [&str; 5] = [
    "node/any-cluster-id",
    "node/any-given-state",
    "node/any-initial-state",
    "node/cursor-of-any-cluster",
    "node/session-id-is-a-position",
];

/// The bugs that need a state on disk, a timer or a change stream.
pub(crate) const OF_SERVICES: [&str; 5] = [
    "node/checkpoint-without-flush",
    "node/duplicates-not-recorded",
    "node/restore-keeps-whole-entry",
    "node/sessions-not-journaled",
    "node/timer-fires-again",
];

/// The bugs that need threads, sockets or a real file system, with their parts.
const BEYOND_SIMULATORS: [(&str, &str); 7] = [
    ("discovery/moves-always-followed", "discovery"),
    ("file/rollback-mark-unreported", "rollback marks"),
    ("node/abandoned-read-runs", "abandoned reads"),
    ("node/copy-ignores-reserve", "disk reserve"),
    ("node/peer-states-forgotten", "rollbacks"),
    ("node/shutdown-cancels-nothing", "shutdown"),
    ("port/request-beyond-budget", "port"),
];

impl Mutation {
    /// Returns whether a simulator runs the code with this bug, on its model of a disk.
    pub(crate) fn is_simulated(self) -> bool {
        self.part() != "file" && BEYOND_SIMULATORS.iter().all(|(name, _)| *name != self.name)
    }

    /// Returns whether degraded runs search for this bug.
    pub(crate) fn is_of_degraded_runs(self) -> bool {
        degraded::seed_for(self.name, 0).is_some()
    }

    /// Returns whether the simulation of a service searches for this bug.
    pub(crate) fn is_of_services(self) -> bool {
        OF_SERVICES.contains(&self.name)
    }

    /// Returns whether the simulation of incarnations searches for this bug.
    pub(crate) fn is_of_incarnations(self) -> bool {
        OF_INCARNATIONS.contains(&self.name)
    }

    /// Returns whether the simulator of hosts searches for this bug, instead of the single-cluster
    /// simulator.
    pub(crate) fn is_of_groups(self) -> bool {
        self.name.starts_with("host/") || OF_GROUPS.contains(&self.name)
    }

    /// Returns the component whose test suites run against this bug. See `tested::suites`.
    pub(crate) fn part(self) -> &'static str {
        if let Some((_, part)) = BEYOND_SIMULATORS
            .iter()
            .find(|(name, _)| *name == self.name)
        {
            return part;
        }
        match self.name.split('/').next().expect("a name has two halves") {
            "file" if self.is_of_groups() => "files of groups",
            _ if self.is_of_groups() => "host",
            _ if self.is_of_services() => "services",
            _ if self.is_of_degraded_runs() => "degraded runs",
            _ if self.name == "node/promoted-before-applied" => "slow state machines",
            of_crate => of_crate,
        }
    }
}

const fn mutation(name: &'static str, what: &'static str) -> Mutation {
    Mutation { name, what }
}

#[rustfmt::skip] // a table
pub(crate) const ALL: &[Mutation] = &[
    mutation("discovery/moves-always-followed", "discovery follows any disk image to a new address"),
    mutation("file/ack-before-sync", "a write is reported durable without a sync"),
    mutation("file/all-groups-told-durable", "the batches of all groups are reported durable, even batches that wait for a later sync"),
    mutation("file/confirmation-admits-any-copy", "the confirmation of one copy admits every later copy"),
    mutation("file/copied-to-group-0", "entries that are copied forward lose their group"),
    mutation("file/copy-waits-for-space", "a copy on a full disk blocks the compactions that would free space"),
    mutation("file/corrupt-middle-truncated", "damage to acknowledged batches is treated as a torn tail and cut off"),
    mutation("file/extent-over-another-group", "the index lets a run of one group's entries span those of another"),
    mutation("file/failed-sync-believed", "a failed sync counts as one that succeeded"),
    mutation("file/lost-tail-not-stored", "the log forgets at its second start that it has cut its tail"),
    mutation("file/older-copy-believed", "an older copy of the files is accepted as the original"),
    mutation("file/removals-forgotten", "a new segment does not repeat how many logs were removed, so a new log may get an old id"),
    mutation("file/removed-group-comes-back", "recovery ignores the removal of a log"),
    mutation("file/rollback-mark-unreported", "the log tool does not report a rollback mark"),
    mutation("file/segment-name-not-synced", "the directory is not synced after a new segment is renamed"),
    mutation("file/segment-without-its-head", "a start continues after a segment whose head was torn off, without repeating the votes"),
    mutation("file/snapshot-name-not-synced", "the directory is not synced after a snapshot is renamed"),
    mutation("file/snapshot-not-synced", "a snapshot is renamed before its bytes are durable"),
    mutation("file/spare-not-marked", "a recycled file keeps its old header until the new one is written"),
    mutation("file/torn-batch-kept", "the intact beginning of a torn batch counts"),
    mutation("file/vote-not-confirmed", "damage to the last vote is treated as a torn write"),
    mutation("host/heartbeat-digest-ignored", "a host heartbeat replaces group heartbeats whatever its digest"),
    mutation("host/heartbeats-not-counted", "a follower that wakes ignores the host heartbeats that arrived while it was quiescent"),
    mutation("host/leader-not-woken", "a quiescent leader ignores a member that asks for heartbeats"),
    mutation("host/no-full-resync", "a host whose digest differs never requests a full resync of quiescent groups"),
    mutation("host/quiescence-record-kept", "a leader that wakes or stops leaves its group recorded as quiescent"),
    mutation("host/quiesces-at-any-index", "a follower quiesces although its state differs from its leader's quiescence record"),
    mutation("host/quiesces-without-host-heartbeats", "a leader quiesces although a member's host does not support host heartbeats"),
    mutation("host/silence-unnoticed", "followers stay quiescent after the heartbeats of their leader's host stop"),
    mutation("node/abandoned-read-runs", "a read runs although its caller has left"),
    mutation("node/another-disk-takes-part", "a disk votes though the membership records another one for its node"),
    mutation("node/answers-not-remembered", "a repeated command of a session is applied again"),
    mutation("node/any-cluster-id", "a node with another cluster ID passes the handshake"),
    mutation("node/any-disk-is-believed", "messages in a member's name count from any disk"),
    mutation("node/any-given-state", "a new member applies the log to a state that its cluster did not begin with"),
    mutation("node/any-initial-state", "initial members with different states bootstrap a cluster"),
    mutation("node/applied-before-durable", "entries are applied before they are durable here"),
    mutation("node/behind-for-ever", "a member that was away refuses one whose disk was replaced meanwhile, for good"),
    mutation("node/bootstrap-without-all-members", "a disk votes before every initial member has connected"),
    mutation("node/cache-never-shrinks", "entries never leave memory"),
    mutation("node/checkpoint-without-flush", "the log is compacted although the database is not flushed"),
    mutation("node/checksums-sent-only-once", "a peer that had committed less does not send its checksums again"),
    mutation("node/clients-go-first", "internal proposals wait until no command of a client is queued"),
    mutation("node/committed-entries-not-compared", "a node takes entries from a peer that has committed other entries"),
    mutation("node/conflict-not-recorded", "a node whose committed entries conflict starts again"),
    mutation("node/conflict-stops-the-majority", "a node stops at a conflict although a quorum confirms its entries"),
    mutation("node/copy-ignores-reserve", "an export keeps its disk space although less than the reserve is free"),
    mutation("node/copy-retried-without-backoff", "a snapshot that could not be read or exported is tried again at once"),
    mutation("node/cursor-of-any-cluster", "a change stream continues at the cursor of an earlier incarnation"),
    mutation("node/duplicates-not-recorded", "a change stream includes the retries of sessions"),
    mutation("node/entry-in-transit-sent-again", "a large entry is retransmitted while it is still on its way"),
    mutation("node/forwarded-entry-of-any-size", "a leader appends a forwarded entry that it cannot send"),
    mutation("node/forwarded-twice", "a duplicate of a forwarded proposal is proposed again"),
    mutation("node/full-log-takes-commands", "a node whose disk is full writes commands into the space that is reserved for its votes"),
    mutation("node/hands-over-to-equal", "an impaired leader hands over although no voter is less impaired"),
    mutation("node/held-message-sent-though-overwritten", "a message that waited for its write is sent though the write was replaced"),
    mutation("node/hint-overtakes-writes", "a hint handed to the log counts the writes before it as durable"),
    mutation("node/idle-watermark-not-written", "an idle node does not record its commit index"),
    mutation("node/impaired-leader-stays", "a leader with a stuck state machine or a full disk does not hand over"),
    mutation("node/large-frame-ahead-of-heartbeats", "a large frame takes the connection of the heartbeats"),
    mutation("node/last-in-first-out", "the newest queued command is proposed first"),
    mutation("node/leader-without-snapshot-stays", "a leader that cannot send the snapshot that a member needs does not hand over"),
    mutation("node/leaves-without-handing-over", "a leader that is shut down leaves the others to elect another"),
    mutation("node/log-retained-on-low-disk", "log is retained although the disk is low on space"),
    mutation("node/log-retained-without-progress", "log is retained for a member that makes no progress"),
    mutation("node/log-time-not-restored", "a snapshot does not bring back the log's time"),
    mutation("node/nothing-is-held-back", "a message that depends on a write is sent before the write is durable"),
    mutation("node/own-clock-believed", "a member uses its own wall clock alone, not those of a majority"),
    mutation("node/peer-states-forgotten", "a restarted node forgets which states of its peers it has seen"),
    mutation("node/promoted-before-applied", "a learner is promoted before its state machine has caught up"),
    mutation("node/quarantine-keeps-its-vote", "a disk that took the place of a damaged one has its vote at once"),
    mutation("node/read-before-applied", "a read does not wait until its index is applied"),
    mutation("node/relay-ended-by-another", "any follower's report ends a snapshot transfer that was delegated to another follower"),
    mutation("node/relay-not-made-ones-own", "a delegated snapshot transfer is reported to the leader that asked for it, even if another one leads now"),
    mutation("node/relay-waited-for-without-end", "a leader waits without end for a follower that should send a snapshot"),
    mutation("node/removal-from-any-sender", "a node accepts the notice of its removal from any sender, even an unknown peer"),
    mutation("node/removed-before-it-was-added", "a membership that lacks a node removes it though it never was a member"),
    mutation("node/removed-for-ever", "a node that was removed, and added again, still takes itself for removed"),
    mutation("node/requests-never-expire", "requests have no deadline"),
    mutation("node/response-to-earlier-incarnation", "an answer meant for a read before a restart answers a later read"),
    mutation("node/restore-keeps-whole-entry", "a restore to a position within an entry applies all commands of that entry"),
    mutation("node/restoring-member-holds-requests", "a member that restores a snapshot holds requests until they time out"),
    mutation("node/session-id-is-a-position", "a session ID is a log position, which a later incarnation gives out again"),
    mutation("node/sessions-not-journaled", "a state on disk does not commit the changes of the sessions with its commands"),
    mutation("node/settled-too-early", "a request goes again though its entry is committed and not yet applied"),
    mutation("node/shutdown-cancels-nothing", "a shutdown waits for the state machine's backlog and for long work"),
    mutation("node/snapshot-before-commit-record", "a snapshot is stored before the commit index that it covers"),
    mutation("node/snapshot-of-the-wrong-index", "a snapshot's mark is one short of what it holds"),
    mutation("node/snapshot-without-sessions", "a snapshot does not bring back the sessions"),
    mutation("node/stale-block-shipped", "entries that were encoded before they were replaced go out"),
    mutation("node/stale-without-bound", "a read that may lag is answered however old the state is"),
    mutation("node/stalled-commit-unreported", "a commit index that stands still is no health problem"),
    mutation("node/stalled-snapshot-unreported", "a snapshot or a restore that does not end is no health problem"),
    mutation("node/successor-by-log-alone", "a successor is chosen by its log, whatever its impairments"),
    mutation("node/timer-fires-again", "every proposal of a timer's command is applied"),
    mutation("node/truncated-entries-stay-cached", "entries that were truncated stay in memory"),
    mutation("node/unavailable-snapshot-unreported", "a snapshot that cannot be read or exported is no health problem"),
    mutation("node/unknown-proposed-again", "a proposal with an unknown outcome is proposed again"),
    mutation("node/unsendable-entry-unreported", "an entry that the transport cannot send is no health problem"),
    mutation("paxos/accept-below-the-promise", "an acceptor obeys a ballot lower than its promise"),
    mutation("paxos/acceptance-promises-nothing", "accepting at a higher ballot does not raise the promise"),
    mutation("paxos/ack-before-sync", "an acceptance is sent before it is durable"),
    mutation("paxos/ack-of-another-ballot", "an acceptance at another ballot counts for this one"),
    mutation("paxos/ack-over-a-gap", "an acceptance of some slots counts for those before them"),
    mutation("paxos/any-hand-over-ends-a-lease", "a leadership transfer ends leases granted at other ballots, too"),
    mutation("paxos/any-quorum-sizes", "members with different quorum sizes work together, as does one whose sizes changed with a restart"),
    mutation("paxos/ballot-before-sync", "a ballot is sent before its owner's own promise is durable"),
    mutation("paxos/ballot-raised-while-leading", "a leader that meets a higher ballot raises its own, without phase 1"),
    mutation("paxos/ballots-tie", "an acceptor accepts any ballot of the promised round, from any node"),
    mutation("paxos/beyond-the-window", "a leader proposes in slots whose configuration is not known yet"),
    mutation("paxos/change-done-too-early", "a change is reported done before the new voters have what the old ones decided"),
    mutation("paxos/change-in-force-at-once", "new voters decide about slots below the one they begin with"),
    mutation("paxos/chosen-not-reported", "a report leaves out what is chosen, as if nothing had ever been accepted there"),
    mutation("paxos/commit-of-another-ballot", "a commit message of the leader also commits values of another ballot"),
    mutation("paxos/first-value-adopted", "of the values reported the one that came first is proposed"),
    mutation("paxos/holes-left-open", "a new leader leaves slots open that nobody reported"),
    mutation("paxos/lease-after-handing-over", "a leader answers reads from its lease after it has asked another member to take over"),
    mutation("paxos/lease-forgotten-in-a-crash", "a member that restarts does not wait for what it may have granted"),
    mutation("paxos/lease-not-granted", "a member promises a ballot though it has granted a lease"),
    mutation("paxos/lowest-ballot-adopted", "of the values reported the one of the lowest ballot is proposed"),
    mutation("paxos/membership-above-open-slots", "a leader proposes a membership while slots below it are undecided"),
    mutation("paxos/new-voters-not-asked", "a leader proposes to new voters without asking what they have accepted"),
    mutation("paxos/next-slot-by-votes-alone", "a new leader takes the next slot from reported votes alone, and ignores chosen values"),
    mutation("paxos/noops-over-values", "a range of no-ops goes over the values between two holes"),
    mutation("paxos/nothing-adopted", "a new leader proposes no-ops over the values reported"),
    mutation("paxos/own-vote-before-sync", "a leader counts its own acceptance before it is durable"),
    mutation("paxos/peer-outlives-its-disk", "a leader keeps the progress of a member whose disk was replaced"),
    mutation("paxos/promise-before-sync", "a promise is given before it is durable"),
    mutation("paxos/promise-not-written", "a promise is not written"),
    mutation("paxos/promise-of-another-ballot", "a promise of another ballot counts for this one"),
    mutation("paxos/quorums-may-miss", "sizes of quorums are taken that do not always meet"),
    mutation("paxos/read-below-the-barrier", "a new leader answers reads before it knows what is chosen"),
    mutation("paxos/read-without-a-quorum", "a leader answers reads without asking whether it still leads"),
    mutation("paxos/reads-outlive-their-quorum", "a read is confirmed by answers that new voters gave before they decided"),
    mutation("paxos/register-answered-unfinished", "a condition that fails is answered from a state that may not be chosen"),
    mutation("paxos/register-any-disk-is-believed", "messages in an acceptor's name count from any disk"),
    mutation("paxos/register-attempts-outlive-a-return", "a proposer continues a ballot that was promised by a disk since replaced"),
    mutation("paxos/register-proposed-before-accepted", "a proposer asks others to accept what it may itself forget in a crash"),
    mutation("paxos/register-read-from-one", "a read of a register is answered by what one acceptor has accepted"),
    mutation("paxos/single-ballot-outlives-its-voters", "without a leader: a member skips phase 1 with the promises of voters that were replaced"),
    mutation("paxos/single-change-undoes-another", "without a leader: a change continues though another member has changed the membership"),
    mutation("paxos/single-chosen-by-a-rival-unseen", "without a leader: a member proposes its value again though a rival has had it chosen"),
    mutation("paxos/single-membership-not-synced", "without a leader: a member reports a membership that a crash would make it forget"),
    mutation("paxos/single-new-store-votes", "without a leader: a new disk votes in the slots of the disk that it replaces"),
    mutation("paxos/single-nothing-adopted", "without a leader: a member proposes its own value over the one reported"),
    mutation("paxos/single-read-of-what-is-known", "without a leader: a read waits for what its own member has seen, not for what others have accepted"),
    mutation("paxos/single-read-outlives-its-voters", "without a leader: a read ends with the responses of voters that were replaced"),
    mutation("paxos/snapshot-ends-a-lease", "a snapshot's ballot is promised though a lease holds that was granted at a lower one"),
    mutation("paxos/votes-not-voters", "a second acknowledgement of one member counts as another's"),
    mutation("paxos/window-frees-slots", "slots that enter the window later count as free, even if values were reported for them"),
    mutation("port/request-beyond-budget", "a client's request is accepted although the memory budget has no room for it"),
    mutation("quorum/any-tail-covered", "any log counts as covering the lost tail of a voter"),
    mutation("quorum/one-short", "half of an even number counts as a majority, and one less of an odd one"),
    mutation("quorum/torn-vote-counts", "the vote of a member that has lost its last write counts like any other"),
    mutation("raft/ack-before-sync", "a follower acknowledges entries before they are durable"),
    mutation("raft/ack-of-another-term", "an acknowledgement of an earlier term counts"),
    mutation("raft/ack-of-the-own-tail", "a follower acknowledges its whole log, not what the message covered"),
    mutation("raft/candidacy-before-sync", "votes are asked for, and the own counted, before the own is durable"),
    mutation("raft/change-without-joint", "the new voters decide without the old ones"),
    mutation("raft/commit-goes-back", "the commit index follows the latest message, even backwards"),
    mutation("raft/commit-of-a-stale-suffix", "a follower commits entries that the message did not cover"),
    mutation("raft/commit-of-an-earlier-term", "entries of an earlier term are committed by counting (figure 8)"),
    mutation("raft/conflict-kept", "a follower keeps entries that conflict with the leader's"),
    mutation("raft/elected-by-the-first-vote", "a candidate leads as soon as it has a vote, be it its own"),
    mutation("raft/leader-without-a-quorum", "a leader continues to lead though nobody answers"),
    mutation("raft/lease-after-handing-over", "a leader answers reads from its lease after it has asked another member to start an election"),
    mutation("raft/lease-forgotten-in-a-crash", "a voter that restarts votes at once, although a lease may depend on its earlier responses"),
    mutation("raft/lease-from-host-heartbeat", "the response to a host heartbeat renews a lease"),
    mutation("raft/lease-from-the-answer", "a lease counts from when the answers come, and not from when they were asked for"),
    mutation("raft/old-append-truncates", "a late message removes what newer ones brought"),
    mutation("raft/own-disk-taken-for-granted", "a leader counts its own entries before they are durable"),
    mutation("raft/own-snapshot-drops-log", "a start after a crash drops the log behind the node's own snapshot"),
    mutation("raft/peer-outlives-its-disk", "a leader keeps the progress of a member whose disk was replaced"),
    mutation("raft/read-before-an-own-entry", "a new leader answers reads before it knows what is committed"),
    mutation("raft/read-without-a-quorum", "a leader answers reads without asking whether it still leads"),
    mutation("raft/replaced-write-counts", "the late completion of a write that was replaced makes today's log durable"),
    mutation("raft/snapshot-keeps-a-conflict", "a snapshot leaves conflicting entries behind it"),
    mutation("raft/snapshot-of-the-past", "a snapshot older than the commit index is installed"),
    mutation("raft/term-not-written", "a new term is not written"),
    mutation("raft/transfer-done-once-requested", "a transfer of leadership is reported done once the successor was asked to start an election"),
    mutation("raft/transfer-to-an-incomplete-log", "a successor is asked to start an election before it has the whole log"),
    mutation("raft/two-votes-in-a-term", "a member votes for every candidate of a term"),
    mutation("raft/vote-before-sync", "a vote is given before it is durable"),
    mutation("raft/vote-for-a-shorter-log", "a vote does not depend on the candidate's log"),
    mutation("raft/vote-not-written", "a vote is not written"),
    mutation("raft/vote-under-a-live-leader", "a vote is given though there is a leader"),
    mutation("reads/number-used-twice", "a late answer to an earlier read confirms a later one"),
];

pub(crate) fn named(name: &str) -> Mutation {
    *ALL.iter()
        .find(|mutation| mutation.name == name)
        .expect("it is in the catalogue")
}
