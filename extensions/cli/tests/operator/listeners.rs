//! Tests that listeners refuse to be open to other machines, and log when a request panics.

use quorate::backup::RestoreListener;
use quorate::client::{
    ClientAccess, ClientReply, ClientRequest, Endpoint, Permission, Remote, Secret,
};
use quorate::config::ClientListenerConfig;
use quorate::machine::Payload;
use quorate::{
    ApplyContext, Error, Node, Queryable, Raft, ReadLevel, StateMachine, snapshot_with_serde,
};
use quorate_tests::sum::Sum;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tracing::subscriber::{DefaultGuard, set_default};

use crate::{SECRET, TIMEOUT};

/// Captures the log of this thread, which runs all tasks of a test.
struct Log {
    file: NamedTempFile,
    _logging: DefaultGuard,
}

impl Log {
    fn capture() -> Self {
        let file = NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(file.reopen().unwrap())
            .finish();
        // With a single subscriber, another test's thread could disable a call site for all
        // threads.
        std::mem::forget(tracing::Dispatch::new(
            tracing::subscriber::NoSubscriber::new(),
        ));
        Self {
            file,
            _logging: set_default(subscriber),
        }
    }

    fn count(&self, level: &str, words: &str) -> usize {
        let lines = std::fs::read_to_string(&self.file).unwrap();
        lines
            .lines()
            .filter(|line| line.contains(level) && line.contains(words))
            .count()
    }
}

fn single_node<S: StateMachine + Default>() -> Node<S> {
    quorate_tests::lone_node("local", S::default())
        .engine::<Raft>()
        .start()
        .unwrap()
}

#[tokio::test]
async fn public_listener_without_authentication_opens_only_if_insecure() {
    let log = Log::capture();
    let node = single_node::<Sum>();
    let closed =
        || ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
    let open = || ClientAccess::default().anonymous(Permission::Administer);
    // Whether a client listener is refused, and whether a restore listener is refused. A restore
    // listener serves only administrators.
    for (address, access, are_refused) in [
        ("0.0.0.0:0", ClientAccess::default(), [true, false]),
        ("0.0.0.0:0", open(), [true, true]),
        (
            "0.0.0.0:0",
            closed().anonymous(Permission::Read),
            [true, false],
        ),
        ("0.0.0.0:0", closed(), [false, false]),
        ("127.0.0.1:0", open(), [false, false]),
    ] {
        for insecure in [false, true] {
            let access = access.clone().insecure(insecure);
            let before = log.count("WARN", "--insecure opens the client port at 0.0.0.0:");
            let socket = TcpListener::bind(address).await.unwrap();
            let clients =
                ClientListenerConfig::default().serve(socket, node.clone(), access.clone());
            let operators = RestoreListener::open(address, "counters", access.clone()).await;
            let expected = are_refused.map(|is_refused| is_refused && !insecure);
            assert_eq!(
                [clients.is_err(), operators.is_err()],
                expected,
                "{address}, {access:?}"
            );
            let opened = are_refused
                .iter()
                .filter(|is_refused| **is_refused && insecure);
            let warnings = log.count("WARN", "--insecure opens the client port at 0.0.0.0:");
            assert_eq!(warnings - before, opened.count(), "{address}, {access:?}");
        }
    }
}

/// A state machine that panics at the place that the query names.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Buggy;

#[derive(Serialize)]
struct Query(String);

#[derive(Deserialize)]
struct Answer(String);

impl<'de> Deserialize<'de> for Query {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)
            .inspect(|place| assert!(place != "decoder", "a bug in the decoder"))
            .map(Self)
    }
}

impl Serialize for Answer {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        assert!(self.0 != "encoder", "a bug in the encoder");
        self.0.serialize(to)
    }
}

impl StateMachine for Buggy {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: ApplyContext, (): ()) {}

    snapshot_with_serde!();
}

impl Queryable for Buggy {
    type Query = Query;
    type Answer = Answer;

    fn query(&self, Query(place): Query) -> Answer {
        assert!(place != "query", "a bug in the query");
        Answer(place)
    }
}

#[tokio::test]
async fn panicking_request_is_rejected_and_logged_and_listener_continues() {
    let log = Log::capture();
    let node = single_node::<Buggy>();
    let listener = ClientListenerConfig::default()
        .open("127.0.0.1:0", node)
        .await
        .unwrap();
    let remote = Remote::new("local", listener.local_addr().to_string());
    let ask = async |place: &str| loop {
        let query = Payload::into_bytes(place.to_owned()).unwrap();
        match remote
            .ask(ClientRequest::Query {
                level: ReadLevel::Linearizable,
                query,
            })
            .await
        {
            Err(error) if matches!(error, Error::NoLeader { .. }) || error.is_unreachable() => {}
            response => break response,
        }
    };
    for place in ["decoder", "query", "encoder"] {
        let response = timeout(TIMEOUT, ask(place)).await.unwrap();
        assert_eq!(
            response,
            Err(Error::Refused {
                reason: "the read panicked".to_owned()
            }),
            "{place}"
        );
        assert_eq!(
            log.count("ERROR", &format!("node 1 panicked: a bug in the {place}")),
            1,
            "{place}"
        );
        assert!(matches!(ask("nowhere").await, Ok(ClientReply::Query(_))));
    }
}

#[tokio::test]
async fn wait_on_port_of_node_without_quorum_times_out_with_cause() {
    let nodes = crate::cluster().await;
    for (node, _) in &nodes[1..] {
        node.shutdown().await;
    }
    let endpoint = crate::endpoints(&nodes[..1]);
    let cause = "timed out: the cluster does not serve: ";
    assert_eq!(
        crate::run_until(&endpoint, "wait --timeout 1", cause)
            .await
            .0,
        1
    );
}
