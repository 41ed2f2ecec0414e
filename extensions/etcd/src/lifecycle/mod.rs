//! The life of a member: it bootstraps or joins a cluster, restarts, recovers after a lost
//! majority, and exits once it is removed.
//!
//! ```text
//! DataDirectory ─► force_new_cluster ─► join ─► Origin ─► node ─► monitor
//!                                        └── roster ◄── peer_port ◄──┘ of the other members
//! ```

mod directory;
mod force_new_cluster;
mod format;
mod join;
mod log_replay;
mod monitor;
mod origin;
mod other_cluster;
mod peer_port;
mod roster;

use quorate::config::{FileLogConfig, RecoveryMode};
use quorate::machine::Index;
use quorate::offline::Survivor;
use quorate::storage::StorageError;
use quorate::{FileLog, MultiPaxos, Node, Paxos, Raft, StartError, Tcp};
use quorate_etcd::{Announcement, PeerTls, Server, State};
use quorate_net::{Incoming, Secret};
use quorate_program::{Explain, Explanation};

pub use self::directory::DataDirectory;
use self::log_replay::LogReplay;
use self::monitor::Monitor;
use self::origin::Evidence;
pub use self::origin::Origin;
use self::peer_port::PeerPort;
use self::roster::{Roster, RosterProtocol};
use crate::flags::{EngineChoice, PeerEncryption, Settings, dialled_address};
use crate::wal_directory;

/// A member that knows its identity, and has locked its data directory.
pub struct Lifecycle {
    settings: Settings,
    directory: DataDirectory,
    origin: Origin,
    protocol: RosterProtocol,
    peer_ports: Vec<PeerPort>,
}

/// Refuses the first start of a restored member whose flags name more members than its restore did.
/// If each of these members was restored alone, each would bootstrap its own cluster. With
/// `--initial-cluster-state=existing`, only the first of them starts.
async fn check_restored_members(
    origin: &Origin,
    settings: &Settings,
    directory: &DataDirectory,
    protocol: &RosterProtocol,
) -> Result<(), Explanation> {
    let Ok(flags) = Origin::from_flags(settings) else {
        return Ok(());
    };
    let given = flags.members.len();
    let restored = origin.members.len();
    if origin.evidence != Evidence::Flags || origin.joins || given <= restored {
        return Ok(());
    }
    let log = Survivor::open(directory.log()).await;
    if !log.is_ok_and(|log| log.log().last() > Index::ZERO) {
        return Ok(());
    }
    if flags.joins {
        let roster = protocol.ask_any(&flags.peer_addresses()).await;
        let lacks_member = |roster: Roster| {
            let listed = roster.member_at(&settings.announcement.peer_urls);
            roster.cluster == origin.cluster && listed != Some(origin.id)
        };
        if !roster.is_ok_and(lacks_member) {
            return Ok(());
        }
        let cause = "this member was restored for its own cluster, but a member in --initial-cluster already runs a cluster of that name";
        return Err(Explanation::new(cause).with_remedy(
            "empty this member's data directory, and add it with `etcdctl member add`",
        ));
    }
    let cause = format!(
        "--initial-cluster names {given} members, but this member was restored for a cluster of {restored}"
    );
    Err(Explanation::new(cause).with_remedy(
        "restore each member again from the same source, with this --initial-cluster. \
         Or start this member with the flags of its restore, and add the others with empty directories",
    ))
}

impl Lifecycle {
    /// Prepares the data directory, and determines the member's identity. A new member of an
    /// existing cluster waits until its peers list it.
    ///
    /// # Errors
    /// A message with the cause and the remedy.
    pub async fn prepare(
        settings: &Settings,
        tls: Option<PeerTls>,
        secret: Option<Secret>,
    ) -> Result<Self, Explanation> {
        let directory = DataDirectory::open_for_member(&settings.data, &settings.log)?;
        wal_directory::check(&settings.data, &settings.log)?;
        let protocol = RosterProtocol {
            tls,
            secret,
            is_secret_optional: settings.is_peer_secret_optional,
            encryption: PeerEncryption::of(settings.peer_tls.as_ref()),
        };
        let saved = directory.load_origin()?;
        let mut resolved = settings.clone();
        resolved.resolve_own_urls(saved.is_none()).await;
        let settings = &resolved;
        let mut origin = match saved.clone() {
            Some(saved) if !join::is_unfinished(&saved, &directory).await => saved,
            None if !settings.initial.clone()?.joins => {
                let origin = Origin::from_flags(settings)?;
                quorate::internal::check_cluster_name(&origin.cluster)?;
                origin
            }
            unfinished => join::learn_origin(settings, unfinished, &directory, &protocol).await?,
        };
        if !settings.recovery.forces_new_cluster {
            check_restored_members(&origin, settings, &directory, &protocol).await?;
        }
        if let Err(fault) = &settings.initial {
            tracing::info!(
                "the flags of the first start are ignored, because the member has data: {}",
                fault.cause
            );
        }
        if settings.recovery.forces_new_cluster {
            origin = force_new_cluster::run(origin, &directory).await?;
        } else {
            origin.was_forced = false;
        }
        // The only member may have been restored or recovered on another machine.
        if let [(_, address)] = &mut origin.members[..]
            && let Some(url) = settings.announcement.peer_urls.first()
            && let Some(advertised) = dialled_address(url)
        {
            *address = advertised;
        }
        if saved.as_ref() != Some(&origin) {
            directory.save_origin(&origin)?;
        }
        Ok(Self {
            settings: resolved,
            directory,
            origin,
            protocol,
            peer_ports: Vec::new(),
        })
    }

    /// Returns the name and the URLs that the member publishes.
    pub const fn announcement(&self) -> &Announcement {
        &self.settings.announcement
    }

    pub const fn origin(&self) -> &Origin {
        &self.origin
    }

    /// Takes the peer ports. Returns, for each port, the connections that are no roster queries.
    pub fn divert_roster_queries(&mut self, ports: Vec<Incoming>) -> Vec<Incoming> {
        let (consensus, peer_ports) = ports.into_iter().map(peer_port::divert).unzip();
        self.peer_ports = peer_ports;
        consensus
    }

    /// Opens the log and starts the node.
    ///
    /// # Errors
    /// A message with the cause and the remedy.
    pub fn start_node(&self, state: State, transport: Tcp) -> Result<Node<State>, Explanation> {
        let recovery = self.settings.recovery;
        let is_copy = self.directory.is_copy();
        let mode = if let Some(copy) = recovery.accepted_copy.filter(|_| is_copy) {
            RecoveryMode::AcceptMoved(copy)
        } else if recovery.rejoins_if_damaged {
            RecoveryMode::Quarantine
        } else {
            RecoveryMode::Strict
        };
        self.start_engine(mode, state, transport).map_err(|error| match &error {
            StartError::Storage(StorageError::Moved { copy, .. }) if is_copy => {
                error.explain().with_further_remedy(format!(
                    "For this copy, that is --accept-moved-data={copy}. To bootstrap a new cluster from an older \
                     copy, give --force-new-cluster"
                ))
            }
            StartError::Storage(StorageError::Corrupt { .. }) if mode != RecoveryMode::Quarantine => {
                error.explain().with_further_remedy(
                    "While a majority of the other members runs, --rejoin-if-damaged gets the data from them",
                )
            }
            _ => error.explain(),
        })
    }

    fn start_engine(
        &self,
        mode: RecoveryMode,
        state: State,
        transport: Tcp,
    ) -> Result<Node<State>, StartError> {
        let Origin {
            cluster,
            id,
            joins,
            members,
            ..
        } = &self.origin;
        let log = FileLog::open_with_config(
            self.directory.log(),
            FileLogConfig::default().confirmed(mode),
        )?;
        let meters = state.watches().meters().clone();
        let builder = Node::builder(
            cluster.clone(),
            *id,
            members.iter().map(|(id, _)| *id),
            state,
        )
        .config(self.settings.node_config.clone())
        .storage(meters.storage(log))
        .transport(meters.transport(transport));
        let builder = if *joins { builder.join() } else { builder };
        match self.settings.engine {
            EngineChoice::Raft => builder.engine::<Raft>().start(),
            EngineChoice::MultiPaxos => builder.engine::<MultiPaxos>().start(),
            EngineChoice::Paxos => builder.engine::<Paxos>().start(),
        }
    }

    /// Gives `server` the member's identity, and starts to accept on the peer ports. The returned
    /// future ends with `Ok` once the member was removed from its cluster, and with an error if the
    /// member cannot continue.
    pub fn monitor(
        self,
        node: &Node<State>,
        server: &Server,
    ) -> impl Future<Output = Result<(), Explanation>> + use<> {
        let Self {
            settings,
            directory,
            origin,
            protocol,
            peer_ports,
        } = self;
        let replay = LogReplay::new(directory.log());
        server.set_log_replay(move || replay.run());
        server.assign_random_member_ids();
        server.set_random_cluster_id(origin.has_random_id);
        let roster_queries = peer_ports.into_iter().map(peer_port::accept);
        for (queries, port) in roster_queries.zip(&settings.peer_ports) {
            let responder = peer_port::respond(
                queries,
                port.clone(),
                protocol.clone(),
                node.clone(),
                server.clone(),
            );
            tokio::spawn(node.supervise("the responder to roster queries", responder));
        }
        if let Ok(flags) = Origin::from_flags(&settings) {
            let watch =
                other_cluster::watch(node.clone(), protocol.clone(), flags.peer_addresses());
            tokio::spawn(node.supervise("the search for another cluster", watch));
        }
        Monitor {
            settings,
            directory,
            origin,
            protocol,
            node: node.clone(),
        }
        .run()
    }
}
