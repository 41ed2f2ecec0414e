//! A service in protobuf whose members and clients use its own byte streams: its health, the
//! placement of its leader, a rotated secret, and requests of its own on the client port.
//! `own_port write DIRECTORY` leaves the directories of four members behind, and
//! `own_port read DIRECTORY` opens them.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate::admin::AdminClient;
use quorate::client::{
    ClientAccess, ClientCredentials, Extension, ExtensionClient, ExtensionRequest, Permission,
    Remote, WaitingListener,
};
use quorate::config::{ClientConfig, ClientListenerConfig, FileLogConfig};
use quorate::health::{Condition, Contact, ProblemKind, Severity};
use quorate::machine::Protobuf;
use quorate::runtime::PlacementReason;
use quorate::transport::{ByteStream, Dialer, Incoming, IncomingSender, Secret, TransportError};
use quorate::{
    ApplyContext, Client, ClientListener, Error, FileLog, Node, NodeConfig, NodeId, Queryable,
    Raft, ReadLevel, StateMachine, Tcp, snapshot_with_serde,
};
use serde::{Deserialize, Serialize};

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

const CLUSTER: &str = "orders";
const OPERATOR: &str = "known to the operators of this check";
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, prost::Message)]
struct Order {
    #[prost(string, tag = "1")]
    item: String,
    #[prost(uint64, tag = "2")]
    count: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Orders {
    #[prost(btree_map = "string, uint64", tag = "1")]
    counts: BTreeMap<String, u64>,
}

impl StateMachine for Orders {
    type Command = Protobuf<Order>;
    type Response = Protobuf<u64>;

    fn apply(&mut self, _: ApplyContext, Protobuf(order): Protobuf<Order>) -> Protobuf<u64> {
        let count = self.counts.entry(order.item).or_default();
        *count += order.count;
        Protobuf(*count)
    }

    snapshot_with_serde!(protobuf);
}

impl Queryable for Orders {
    type Query = Protobuf<String>;
    type Answer = Protobuf<u64>;

    fn query(&self, Protobuf(item): Protobuf<String>) -> Protobuf<u64> {
        Protobuf(self.counts.get(&item).copied().unwrap_or(0))
    }

    fn view_for(&self, _: &Protobuf<String>) -> Option<Self> {
        Some(self.clone())
    }
}

/// The service's server, which passes a connection to the handler of its path.
#[derive(Clone, Default)]
struct Routes(Arc<Mutex<BTreeMap<String, IncomingSender>>>);

impl Routes {
    fn add(&self, path: String) -> Incoming {
        let (sender, incoming) = Incoming::channel();
        self.0
            .lock()
            .expect("no user of the routes panics")
            .insert(path, sender);
        incoming
    }
}

#[async_trait::async_trait]
impl Dialer for Routes {
    async fn dial(&self, path: &str) -> io::Result<ByteStream> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let routes = self.0.lock().expect("no user of the routes panics");
        routes
            .get(path)
            .ok_or(io::ErrorKind::ConnectionRefused)?
            .send(far)?;
        Ok(ByteStream::new(near))
    }

    fn check_address(&self, path: &str) -> Result<String, TransportError> {
        if path.starts_with('/') {
            Ok(path.to_owned())
        } else {
            Err(TransportError(format!(
                "invalid address {path:?}: write an absolute path"
            )))
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Greet(String);

impl ExtensionRequest for Greet {
    const EXTENSION: &'static str = "greetings";
    type Response = String;
}

struct Greeter;

impl Extension for Greeter {
    type Request = Greet;

    fn request_bytes_max(&self) -> usize {
        1024
    }

    fn permission(&self, _: &Greet) -> Permission {
        Permission::Administer
    }

    async fn handle(&self, Greet(name): Greet, _granted: Permission) -> String {
        format!("hello, {name}")
    }
}

fn apples(count: u64) -> Protobuf<Order> {
    Protobuf(Order {
        item: "apples".to_owned(),
        count,
    })
}

fn paths(kind: &str) -> [(u64, String); 3] {
    [1, 2, 3].map(|id| (id, format!("/{kind}/{id}")))
}

fn credentials(routes: &Routes, secret: &str) -> Fallible<ClientCredentials> {
    Ok(ClientCredentials::default()
        .secret(Secret::new(secret)?)
        .dialer(routes.clone()))
}

fn client(routes: &Routes, secret: &str, timeout: Duration) -> Fallible<Client<Orders>> {
    let members =
        Remote::members_with_credentials(CLUSTER, paths("clients"), credentials(routes, secret)?);
    Ok(Client::with_config(
        members,
        ClientConfig::default().request_timeout(timeout),
    ))
}

fn admin(routes: &Routes) -> Fallible<AdminClient> {
    let addresses = paths("clients").map(|(_, path)| path);
    Ok(AdminClient::with_credentials(
        CLUSTER,
        addresses,
        credentials(routes, OPERATOR)?,
    ))
}

/// Starts members 1 to 3, and node 4, whose address is only in the log. Member 2 is to lead.
fn start(
    directory: &Path,
    routes: &Routes,
    writers: &Secret,
) -> Fallible<Vec<(Node<Orders>, ClientListener)>> {
    let log = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .files_renumbered(true);
    let access = ClientAccess::default()
        .secret(Permission::Write, writers.clone())
        .secret(Permission::Administer, Secret::new(OPERATOR)?);
    let mut all = Vec::new();
    for id in 1..=4_u64 {
        let transport =
            Tcp::from_incoming(id, paths("members"), routes.add(format!("/members/{id}")))
                .with_dialer(routes.clone())
                .with_secret(Secret::new("known to the members of this check")?);
        let config = NodeConfig::default()
            .request_timeout(TIMEOUT)
            .zone(format!("zone-{id}"))
            .preferred_zone(Some("zone-2".into()));
        let builder = Node::builder(CLUSTER, id, [1, 2, 3], Orders::default())
            .engine::<Raft>()
            .storage(FileLog::open_with_config(
                directory.join(id.to_string()),
                log,
            )?)
            .transport(transport)
            .config(config);
        let node = if id == 4 { builder.join() } else { builder }.start()?;
        let incoming = routes.add(format!("/clients/{id}"));
        let listener =
            ClientListenerConfig::default().serve(incoming, node.clone(), access.clone())?;
        listener.add_extension(Greeter);
        all.push((node, listener));
    }
    Ok(all)
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    while !holds().await {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn check_health(node: &Node<Orders>, admin: &AdminClient) -> Fallible {
    let guard = node.add_health_check(|findings| {
        let condition = Condition::warning(
            ProblemKind::Other,
            "the queue is long",
            "check the mail server",
        );
        findings.conditions.push(condition.subject("mail"));
    });
    let health = loop {
        let health = admin.health().await?;
        if health.failures_tolerated() == Some(1)
            && health.members.iter().all(|it| it.report().is_some())
        {
            break health;
        }
    };
    assert_eq!(
        (health.cluster.as_str(), health.cluster_id),
        (CLUSTER, node.cluster_id())
    );
    assert!(health.has_leader() && health.can_stop(NodeId(3)) && !health.is_voter(NodeId(4)));
    let member = health.member(NodeId(4)).ok_or("node 4 is no member")?;
    assert_eq!(
        (member.address.as_deref(), member.zone.as_deref()),
        (Some("/members/4"), Some("zone-4"))
    );
    assert!(matches!(&member.contact, Contact::Reported(report) if report.version.is_some()));

    let problem = health
        .problems
        .iter()
        .find(|it| it.subject == "mail")
        .ok_or("the problem is missing")?;
    assert_eq!(
        (problem.kind.name(), problem.severity),
        ("other", Severity::Warning)
    );
    assert!(problem.cause.contains("queue is long") && problem.remedy.contains("the mail server"));
    assert_eq!(problem.node, Some(node.id()));
    drop(guard);
    until(async || {
        node.health()
            .await
            .problems
            .iter()
            .all(|it| it.subject != "mail")
    })
    .await;
    Ok(())
}

async fn check_administration(node: &Node<Orders>, routes: &Routes) -> Fallible {
    let admin = admin(routes)?;
    check_health(node, &admin).await?;
    for (_, id) in admin.cluster_ids().await {
        assert_eq!(id?, node.cluster_id());
    }
    let is_placed = |placement: Option<quorate::runtime::PlacementStatus>| {
        placement.is_some_and(|it| matches!(it.reason, Some(PlacementReason::Zone)))
    };
    until(async || node.status().leader == Some(NodeId(2)) && is_placed(node.leader_placement()))
        .await;
    until(async || is_placed(admin.leader_placements().await.remove(1).1.ok().flatten())).await;
    admin.noop_write(Bytes::from_static(&[0; 16])).await?;
    admin.noop_read().await?;

    let greeter =
        ExtensionClient::<Greet>::new(CLUSTER, ["/clients/1"], credentials(routes, OPERATOR)?);
    assert!(greeter.is_served().await?);
    assert_eq!(greeter.call(&Greet("Ada".to_owned())).await?, "hello, Ada");

    let incoming = routes.add("/waiting".to_owned()).trusted();
    let waiting = WaitingListener::serve(incoming, CLUSTER, ClientAccess::default(), || {
        "no seeds".to_owned()
    })?;
    let anonymous = ClientCredentials::default().dialer(routes.clone());
    let refusal = AdminClient::with_credentials(CLUSTER, ["/waiting"], anonymous)
        .members()
        .await;
    assert!(
        refusal
            .as_ref()
            .is_err_and(|error| error.to_string().contains("no seeds")),
        "{refusal:?}"
    );
    waiting.close().await;
    Ok(())
}

/// Orders 3 apples: with the old secret of the clients, during its rotation, and with the new secret.
async fn rotate(routes: &Routes, file: &Path, writers: &Secret) -> Fallible {
    let [old, new] = [
        "the old secret of the clients",
        "the new secret of the clients",
    ];
    for (content, used, accepted) in [
        (old.to_owned(), old, 1),
        (format!("{old}\naccept: {new}"), new, 2),
        (new.to_owned(), new, 1),
    ] {
        std::fs::write(file, content)?;
        writers.reload()?;
        assert_eq!(writers.accepted_count(), accepted);
        client(routes, used, TIMEOUT)?.execute(&apples(1)).await?;
    }
    let refused = client(routes, old, Duration::from_millis(300))?
        .execute(&apples(1))
        .await;
    assert!(refused.is_err_and(|error| !error.was_applied()));
    let greeter = ExtensionClient::<Greet>::new(CLUSTER, ["/clients/1"], credentials(routes, new)?);
    assert!(matches!(
        greeter.call(&Greet("Bob".to_owned())).await,
        Err(Error::Refused { .. })
    ));
    Ok(())
}

async fn write(directory: &Path) -> Fallible {
    let secret = tempfile::NamedTempFile::new()?;
    std::fs::write(secret.path(), "the first secret of the clients")?;
    let writers = Secret::from_file(secret.path())?;
    let routes = Routes::default();
    let all = start(directory, &routes, &writers)?;
    let node = &all[1].0;
    until(async || node.status().leader == Some(NodeId(2))).await;
    assert!(node.add_learner(4, "no path").await.is_err());
    node.add_learner(4, "/members/4").await?;
    rotate(&routes, secret.path(), &writers).await?;
    for (node, _) in &all {
        assert_eq!(
            node.query(ReadLevel::Linearizable, Protobuf("apples".to_owned()))
                .await?
                .0,
            3
        );
        node.take_snapshot().await?;
    }
    assert_eq!(
        client(&routes, OPERATOR, TIMEOUT)?
            .execute(&apples(4))
            .await?
            .0,
        7
    );
    check_administration(node, &routes).await?;
    for (node, _) in all {
        node.shutdown().await;
    }
    Ok(())
}

async fn read(directory: &Path) -> Fallible {
    let routes = Routes::default();
    let all = start(
        directory,
        &routes,
        &Secret::new("the secret of the clients")?,
    )?;
    let client = client(&routes, OPERATOR, TIMEOUT)?;
    assert_eq!(client.query(&Protobuf("apples".to_owned())).await?.0, 7);
    assert_eq!(client.execute(&apples(1)).await?.0, 8);
    for (node, _) in &all {
        assert_eq!(node.read(|orders| orders.counts["apples"]).await?, 8);
        let members = node.members_with_labels(ReadLevel::Linearizable).await?;
        assert_eq!(members[3].address.as_deref(), Some("/members/4"));
    }
    for (node, _) in all {
        node.shutdown().await;
    }
    Ok(())
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", directory] => write(Path::new(directory)).await,
        ["read", directory] => read(Path::new(directory)).await,
        _ => write(tempfile::tempdir()?.path()).await,
    }
}
