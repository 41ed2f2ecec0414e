//! The processes of a single group: its members, its remote callers and its operator.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate::admin::AdminClient;
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::runtime::IdempotencyKey;
use quorate::{Client, FileLog, Node, Queryable, Raft};
use quorate_service::axum::Router;
use quorate_service::gateway::Gateway;
use quorate_test_base::Failure;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::gateway;
use crate::job::{
    CALLER, CLUSTER, Job, MEMBERS, Operation, Outcome, SPARE, Setup, client_access, client_secret,
    serve,
};
use crate::store::{Command, Store, fill, idempotency_key, put, request_key};

/// The time that the receiver of the outbox takes for each call.
const RECEIVER_TIME: Duration = Duration::from_millis(20);
/// Number of events that wait in the outbox before a measurement.
const BACKLOG: usize = 100_000;

/// Runs the process of `setup`.
pub(crate) async fn run(setup: &Setup) -> Result<(), Failure> {
    match setup.id {
        SPARE => serve(async |job| operate(setup, job).await).await,
        CALLER => {
            let addresses = setup.client_addresses();
            let config = ClientConfig::default();
            let client = Client::connect(CLUSTER, addresses, client_secret()?, config);
            serve(async |job| call(client.clone(), job).await).await
        }
        id => {
            let node = Node::builder(CLUSTER, id, MEMBERS, Store::default())
                .storage(FileLog::open(setup.directory.join(id.to_string()))?)
                .transport(setup.transport(id).await?)
                .engine::<Raft>()
                .start()?;
            let socket = TcpListener::bind(setup.client_address(id)).await?;
            let _clients =
                ClientListenerConfig::default().serve(socket, node.clone(), client_access()?)?;
            let _gateway = Gateway::serve(
                TcpListener::bind(gateway::address(id)).await?,
                node.clone(),
                client_access()?,
                ClientListenerConfig::default(),
                Router::new(),
                Vec::new(),
            )?;
            serve(async |job| execute(node.clone(), job).await).await
        }
    }
}

/// Runs a job in a member.
async fn execute(node: Node<Store>, job: Job) -> Result<Outcome, Failure> {
    match job.operation {
        Operation::Settle => {
            while !matches!(node.wait_for_leader().await, Ok(leader) if leader == node.id()) {
                // A transfer fails while the members are still connecting.
                let _ = node.transfer_leadership(Some(node.id())).await;
                sleep(Duration::from_millis(50)).await;
            }
            node.enable_keys().await?;
            Ok(Outcome::Done)
        }
        Operation::Fill => {
            fill(job.load, async |command| Ok(node.propose(command).await?)).await?;
            Ok(Outcome::Done)
        }
        Operation::Snapshot => {
            node.read(|_| ()).await?;
            node.take_snapshot().await?;
            Ok(Outcome::Done)
        }
        Operation::Count => {
            let count = |store: &Store| (store.commands, store.entries);
            let (commands, entries) = node.read(count).await?;
            Ok(Outcome::Counted { commands, entries })
        }
        Operation::Propose => {
            job.call(node, |node, _, number| async move {
                Ok(node.propose(put(number)).await?)
            })
            .await
        }
        Operation::ProposeWithKey => {
            job.call(node, |node, _, number| async move {
                let key = IdempotencyKey::new(idempotency_key(number))?;
                node.propose_with_key(key, put(number)).await?;
                Ok(())
            })
            .await
        }
        Operation::Read => {
            job.call(node, |node, _, number| async move {
                let key = request_key(number);
                node.read(move |store| store.query(key)).await?;
                Ok(())
            })
            .await
        }
        Operation::Deliver | Operation::DeliverBatches => deliver(&node, job).await,
        _ => Ok(Outcome::Unsupported),
    }
}

/// Delivers a backlog of events for the job's duration, or until the backlog ends.
async fn deliver(node: &Node<Store>, job: Job) -> Result<Outcome, Failure> {
    node.propose(Command::Emit(BACKLOG)).await?;
    let begin = Instant::now();
    let events = &AtomicU64::new(0);
    let last_micros = &AtomicU64::new(0);
    let receive = |count: usize| async move {
        sleep(RECEIVER_TIME).await;
        events.fetch_add(count as u64, Relaxed);
        last_micros.store(begin.elapsed().as_micros() as u64, Relaxed);
        Ok::<_, Infallible>(())
    };
    let stopped = match job.operation {
        Operation::Deliver => timeout(job.duration, node.deliver_outbox(|_| receive(1))).await,
        #[cfg(feature = "unreleased")]
        Operation::DeliverBatches => {
            let deliver = node.deliver_outbox_batches(1024, |batch| receive(batch.len()));
            timeout(job.duration, deliver).await
        }
        _ => return Ok(Outcome::Unsupported),
    };
    if let Ok(error) = stopped {
        return Err(error.into());
    }
    let time = Duration::from_micros(last_micros.load(Relaxed).max(1));
    Ok(Outcome::of(events.load(Relaxed) as f64, time))
}

/// Runs a job in the process of the remote callers, which share one `Client`.
async fn call(client: Client<Store>, job: Job) -> Result<Outcome, Failure> {
    // Opens the session before the timing begins.
    client.execute(&put(0)).await?;
    match job.operation {
        Operation::Execute => {
            job.call(client, |client, _, number| async move {
                Ok(client.execute(&put(number)).await?)
            })
            .await
        }
        #[cfg(feature = "unreleased")]
        Operation::ExecuteWithKey => {
            job.call(client, |client, _, number| async move {
                let key = IdempotencyKey::new(idempotency_key(number))?;
                client.execute_with_key(&key, &put(number)).await?;
                Ok(())
            })
            .await
        }
        Operation::Query => {
            job.call(client, |client, _, number| async move {
                client.query(&request_key(number)).await?;
                Ok(())
            })
            .await
        }
        Operation::GatewayCommand | Operation::GatewayCommandWithKey | Operation::GatewayQuery => {
            gateway::call(job).await
        }
        _ => Ok(Outcome::Unsupported),
    }
}

/// Runs a command of the operator, on a machine without a member.
async fn operate(setup: &Setup, job: Job) -> Result<Outcome, Failure> {
    let admin = AdminClient::remote(CLUSTER, setup.client_addresses(), Some(client_secret()?));
    // Connects before the timing begins.
    admin.members().await?;
    match job.operation {
        Operation::Add => {
            let id = SPARE + job.round as u64;
            let node = Node::builder(CLUSTER, id, [id], Store::default())
                .join()
                .storage(FileLog::open(setup.directory.join(id.to_string()))?)
                .transport(setup.transport(id).await?)
                .engine::<Raft>()
                .start()?;
            let add = async {
                admin.add_learner(id, setup.member_address(id)).await?;
                Ok(admin.promote(id).await?)
            };
            let outcome = job.time(add).await;
            admin.remove(id).await?;
            node.shutdown().await;
            outcome
        }
        Operation::Backup => {
            job.time(async { Ok(admin.backup(tokio::io::sink()).await.map(drop)?) })
                .await
        }
        Operation::Compare => {
            let compare = async {
                for (_, digest) in admin.digests().await? {
                    digest?;
                }
                Ok(())
            };
            job.time(compare).await
        }
        _ => Ok(Outcome::Unsupported),
    }
}
