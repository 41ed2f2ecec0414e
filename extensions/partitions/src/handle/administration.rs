//! Administration from any host: splits, replica moves, and adding and removing hosts.
//!
//! A call records its change in the map, and then only waits. The change completes even if the
//! caller is cancelled or its host fails.
//!
//! A host has *synced* the map once the map's log has recorded the host's start.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_consensus_api::{GroupId, NodeId};

use crate::error::Error;
use crate::handle::Partitions;
use crate::key::Key;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::placement::{Placement, Stage};
use crate::map::plan::Move;
use crate::map_group::MAP_GROUP;
use crate::partition::Partition;
use crate::planner::plan::Plan;
use crate::timer::sleep;

impl<S: Partition> Partitions<S> {
    /// Waits until this host has synced the map, and every partition serves. Requests can be sent
    /// without waiting for this.
    ///
    /// # Errors
    /// [`Error::Unfinished`] after
    /// [`change_deadline`](crate::PartitionsConfig#structfield.change_deadline).
    pub async fn ready(&self) -> Result<(), Error> {
        let is_ready = |map: &Map| {
            let context = self.context();
            let runs = !context.is_stopped.load(Ordering::Acquire);
            runs && context.is_admitted() && context.is_synced() && map.is_ready()
        };
        self.wait_until(
            "the partitions are not bootstrapped yet, or the map has no leader",
            is_ready,
        )
        .await
    }

    /// Waits until no split or move is in progress.
    ///
    /// # Errors
    /// As for [`ready`](Self::ready); [`Error::Unavailable`] while the map has no leader.
    pub async fn settled(&self) -> Result<(), Error> {
        self.current_map().await?;
        self.wait_until("a split or a move is in progress", Map::is_settled)
            .await
    }

    /// Returns a map that includes every change made before this call, on any host.
    ///
    /// # Errors
    /// [`Error::Unavailable`] while the map has no leader.
    pub async fn current_map(&self) -> Result<Arc<Map>, Error> {
        self.known_map().await?;
        self.context().current_map().await
    }

    /// Splits the range that contains `at`, so that a new partition on the same hosts starts at
    /// `at`. Requests for the upper half wait while it is transferred. Does nothing if a range
    /// already starts at `at`, so the call is idempotent.
    ///
    /// A command with keys in both halves gets [`Error::Apart`] once the old group has stopped
    /// serving the upper half. Such a query gets the error once the split is complete. The upper
    /// half moves only after the new group has agreed on the version of the state machine, so a
    /// split on disk may wait for the end of an upgrade. A replica that cannot restore the upper
    /// half stops, until its host runs a program that can.
    ///
    /// # Errors
    /// [`Error::Refused`] for hash partitions, and if the split was abandoned because a key on disk
    /// is too large, a host lacks disk space, an upgrade has begun, or events would be lost.
    /// [`Error::Unavailable`] while
    /// the range is being split at another key, or if any of its hosts does not respond within
    /// [`request_deadline`](crate::PartitionsConfig#structfield.request_deadline): the upper half
    /// would have fewer voters than before. Other errors as for [`run`](Self::run).
    pub async fn split(&self, at: impl Into<Key>) -> Result<(), Error> {
        let context = self.context();
        let at = at.into();
        let initial_members = self.initial_members_of_split(&at).await?;
        context
            .change(Change::Split {
                at: at.clone(),
                initial_members,
            })
            .await?;
        let is_pending = |map: &Map| {
            map.partition_of(at.as_ref())
                .and_then(|partition| partition.split.as_ref())
                .is_some_and(|split| split.at == at)
        };
        self.wait_until(&format!("the split at {at} is not complete"), |map| {
            !is_pending(map)
        })
        .await?;
        if context.latest.get().is_cut_at(&at) {
            return Ok(());
        }
        Err(Error::refused(format!(
            "the split at {at} was abandoned, and the range serves as before; the log of the range's leader names the key to shrink or delete, the host that needs more disk space or an upgrade, or the method that would lose events"
        )))
    }

    /// Moves a group's replica to another host without downtime: the new replica catches up and
    /// becomes a voter before the old replica is removed. To revert a move in progress or redirect
    /// it to a third host, move the replica away from its target.
    ///
    /// A move to a host that is down waits, and removes nothing.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub async fn move_replica(
        &self,
        group: impl Into<GroupId>,
        from: impl Into<NodeId>,
        to: impl Into<NodeId>,
    ) -> Result<(), Error> {
        self.run_moves(&[Move {
            group: group.into(),
            from: from.into(),
            to: to.into(),
        }])
        .await
    }

    /// Starts all moves of a plan atomically, and waits until they are complete.
    ///
    /// # Errors
    /// [`Error::Refused`] if a move no longer fits the map. [`Error::OutcomeUnknown`] if the map
    /// may have recorded the moves. [`Error::Unfinished`] if the moves are recorded, but take
    /// longer than [`change_deadline`](crate::PartitionsConfig#structfield.change_deadline).
    pub async fn run(&self, plan: &Plan) -> Result<(), Error> {
        self.run_moves(plan.moves()).await
    }

    /// Adds a host that was started with [`join`](crate::PartitionsBuilder::join), or stops
    /// draining a host. The host then receives the map and routes requests; the next
    /// [`plan`](Self::plan) gives it replicas. `address` is the host's address, if the transport
    /// needs it.
    ///
    /// # Errors
    /// [`Error::Refused`] if the address is invalid, or belongs to another host. After
    /// [`Error::OutcomeUnknown`] the call can be repeated.
    pub async fn add_host(
        &self,
        host: impl Into<NodeId>,
        address: impl AsRef<str>,
    ) -> Result<(), Error> {
        let address = self.context().rpc.check_address(address.as_ref())?;
        // The addresses of the initial hosts are not in the map, but in the membership of the map's
        // group.
        let host = host.into();
        let members = self.context().map_replica().status().membership;
        if let Some(other) = members
            .members()
            .find(|other| *other != host && members.address(*other) == Some(&address))
        {
            return Err(Error::refused(format!(
                "host {other} is at {address}; if it is lost, use `replace_host`"
            )));
        }
        self.change(Change::AddHost { host, address }).await
    }

    /// Marks a host as draining, whether it is up or down. It gets no new replicas, and the next
    /// [`plan`](Self::plan) moves its replicas and its vote on the map to other hosts.
    ///
    /// # Errors
    /// [`Error::Refused`] if too few hosts would be left. After [`Error::OutcomeUnknown`] the call
    /// can be repeated.
    pub async fn drain(&self, host: impl Into<NodeId>) -> Result<(), Error> {
        self.change(Change::Drain(host.into())).await
    }

    /// Removes an empty host from the map. Shut the host down afterwards.
    ///
    /// # Errors
    /// [`Error::Refused`] while the host has a replica, or a vote on the map. After
    /// [`Error::OutcomeUnknown`] the call can be repeated.
    pub async fn remove_host(&self, host: impl Into<NodeId>) -> Result<(), Error> {
        self.change(Change::RemoveHost(host.into())).await
    }

    /// Returns the hosts of the range that contains `at`, once all of them respond. Does not wait
    /// if no split would start.
    async fn initial_members_of_split(&self, at: &Key) -> Result<Vec<NodeId>, Error> {
        let context = self.context();
        let deadline = context.after(context.config.request_deadline);
        loop {
            let map = self.current_map().await?;
            let partition = map.partition_of(at.as_ref());
            let placement = partition.and_then(|partition| map.placement(partition.group));
            let hosts = placement.map_or(&[][..], Placement::hosts);
            if !partition.is_some_and(|partition| {
                partition.span.cut(at).is_some() && partition.split.is_none()
            }) {
                return Ok(hosts.to_vec());
            }
            // A group serves shortly before the map records that, and the map refuses a split until
            // then.
            if placement.is_some_and(|placement| placement.stage == Stage::Opening) {
                context
                    .map_where(deadline, |newer| newer.epoch() > map.epoch())
                    .await?;
                if context.clock.now() < deadline {
                    continue;
                }
            }
            let reachable = context.hosts_where(hosts, MAP_GROUP, |_| true).await;
            let Some(unreachable) = hosts.iter().find(|host| !reachable.contains(host)) else {
                return Ok(reachable);
            };
            if context.clock.now() >= deadline {
                return Err(Error::unavailable(format!(
                    "host {unreachable} does not respond, and a split needs all hosts of its range; start the host, or move its replica"
                )));
            }
            sleep(&*context.clock, context.config.probe_timeout / 4).await;
        }
    }

    /// Records `moves` in the map, and waits until their groups have no move in progress.
    pub(super) async fn run_moves(&self, moves: &[Move]) -> Result<(), Error> {
        self.change(Change::Move(moves.to_vec())).await?;
        let has_settled = |map: &Map| {
            moves
                .iter()
                .all(|step| map.placement(step.group).is_none_or(Placement::is_settled))
        };
        self.wait_until("a move is not complete", has_settled).await
    }

    /// Proposes `change` to the map, once this host may serve.
    pub(super) async fn change(&self, change: Change) -> Result<(), Error> {
        self.known_map().await?;
        self.context().change(change).await
    }

    /// Waits until the map satisfies `holds`. Fails with [`Error::Unfinished`] after
    /// `change_deadline`, or if this host stops before that.
    pub(super) async fn wait_until(
        &self,
        timeout_reason: &str,
        holds: impl Fn(&Map) -> bool,
    ) -> Result<(), Error> {
        let context = self.context();
        match context
            .map_where(context.after(context.config.change_deadline), &holds)
            .await
        {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err(Error::Unfinished {
                reason: timeout_reason.to_owned(),
            }),
            Err(_) if holds(&context.latest.get()) => Ok(()),
            Err(_) => Err(Error::Unfinished {
                reason: format!("{timeout_reason}, and this host has stopped"),
            }),
        }
    }
}
