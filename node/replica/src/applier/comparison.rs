//! The applier's part in comparisons of replicas: a view of the state at the same log position on
//! every member, and the [`Record`] of the continuous comparison.
//!
//! For a comparison on request, the operator gives each member a random marker, and then proposes
//! the marker as the padding of a no-op write. A member takes its view after the entry with that
//! write. A member that expects no marker, for example in a replay, does no work.

use std::sync::Weak;

use bytes::Bytes;
use quorate_consensus_api::internal::Canonical;
use quorate_consensus_api::internal::digest_in_any_order;
use quorate_consensus_api::{ApplyContext, Entry, Failure, Index, NodeId, Snapshot, StoreId};

use crate::applier::{AnyApplier, catch_panic};
use crate::comparison::record::Record;
use crate::comparison::step::{StateDigest, Step};
use crate::format::reserved_sessions::has_marker;
use crate::origin::initial_state::Digesting;
use crate::reply::{AnyReply, AnyResponse, KeyedReply, Reply, SessionAnswer};

/// The random bytes that mark the log position of a comparison.
pub type Marker = [u8; 16];

/// A consistent view of a state: the function that computes its digest, on any thread.
pub type StateView = Box<dyn FnOnce() -> Result<StateDigest, Failure> + Send>;

/// Receives the index of the marked entry, and the view of the state after that entry.
pub type OnView = dyn Fn(Result<(Index, StateView), Failure>) + Send + Sync;

/// Returns the encoding of a response, if it has the type of the state machine and can be encoded.
pub(crate) type EncodeResponse = fn(&dyn AnyResponse) -> Option<Bytes>;

/// A comparison whose marker is not applied yet.
#[derive(Debug)]
pub(super) struct Comparison {
    marker: Marker,
    on_view: Weak<OnView>,
}

impl Comparison {
    /// Passes the result of `view` to the caller, unless the caller has abandoned the comparison.
    fn finish(self, view: impl FnOnce() -> Result<(Index, StateView), Failure>) {
        if let Some(on_view) = self.on_view.upgrade() {
            on_view(view());
        }
    }
}

/// Computes the digests of the replies of one state machine.
#[derive(Clone, Copy, Debug)]
pub struct ReplyDigester(EncodeResponse);

impl ReplyDigester {
    /// Returns the digest of `reply`. It ignores the order of the bytes, because a response may
    /// hold a hash map.
    pub fn digest(self, reply: &AnyReply<'_>) -> u64 {
        let encoded = match reply {
            Reply::Answer(response) => match response.peek() {
                Some(KeyedReply::Applied(bytes)) => bytes.clone(),
                Some(_) => None,
                None => self.0(&**response),
            },
            Reply::Session(Ok(SessionAnswer::Answered(bytes))) => Some(bytes.clone()),
            Reply::Session(_) => None,
        };
        encoded.map_or(0, |bytes| digest_in_any_order(&bytes))
    }
}

impl AnyApplier {
    /// Calls `on_view` after the entry with `marker`, unless the caller has dropped `on_view` by
    /// then.
    pub fn expect_marker(&mut self, marker: Marker, on_view: Weak<OnView>) {
        // Without a quorum no entry is applied, so nothing else removes abandoned comparisons.
        self.comparisons
            .retain(|comparison| comparison.on_view.strong_count() > 0);
        self.comparisons.push(Comparison { marker, on_view });
    }

    pub(super) fn expected_markers(&self) -> Vec<Marker> {
        self.comparisons
            .iter()
            .map(|comparison| comparison.marker)
            .collect()
    }

    /// Takes the views for the markers in `entry`, which is the last applied entry.
    pub(super) fn take_comparison_views(&mut self, entry: &Entry) {
        if self.comparisons.is_empty() {
            return;
        }
        let is_over = |comparison: &mut Comparison| {
            comparison.on_view.strong_count() == 0 || has_marker(entry, &comparison.marker)
        };
        for comparison in self.comparisons.extract_if(.., is_over).collect::<Vec<_>>() {
            comparison.finish(|| Ok((entry.index, self.view()?)));
        }
    }

    /// Fails the comparisons, because a snapshot may have replaced the entries with their markers.
    pub(super) fn abandon_comparisons(&mut self) {
        let cause = "the member has installed a snapshot meanwhile; compare again";
        for comparison in self.comparisons.drain(..) {
            comparison.finish(|| Err(Failure(cause.to_owned())));
        }
    }

    /// Names the replica that this applier belongs to, so that it recognizes its own answers.
    pub const fn compare_as(&mut self, node: NodeId, store: StoreId) {
        self.participant = Some((node, store));
    }

    /// Returns what the log says about the comparisons.
    pub const fn comparison_record(&self) -> &Record {
        &self.compared
    }

    /// Returns whether the [record](Self::comparison_record) may have changed since the last call.
    pub const fn take_record_changed(&mut self) -> bool {
        std::mem::replace(&mut self.has_record_changed, false)
    }

    /// Returns whether a command follows the latest round.
    pub fn has_uncompared_commands(&self) -> bool {
        let end = self.commands_end;
        let last = if end.offset == 0 {
            end.index.prev()
        } else {
            end.index
        };
        last > self.compared.round()
    }

    /// Returns the record for a change.
    pub(super) const fn record_mut(&mut self) -> &mut Record {
        self.has_record_changed = true;
        &mut self.compared
    }

    /// Applies the step of a comparison in `payload`, which `from` has proposed.
    pub(super) fn apply_comparison(&mut self, at: ApplyContext, from: NodeId, payload: Bytes) {
        if let Some(step) = Step::decode(payload) {
            self.has_record_changed = true;
            self.compared
                .apply((at, from), step, &self.membership, self.participant);
        }
    }

    /// Returns whether a [view](Self::view) would show the state after the last applied entry, and
    /// that state is not about to be replaced.
    pub fn is_comparable(&self) -> bool {
        !self.is_ahead() && !self.compared.is_superseded()
    }

    /// Captures the current state. A state machine with its own digest may have snapshots that
    /// differ between equal replicas, so its digest has precedence.
    pub fn view(&self) -> Result<StateView, Failure> {
        catch_panic(|| {
            if let Some(database) = self.database() {
                let digest = database.digest_view()?;
                return Ok(Box::new(|| digest().map(StateDigest::decisive)) as StateView);
            }
            if let Some(digest) = self.machine.digest() {
                return Ok(Box::new(move || Ok(StateDigest::decisive(digest.into()))));
            }
            let snapshot = self.machine.snapshot_at(self.version.machine);
            let cancellation = self.cancellation.clone();
            Ok(Box::new(move || {
                let mut digest = Digesting::new(());
                let written = cancellation.guard(&mut digest, |it| snapshot.write_compared(it))?;
                let exact = u128::from_be_bytes(digest.finish());
                let (format, content) = match written {
                    Canonical::Always => return Ok(StateDigest::decisive(exact)),
                    Canonical::ExceptLists { format, content } => (format, Some(content)),
                    Canonical::Unknown => (0, None),
                };
                Ok(StateDigest {
                    exact,
                    format,
                    content,
                })
            }))
        })
    }

    /// Returns a checksum of all that may change the digest of an equal state: the release of
    /// quorate, the version and the schema of the state machine, and the kind of its digest.
    pub fn digest_program(&self) -> Result<u32, Failure> {
        let (schema, has_digest) = catch_panic(|| {
            let schema = self.machine.schema_at(self.version.machine);
            Ok((schema.state_digest(), self.machine.digest().is_some()))
        })?;
        let parts = [
            env!("CARGO_PKG_VERSION").as_bytes(),
            &self.machine_version().to_le_bytes(),
            &schema.to_le_bytes(),
            &[self.disk.is_some().into(), has_digest.into()],
        ];
        Ok(crc32c::crc32c(&parts.concat()))
    }

    /// Returns the digester for the replies of this applier.
    pub fn reply_digester(&self) -> ReplyDigester {
        ReplyDigester(self.machine.response_encoder())
    }

    /// Replaces a state in memory with its own snapshot, as a restart does. Returns `false` for a
    /// state that outlives the node, which stays as it is.
    pub fn restore_own_snapshot(&mut self) -> Result<bool, Failure> {
        if !self.is_volatile() {
            return Ok(false);
        }
        let (machine, version) = (&mut self.machine, self.version.machine);
        catch_panic(|| {
            let mut bytes = Vec::new();
            machine.snapshot_at(version).write_to(&mut bytes)?;
            machine.restore_at(version, &mut &*bytes)
        })?;
        self.announce_version().map(|()| true)
    }
}
