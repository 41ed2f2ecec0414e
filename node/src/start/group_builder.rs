//! [`GroupBuilder`]: configures and starts the replica of a group on a host.

use std::any::Any;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use quorate_consensus_api::internal::Lineage;
use quorate_consensus_api::{
    Engine, GroupId, GroupProblem, NodeId, StartError, StateMachine, StorageError,
};
use quorate_lock::lock;
use quorate_replica::NodeConfig;
use quorate_replica::internal::NodeConfigInternals;

use crate::handle::Node;
use crate::host::Host;
use crate::host::bundle::OVERHEAD_BYTES;
use crate::host::group_setup::GroupSetup;
use crate::host::group_transport::GroupRegistration;
use crate::host::mailbox::Mailbox;
use crate::start::builder::{Builder, random_u64};
use crate::start::choice::Choice;
use crate::start_checks::check_members;
use crate::worker::block_on::run_on_thread;

impl<D, E> Host<D, E> {
    /// Returns a random number that differs at each call, also across restarts. In a simulation it
    /// derives from the seed.
    ///
    /// # Errors
    /// [`StartError`] if the system has no source of randomness.
    pub(crate) fn random(&self) -> Result<u64, StartError> {
        match &self.inner.simulation {
            Some(random) => Ok(lock(random).roll()),
            None => random_u64(),
        }
    }

    /// Returns a builder for this host's replica of a group. The arguments are the group's ID, the
    /// IDs of all its initial members including this host, and its state machine. The groups of a
    /// host may have different state machines.
    ///
    /// Start the group with this call at every start of the process. A new group is bootstrapped
    /// once all its initial members have started it.
    pub fn group<S: StateMachine>(
        &self,
        group: impl Into<GroupId>,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
        machine: S,
    ) -> GroupBuilder<S, D, E> {
        let members = members.into_iter().map(Into::into).collect();
        let config = self.inner.group_config.clone();
        GroupBuilder {
            host: self.clone(),
            group: group.into(),
            members,
            machine,
            config,
            engine_options: None,
            joins: false,
            is_detached: false,
            replacement_log: None,
            lineage: None,
            allowed_version: None,
        }
    }
}

/// Configures and starts the replica of a group. See [`Host::group`].
pub struct GroupBuilder<S, D, E> {
    host: Host<D, E>,
    group: GroupId,
    members: Vec<NodeId>,
    machine: S,
    config: NodeConfig,
    engine_options: Option<Box<dyn Any + Send>>,
    /// Whether the replica waits to be added, instead of bootstrapping the group.
    joins: bool,
    /// Whether the replica runs without contact to other members, to read a survivor's state.
    is_detached: bool,
    /// The group whose log group 0 uses in place of its own log.
    replacement_log: Option<GroupId>,
    lineage: Option<Lineage>,
    allowed_version: Option<u32>,
}

impl<S: StateMachine, D, E> GroupBuilder<S, D, E> {
    /// Makes the replica wait until a member adds it, instead of bootstrapping the group. See
    /// [`Builder::join`].
    #[must_use]
    pub const fn join(mut self) -> Self {
        self.joins = true;
        self
    }

    /// Starts the replica without contact to other members, and applies all entries of its log,
    /// including uncommitted entries. **The log must never be used in its group again.** Use this
    /// to read the state of a survivor after its group has lost its quorum.
    #[must_use]
    pub(crate) const fn unsafe_detach(mut self) -> Self {
        self.joins = true;
        self.is_detached = true;
        self
    }

    /// Makes group 0 use the log of the otherwise unused group `log`. The own log of group 0 cannot
    /// be removed, so this is how group 0 begins again as a new cluster. Other groups ignore this
    /// setting.
    #[must_use]
    pub(crate) fn replacement_log(mut self, log: GroupId) -> Self {
        let applies = self.group == GroupId::ZERO && log != GroupId::ZERO;
        self.replacement_log = if applies { Some(log) } else { None };
        self
    }

    /// Makes the cluster ID begin with `lineage`, if this replica bootstraps its group alone.
    #[must_use]
    pub(crate) const fn continue_lineage(mut self, lineage: Option<Lineage>) -> Self {
        self.lineage = lineage;
        self
    }

    /// Lets the replica agree on the versions of the state machine up to `version`, and on no later
    /// version, also in a new group. With `None`, the option `manual_finalize` decides.
    #[must_use]
    pub(crate) const fn allowed_version(mut self, version: Option<u32>) -> Self {
        self.allowed_version = version;
        self
    }

    /// Sets the options of this group, instead of the host's
    /// [`group_config`](crate::HostBuilder::group_config). The heartbeat and the election timeouts
    /// must equal those of the host.
    #[must_use]
    pub fn config(mut self, config: NodeConfig) -> Self {
        self.config = config;
        self
    }

    /// Sets the options of the host's engine for this group.
    #[must_use]
    pub fn engine_options(mut self, options: E::Options) -> Self
    where
        E: Engine,
    {
        self.engine_options = Some(Box::new(options));
        self
    }

    /// Starts the replica, for a caller that may block. The replica runs on the host's runtime.
    /// Returns once its state machine is restored. A leader may not be elected yet. The replica
    /// stops like any node: at [`Node::shutdown`], or when its last handle is dropped.
    ///
    /// # Errors
    /// [`StartError`] with the problem and the remedy.
    pub fn start(self) -> Result<Node<S, D>, StartError>
    where
        E: Choice,
    {
        let Self {
            host,
            group,
            members,
            machine,
            config,
            engine_options,
            joins,
            is_detached,
            replacement_log,
            lineage,
            allowed_version,
        } = self;
        let inner = &host.inner;
        let node = host.id();
        let shared = &inner.state.shared;
        if config.timing() != shared.settings.timing {
            let problem = "or an election timeout differs from the host's; all groups share the host heartbeats, so use the same values here and in `group_config`";
            return Err(StartError::Options {
                field: "heartbeat",
                problem: problem.into(),
            });
        }
        // Validate before the group's log is created.
        config.check_with_transport(
            shared
                .settings
                .frame_bytes_max
                .saturating_sub(OVERHEAD_BYTES),
        )?;
        if !joins {
            check_members(node, &members)?;
        }
        let mut registration = GroupRegistration::new(shared, group, Mailbox::for_replica())
            .map_err(|problem| StartError::Group { group, problem })?;
        registration.transport.is_detached = is_detached;
        let log_number = replacement_log.unwrap_or(group);
        let log = lock(&inner.state.storage)
            .as_mut()
            .ok_or(StorageError::Poisoned)?
            .log(log_number)?;
        if group == GroupId::ZERO {
            shared.group_zero_log.store(log_number.0, Relaxed);
        }
        let transport = registration.transport.clone();
        let seed = inner.simulation.as_ref().map(|random| lock(random).roll());
        let group_setup = GroupSetup {
            registration,
            interned: inner.interned.clone(),
            slow_lines: inner.slow_lines.clone(),
            comparisons: inner.comparisons.clone(),
            conditions: inner.conditions.clone(),
            simulation_seed: seed,
            has_replacement_log: replacement_log.is_some(),
            lineage,
            allowed_version,
        };
        let builder =
            Builder::<S, D, D, _, _>::new(host.cluster().to_string(), node, members, machine);
        let builder = builder
            .storage(log)
            .transport(transport)
            .engine::<E>()
            .config(config)
            .hosted(group_setup, engine_options);
        let _guard = inner.runtime.enter();
        if joins { builder.join() } else { builder }
            .start()
            .map_err(|error| error.in_group(group))
    }

    /// Starts the replica while the runtime has other work. Unlike [`start`](Self::start), it
    /// restores the state on another thread.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub async fn start_async(self) -> Result<Node<S, D>, StartError>
    where
        D: 'static,
        E: Choice + 'static,
    {
        let group = self.group;
        run_on_thread(|| self.start())
            .await
            .map_err(|failure| StartError::Group {
                group,
                problem: GroupProblem::Failed(failure.0),
            })?
    }
}

impl<S, D, E> fmt::Debug for GroupBuilder<S, D, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupBuilder")
            .field("group", &self.group)
            .field("members", &self.members)
            .finish_non_exhaustive()
    }
}
