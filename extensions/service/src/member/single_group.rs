//! [`SingleGroup`]: the node of a member, with its archiver and its discovery.

use std::io;
use std::path::Path;

use futures::future::BoxFuture;
use quorate::Status;
use quorate::client::ClientAccess;
use quorate::config::{ArchiverConfig, ClientListenerConfig};
use quorate::{ClientListener, FileLog, Node, Queryable, StartError, StateMachine, Tcp};
use quorate_discovery::Discovery;
use quorate_program::Explanation;
use quorate_status_page::{StatusPage, StatusPageConfig};
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::engine::Engine;
use crate::member::archive::MemberArchiver;
use crate::member::backend::{Backend, DRAIN_TIME, Start, Started};
use crate::member::setup::{MemberSetup, Placement};
use crate::state::State;
use crate::supervisor::Supervisor;

/// The backend of a member of a single group.
struct SingleGroup<S: StateMachine> {
    node: Node<S>,
    discovery: Option<Discovery>,
    archiver: Option<MemberArchiver>,
}

impl<S: Queryable> Start<Node<S>> for State<S> {
    fn start<'a>(
        &'a self,
        setup: &'a MemberSetup,
        placement: Placement,
        transport: Tcp,
    ) -> BoxFuture<'a, Result<Started<Node<S>>, Explanation>> {
        Box::pin(async move {
            let node = start_node(setup, placement, transport, self).await?;
            let backend: Box<dyn Backend> = Box::new(SingleGroup {
                node: node.clone(),
                discovery: None,
                archiver: None,
            });
            Ok((node, backend))
        })
    }
}

impl<S: Queryable> Backend for SingleGroup<S> {
    fn supervisor(&self) -> &dyn Supervisor {
        &self.node
    }

    fn status(&self) -> Status {
        self.node.status()
    }

    fn serve_clients(
        &self,
        config: ClientListenerConfig,
        socket: TcpListener,
        access: ClientAccess,
    ) -> io::Result<ClientListener> {
        config.serve(socket, self.node.clone(), access)
    }

    fn show(&self, page: &mut StatusPage, config: StatusPageConfig) -> io::Result<()> {
        page.show(config, self.node.clone())
    }

    fn start_followers<'a>(
        &'a mut self,
        archive: Option<(&'a Path, ArchiverConfig)>,
        discovery: Option<Discovery>,
    ) -> BoxFuture<'a, Result<(), Explanation>> {
        Box::pin(async move {
            if let Some((directory, config)) = archive {
                self.archiver = Some(MemberArchiver::start(directory, &self.node, config)?);
            }
            if let Some(discovery) = &discovery {
                discovery.follow(&self.node).await;
            }
            self.discovery = discovery;
            Ok(())
        })
    }

    fn serving(&self) -> BoxFuture<'static, ()> {
        let node = self.node.clone();
        Box::pin(async move { drop(timeout(node.request_timeout(), node.wait_for_leader()).await) })
    }

    fn failed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let mut status = self.node.watch();
            let _ = status.wait_for(|status| status.stopped.is_some()).await;
        })
    }

    fn prepare_stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(discovery) = &self.discovery {
                discovery.prepare_stop(&self.node).await;
            }
        })
    }

    fn stop<'a>(
        &'a mut self,
        clients: &'a mut Option<ClientListener>,
    ) -> BoxFuture<'a, Result<(), Explanation>> {
        Box::pin(async move {
            let cause = self.node.status().stopped;
            if let Some(mut archiver) = self.archiver.take() {
                if cause.is_none() {
                    // A write that is acknowledged after the drain would not reach the archive.
                    if let Some(clients) = clients.take() {
                        clients.close().await;
                    }
                    archiver.drain(&self.node).await;
                }
                archiver.stop().await;
            }
            self.node.shutdown().await;
            sleep(DRAIN_TIME).await;
            cause.map_or(Ok(()), |cause| Err(Explanation::new(cause)))
        })
    }
}

/// Opens the state and the log, and starts the node.
async fn start_node<S: StateMachine>(
    setup: &MemberSetup,
    placement: Placement,
    transport: Tcp,
    state: &State<S>,
) -> Result<Node<S>, Explanation> {
    let MemberSetup {
        options, configs, ..
    } = setup;
    let (machine, log) = open_data(setup, &options.data, state.clone()).await?;
    let cluster = &options.common.cluster;
    let builder = Node::builder(cluster, placement.id, placement.members, machine)
        .config(configs.node.clone())
        .storage(log)
        .transport(transport);
    let builder = if placement.joins {
        builder.join()
    } else {
        builder
    };
    let engine = match (options.common.engine, builder.engine_of_log()?) {
        (Some(chosen), _) => Some(chosen),
        (None, Some(name)) => Engine::named(&name),
        (None, None) => Some(Engine::of_new_log(setup.default_engine)?),
    };
    let started: Result<_, StartError> = match engine {
        // The library runs the log's engine if another crate has enabled it, or explains the error.
        None => builder.start_async().await,
        #[cfg(feature = "raft")]
        Some(Engine::Raft) => {
            let builder = builder.engine::<quorate::Raft>();
            builder
                .engine_options(configs.raft.clone())
                .start_async()
                .await
        }
        #[cfg(feature = "multi-paxos")]
        Some(Engine::MultiPaxos) => {
            let builder = builder.engine::<quorate::MultiPaxos>();
            builder
                .engine_options(configs.multi_paxos.clone())
                .start_async()
                .await
        }
        #[cfg(feature = "paxos")]
        Some(Engine::Paxos) => {
            let builder = builder.engine::<quorate::Paxos>();
            builder
                .engine_options(configs.paxos.clone())
                .start_async()
                .await
        }
    };
    Ok(started?)
}

async fn open_data<S: StateMachine>(
    setup: &MemberSetup,
    data: &Path,
    state: State<S>,
) -> Result<(S, FileLog), Explanation> {
    let data = data.to_owned();
    let initial = setup.initial.clone();
    let config = setup.configs.log;
    let open = move || {
        let machine = state.open(&data, initial.as_deref())?;
        let log = FileLog::open_with_config(state.log_directory(&data), config)?;
        Ok((machine, log))
    };
    let opened = spawn_blocking(open).await;
    opened.map_err(|panic| Explanation::new(format!("cannot open the state: {panic}")))?
}
