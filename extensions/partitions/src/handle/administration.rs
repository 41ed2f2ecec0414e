//! Administration, from any host: splits, moves, and hosts that come and go.
//!
//! A call records its change in the map, and then only waits. The change is completed whatever becomes of the caller and its host.

use std::sync::Arc;

use consensus_api::{GroupId, NodeId};

use crate::error::Error;
use crate::handle::Partitions;
use crate::key::Key;
use crate::map::Map;
use crate::map::change::Change;
use crate::map::placement::Placement;
use crate::map::plan::{Move, Plan};
use crate::partition::Partition;
use crate::timer::sleep;

impl<S: Partition> Partitions<S> {
    /// Waits until this host has reached the map, and every partition has begun to serve. Requests need not wait for it.
    ///
    /// # Errors
    /// [`Error::Unfinished`] after [`change_deadline`](crate::PartitionsConfig#structfield.change_deadline).
    pub async fn ready(&self) -> Result<(), Error> {
        self.wait_until("the partitions are not founded yet", Map::is_ready).await
    }

    /// Waits until no split or move is under way.
    ///
    /// # Errors
    /// As for [`ready`](Self::ready); [`Error::Unavailable`] while the map has no leader.
    pub async fn settled(&self) -> Result<(), Error> {
        self.current_map().await?;
        self.wait_until("a split or a move is under way", Map::is_settled).await
    }

    /// A map with every change that was made before this call, on any host.
    ///
    /// # Errors
    /// [`Error::Unavailable`] while the map has no leader.
    pub async fn current_map(&self) -> Result<Arc<Map>, Error> {
        self.known_map().await?;
        self.site().current_map().await
    }

    /// Splits the range that holds this key, so that a new partition begins with it, on the same hosts. Requests for the upper half wait
    /// while that is carried over. Nothing happens if a range begins with the key already, so the call can be repeated.
    ///
    /// # Errors
    /// [`Error::Refused`] for fixed partitions. [`Error::Unavailable`] while the range is being split at another key, or any of its hosts
    /// does not answer within [`request_deadline`](crate::PartitionsConfig#structfield.request_deadline): the upper half would have fewer
    /// voters than before. Otherwise as for [`run`](Self::run).
    pub async fn split(&self, at: impl Into<Key>) -> Result<(), Error> {
        let (site, at) = (self.site(), at.into());
        let founders = self.founders_of_split(&at).await?;
        site.change(Change::Split { at: at.clone(), founders }).await?;
        self.wait_until(&format!("the split at {at} is not complete"), |map| map.is_cut_at(&at)).await
    }

    /// Moves a group's replica to another host, while it serves: the new one catches up and votes before the old one goes. A move that is
    /// under way can be turned back, or to a third host, by moving its target.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub async fn move_replica(
        &self,
        group: impl Into<GroupId>,
        from: impl Into<NodeId>,
        to: impl Into<NodeId>,
    ) -> Result<(), Error> {
        self.run_moves(&[Move { group: group.into(), from: from.into(), to: to.into() }]).await
    }

    /// The plan for the current map. It changes nothing.
    ///
    /// # Errors
    /// As for [`current_map`](Self::current_map).
    pub async fn plan(&self) -> Result<Plan, Error> {
        Ok(Plan::of(&*self.current_map().await?))
    }

    /// Begins all moves of a plan, or none, and waits until their groups have settled.
    ///
    /// # Errors
    /// [`Error::Refused`] if a move no longer fits the map. [`Error::OutcomeUnknown`] if the map may have recorded them.
    /// [`Error::Unfinished`] if it has, and they take longer than [`change_deadline`](crate::PartitionsConfig#structfield.change_deadline).
    pub async fn run(&self, plan: &Plan) -> Result<(), Error> {
        self.run_moves(plan.moves()).await
    }

    /// Records a host that was started with [`join`](crate::PartitionsBuilder::join), or ends the draining of one. It then learns the map
    /// and routes requests; the next [`plan`](Self::plan) gives it replicas. `address` is where the transport finds it, if it has to know.
    ///
    /// # Errors
    /// [`Error::Refused`] if the address is none, or another host's. After [`Error::OutcomeUnknown`] the call can be repeated.
    pub async fn add_host(&self, host: impl Into<NodeId>, address: impl AsRef<str>) -> Result<(), Error> {
        let address = self.site().exchange.check_address(address.as_ref())?;
        // The addresses of the first hosts are not in the map, but its group has recorded them.
        let (host, members) = (host.into(), self.site().core.status().membership);
        if let Some(other) =
            members.members().find(|other| *other != host && members.address(*other) == Some(&address))
        {
            return Err(Error::refused(format!("host {other} is at {address}; remove that one first")));
        }
        self.change(Change::AddHost { host, address }).await
    }

    /// Marks a host, dead or alive, as one that is to be emptied: it takes no new replicas, and the next [`plan`](Self::plan) moves away
    /// those that it has, and its vote on the map.
    ///
    /// # Errors
    /// [`Error::Refused`] if too few hosts would be left. After [`Error::OutcomeUnknown`] the call can be repeated.
    pub async fn drain(&self, host: impl Into<NodeId>) -> Result<(), Error> {
        self.change(Change::Drain(host.into())).await
    }

    /// Takes an empty host out of the map. Shut it down afterwards.
    ///
    /// # Errors
    /// [`Error::Refused`] while it has a replica, or a vote on the map. After [`Error::OutcomeUnknown`] the call can be repeated.
    pub async fn remove_host(&self, host: impl Into<NodeId>) -> Result<(), Error> {
        self.change(Change::RemoveHost(host.into())).await
    }

    /// All hosts of the range that holds this key, once they answer. A call that begins no split does not wait for them.
    async fn founders_of_split(&self, at: &Key) -> Result<Vec<NodeId>, Error> {
        let site = self.site();
        let deadline = site.after(site.config.request_deadline);
        loop {
            let map = self.current_map().await?;
            let partition = map.partition_of(at.as_ref());
            let placement = partition.and_then(|partition| map.placement(partition.group));
            let hosts = placement.map_or(&[][..], Placement::hosts);
            if !partition.is_some_and(|it| it.span.cut(at).is_some() && it.split.is_none()) {
                return Ok(hosts.to_vec());
            }
            let answering = site.hosts_where(hosts, GroupId::ZERO, |_| true).await;
            let Some(silent) = hosts.iter().find(|host| !answering.contains(host)) else {
                return Ok(answering);
            };
            if site.clock.now() >= deadline {
                return Err(Error::unavailable(format!(
                    "host {silent} does not answer, and a split needs all hosts of its range; start the host, or move its replica"
                )));
            }
            sleep(&*site.clock, site.config.probe_timeout / 4).await;
        }
    }

    async fn run_moves(&self, moves: &[Move]) -> Result<(), Error> {
        self.change(Change::Move(moves.to_vec())).await?;
        let has_settled =
            |map: &Map| moves.iter().all(|step| map.placement(step.group).is_none_or(Placement::is_settled));
        self.wait_until("a move is not complete", has_settled).await
    }

    async fn change(&self, change: Change) -> Result<(), Error> {
        self.known_map().await?;
        self.site().change(change).await
    }

    async fn wait_until(&self, lacking: &str, holds: impl Fn(&Map) -> bool) -> Result<(), Error> {
        let site = self.site();
        match site.map_where(site.after(site.config.change_deadline), holds).await {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err(Error::Unfinished { reason: lacking.to_owned() }),
            Err(_) => Err(Error::Unfinished { reason: format!("{lacking}, and this host has stopped") }),
        }
    }
}
