//! Runs members as processes, and follows the procedures of the README. `tests/nemesis` runs them
//! under faults.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command as Program;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, StatusCode};
use quorate::admin::AdminClient;
use quorate::client::{Remote, Secret};
use quorate::config::ClientConfig;
use quorate::disk::OnDisk;
use quorate::engine::Engine;
use quorate::{Client, Status};
use quorate_tests::http;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually;
use replicated_sqlite::{Command, Sqlite, Statement, Value, cluster_name};
use serde_json::{Value as Json, json};
use tokio::net::TcpListener;

use crate::{create_database, transaction, value};

const PROGRAM: &str = env!("CARGO_BIN_EXE_replicated-sqlite");
const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of transfers. The consumer of the feed stops after 40 changes of a page.
const TRANSFERS: i64 = 50;

const INITIAL: &str = "
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER CHECK (balance >= 0));
    INSERT INTO accounts VALUES (0, 1000000), (1, 0), (2, 0), (3, 0), (4, 0);
    CREATE TABLE transfers (id INTEGER PRIMARY KEY, account, at DEFAULT (datetime('subsec')));
    CREATE TABLE alarms (at);
    CREATE TRIGGER notify AFTER INSERT ON transfers WHEN NEW.id % 5 = 0 BEGIN
        INSERT INTO quorate_outbox (body) VALUES (NEW.id);
    END;";

/// The idempotency key and the body of each accepted call of the webhook.
type Calls = Arc<Mutex<Vec<(String, String)>>>;

/// Members with the ports "peer", "client" and "feed".
struct SqliteCluster {
    members: ProcessCluster,
    name: String,
    engine: &'static str,
    webhook: String,
    calls: Calls,
}

/// Starts the receiver of the webhook, and returns its URL. The receiver fails its first call.
async fn receive_webhook(calls: Calls) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hook", listener.local_addr().unwrap());
    let has_failed = Arc::new(AtomicBool::new(false));
    let receive = async move |headers: HeaderMap, body: String| {
        if !has_failed.swap(true, Relaxed) {
            return StatusCode::INTERNAL_SERVER_ERROR;
        }
        calls.lock().unwrap().push((
            headers["idempotency-key"].to_str().unwrap().to_owned(),
            body,
        ));
        StatusCode::OK
    };
    tokio::spawn(
        axum::serve(
            listener,
            axum::Router::new().route("/hook", axum::routing::post(receive)),
        )
        .into_future(),
    );
    url
}

impl SqliteCluster {
    async fn start(engine: &'static str) -> Self {
        let members = ProcessCluster::default();
        members.write_file("secret", "a secret that all members share");
        create_database(&members.path("initial"), INITIAL);
        let calls = Calls::default();
        let webhook = receive_webhook(calls.clone()).await;
        let mut cluster = Self {
            members,
            name: cluster_name(),
            engine,
            webhook,
            calls,
        };
        (1..=3).for_each(|id| cluster.start_member(id));
        cluster
    }

    fn program(&self) -> Program {
        let members = self.members.addresses(1..=3, "client");
        let arguments = format!(
            "--secret-file secret --cluster {} --endpoint {members}",
            self.name
        );
        self.members.command_for(1, PROGRAM, &arguments)
    }

    fn start_member(&mut self, id: u64) {
        let peers = self.members.address_list(1..=3, "peer");
        let cluster = format!("--cluster {}", self.name);
        let shared = format!(
            "--data {{id}} --peer {peers} --feed {{host}}:{{feed}} --engine {} --webhook {}",
            self.engine, self.webhook
        );
        let serve = "serve --id {id} --client-listen {host}:{client} --secret-file secret --client-admin-secret-file secret";
        let arguments = match id {
            4 => format!("{serve} {cluster} {shared} --peer-listen {{host}}:{{peer}}"),
            _ => format!("{serve} {cluster} {shared} --initial initial"),
        };
        let mut program = self.members.command_for(id, PROGRAM, &arguments);
        self.members.launch(id, &mut program);
    }

    /// Runs the program as a client, and returns its output.
    async fn run(&self, arguments: &[&str]) -> String {
        let output = tokio::process::Command::from(self.program())
            .args(arguments)
            .output()
            .await
            .unwrap();
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs `quorate` against member 1, and returns its output.
    async fn quorate(&self, arguments: &str) -> String {
        let arguments = format!("--secret-file secret --endpoint {{host}}:{{client}} {arguments}");
        let quorate =
            self.members
                .command_for(1, quorate_tests::programs::operator_tool(), &arguments);
        let output = tokio::process::Command::from(quorate)
            .output()
            .await
            .unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// Kills all members, and renames the directory of member 1 to `survivor`. The other
    /// directories are lost.
    fn lose_majority(&mut self, survivor: &str) {
        self.members.kill_all();
        let path = |name| self.members.path(name);
        fs::rename(path("1"), path(survivor)).unwrap();
        ["2", "3"]
            .map(path)
            .iter()
            .try_for_each(fs::remove_dir_all)
            .unwrap();
    }

    /// Starts a new cluster, after `quorate` has created each member with `command`, in which
    /// `{id}` stands for the member's ID.
    async fn start_anew(&mut self, name: &str, command: &str) {
        self.name = format!("{name}-{}", cluster_name());
        for id in 1..=3 {
            let command = command.replace("{id}", &id.to_string());
            let done = self
                .quorate(&format!(
                    "{command} --new-cluster {} --initial-members 1,2,3 --id {id}",
                    self.name
                ))
                .await;
            assert!(done.contains("Done:"), "{done}");
            self.start_member(id);
        }
    }

    fn secret(&self) -> Secret {
        Secret::from_file(self.members.path("secret")).unwrap()
    }

    fn client(&self, ids: impl IntoIterator<Item = u64>) -> Client<OnDisk<Sqlite>> {
        let members: Vec<_> = ids
            .into_iter()
            .map(|id| (id, self.members.address(id, "client")))
            .collect();
        let members = Remote::members_with_secret(self.name.clone(), members, self.secret());
        Client::with_config(members, ClientConfig::default().request_timeout(TIMEOUT))
    }

    async fn status(&self, cluster: String, id: u64) -> Option<Status> {
        let admin = AdminClient::remote(
            cluster,
            [self.members.address(id, "client")],
            Some(self.secret()),
        );
        admin.statuses().await.remove(0).1.ok()
    }

    /// Returns the status code and the body of a page of the feed.
    async fn page(&self, id: u64, from: &str) -> (u16, String) {
        let address = self.members.address(id, "feed");
        let response = eventually("the feed", async || {
            http::get(&address, &format!("/changes/{from}"))
        })
        .await;
        let (status, body) = http::status_and_body(&response);
        (status, body.to_owned())
    }

    /// Reads the feed from `from` up to the statement `last`, with each page from another member.
    /// Returns the account of each transfer.
    async fn transfers_in_feed(&self, mut from: String, last: &str) -> Vec<Value> {
        let mut accounts = Vec::new();
        let deadline = Instant::now() + TIMEOUT;
        for id in (1..=3).cycle().take_while(|_| Instant::now() < deadline) {
            let (code, body) = self.page(id, &from).await;
            assert_eq!(code, 200, "{body}");
            let page: Json = serde_json::from_str(&body).unwrap();
            page["cursor"].as_str().unwrap().clone_into(&mut from);
            for (number, change) in page["changes"].as_array().unwrap().iter().enumerate() {
                assert!(change["time_ms"].as_u64() > Some(0), "{change}");
                if number == 40 {
                    change["position"].as_str().unwrap().clone_into(&mut from);
                    break;
                } else if change["statements"] == json!([[last]]) {
                    return accounts;
                }
                accounts.extend(change["statements"][0][1].as_i64().map(Value::from));
            }
        }
        panic!("the feed lacks {last}");
    }
}

/// Returns a transaction that takes `amount` from account 0, and adds 1 to `account`.
fn transfer(account: i64, amount: i64) -> Command {
    Command::Transaction(vec![
        Statement::new("INSERT INTO transfers (account) VALUES (?)").bind(account),
        Statement::new("/* rolls the batch back */ UPDATE OR ROLLBACK accounts SET balance = balance - ? WHERE id = 0")
            .bind(amount),
        Statement::new("UPDATE accounts SET balance = balance + 1 WHERE id = ?").bind(account),
    ])
}

async fn members_serve_timer_webhook_and_feed<E: Engine>() {
    let mut cluster = SqliteCluster::start(E::NAME.0).await;
    let client = cluster.client(1..=3);
    let select = async |sql: &str| client.query(&vec![Statement::new(sql)]).await.unwrap();
    let timer = r#"["INSERT INTO quorate_timers VALUES (1, (unixepoch() + 2) * 1000, ?) RETURNING id",
                    "INSERT INTO alarms VALUES (datetime('subsec'))"]"#;
    client
        .execute(&transaction(&["SELECT 1"]))
        .await
        .unwrap()
        .unwrap();
    let Value::Text(feed_start) = value(select("SELECT next FROM quorate_feed").await) else {
        panic!()
    };
    let output: Json = serde_json::from_str(&cluster.run(&["execute", timer]).await).unwrap();
    assert_eq!(
        output,
        json!({ "columns": ["id"], "rows": [[1]], "changed": 1 })
    );

    for number in 0..TRANSFERS {
        client
            .execute(&transfer(number % 4 + 1, 1))
            .await
            .unwrap()
            .unwrap();
        if number % 10 == 0 {
            client
                .execute(&transfer(1, 2_000_000))
                .await
                .unwrap()
                .unwrap_err();
        }
    }
    // Only a snapshot can give the new member the initial rows.
    cluster.start_member(4);
    cluster
        .run(&["add", "4", &cluster.members.address(4, "peer")])
        .await;
    assert_eq!(cluster.page(4, &feed_start).await.0, 410);

    let members: Vec<_> = cluster
        .members
        .running()
        .into_iter()
        .map(|id| format!("{id} 1 {}", cluster.members.address(id, "client")))
        .collect();
    let listed =
        "SELECT group_concat(concat_ws(' ', id, is_voter, client_address)) FROM quorate_members";
    eventually("labels", async || {
        value(select(listed).await) == (*members.join(",")).into()
    })
    .await;
    let pending =
        "SELECT (SELECT count(*) FROM quorate_timers) + (SELECT count(*) FROM quorate_outbox)";
    eventually("timer and outbox", async || {
        value(select(pending).await) == 0.into()
    })
    .await;
    assert_eq!(value(select("SELECT count(*) FROM alarms").await), 1.into());
    assert_eq!(
        value(select("SELECT count(*) FROM transfers").await),
        TRANSFERS.into()
    );
    assert_eq!(
        value(select("SELECT balance FROM accounts WHERE id = 0").await),
        (1_000_000 - TRANSFERS).into()
    );
    assert_events_arrived_in_order(&cluster.calls);

    cluster.run(&["execute", "SELECT 'end'"]).await;
    let accounts = select("SELECT account FROM transfers ORDER BY id")
        .await
        .unwrap()
        .remove(0)
        .rows
        .concat();
    assert_eq!(
        cluster.transfers_in_feed(feed_start, "SELECT 'end'").await,
        accounts
    );
    assert_replicas_are_equal(&cluster).await;
    assert!(
        cluster.status("sqlite-3.0.0".to_owned(), 1).await.is_none(),
        "another version is refused"
    );
    cluster.members.terminate(1);
}

/// An event may arrive again, with the same key.
fn assert_events_arrived_in_order(calls: &Calls) {
    let mut by_key = BTreeMap::new();
    let mut bodies = Vec::new();
    for (key, body) in calls.lock().unwrap().iter() {
        match by_key.insert(key.clone(), body.clone()) {
            Some(earlier) => assert_eq!(earlier, *body),
            None => bodies.push(body.parse::<i64>().unwrap()),
        }
    }
    assert_eq!(bodies, (5..=TRANSFERS).step_by(5).collect::<Vec<_>>());
}

async fn assert_replicas_are_equal(cluster: &SqliteCluster) {
    // Each member publishes its client address after its start. That write must not fall between
    // the reads below.
    let unpublished = vec![Statement::new(
        "SELECT id FROM quorate_members WHERE client_address IS NULL",
    )];
    eventually("the client addresses", async || {
        cluster
            .client([1])
            .query(&unpublished)
            .await
            .unwrap()
            .unwrap()[0]
            .rows
            .is_empty()
    })
    .await;
    let tables = [
        "accounts",
        "transfers",
        "alarms",
        "quorate_members",
        "quorate_rejected",
        "sqlite_sequence",
    ];
    let query = tables
        .map(|table| Statement::new(format!("SELECT * FROM {table}")))
        .to_vec();
    let expected = cluster.client([1]).query(&query).await.unwrap().unwrap();
    for id in cluster.members.running() {
        assert_eq!(
            cluster.client([id]).query(&query).await.unwrap().unwrap(),
            expected,
            "member {id}"
        );
    }
}

async fn database_is_recovered_and_restored<E: Engine>() {
    let mut cluster = SqliteCluster::start(E::NAME.0).await;
    let add = async |cluster: &SqliteCluster, amount: i64| {
        let sql = format!(
            "UPDATE accounts SET balance = balance + {amount} WHERE id = 1 RETURNING balance"
        );
        value(
            cluster
                .client([1])
                .execute(&transaction(&[&sql]))
                .await
                .unwrap(),
        )
    };
    assert_eq!(add(&cluster, 1).await, 1.into());
    assert!(
        cluster
            .quorate("backup backup")
            .await
            .contains("backup of cluster")
    );
    assert!(
        cluster
            .quorate("snapshot")
            .await
            .contains("covers everything")
    );
    assert_eq!(add(&cluster, 10).await, 11.into());
    cluster.lose_majority("survivor");

    let shown = cluster.quorate("recover survivor").await;
    let accepted = format!(
        "--accept-loss-of {}",
        shown.split_whitespace().next_back().unwrap()
    );
    let refused = cluster
        .quorate(&format!(
            "recover survivor/log {accepted} --new-cluster new --into 1"
        ))
        .await;
    assert!(
        refused.contains("holds only the log of a state on disk"),
        "{refused}"
    );
    cluster
        .start_anew(
            "second",
            &format!("recover survivor {accepted} --into {{id}}"),
        )
        .await;
    assert_eq!(add(&cluster, 100).await, 111.into());
    cluster.members.kill_all();
    (1..=3).for_each(|id| cluster.start_member(id));
    assert_eq!(add(&cluster, 100).await, 211.into());
    assert_replicas_are_equal(&cluster).await;

    cluster.lose_majority("unused");
    cluster
        .start_anew("third", "restore backup --into {id}/log")
        .await;
    assert_eq!(add(&cluster, 1000).await, 1001.into());
    assert_replicas_are_equal(&cluster).await;
}

#[tokio::test]
async fn dropped_table_is_restored_from_archive() {
    let mut cluster = SqliteCluster::start("raft").await;
    cluster.run(&["execute", "SELECT 1"]).await;
    let arguments = "--secret-file secret --endpoint {host}:{client} archive archive";
    let quorate = quorate_tests::programs::operator_tool();
    let mut archiver = cluster.members.command_for(1, quorate, arguments);
    cluster.members.launch(9, &mut archiver);
    let offline = |arguments: &str| {
        quorate_tests::process::output_of(&mut cluster.members.command_for(1, PROGRAM, arguments))
    };
    eventually("the first base", async || offline("replay archive")).await;
    let update = "UPDATE accounts SET balance = 5 WHERE id = 1";
    cluster.run(&["execute", update]).await;
    cluster.run(&["execute", "DROP TABLE accounts"]).await;
    let mistake = eventually("the mistake", async || {
        let listed = offline("replay archive").unwrap();
        let line = listed.lines().find(|line| line.contains("DROP TABLE"))?;
        line.split(' ').next().map(str::to_owned)
    })
    .await;
    offline("rehearse archive --record old").unwrap();
    let report = offline("rehearse archive --compare old").unwrap();
    assert!(report.contains("The rehearsal passed"), "{report}");

    cluster.lose_majority("unused");
    let restore = format!("restore archive --until {mistake} --into {{id}}/log");
    cluster.start_anew("second", &restore).await;
    let balance = "SELECT balance FROM accounts WHERE id = 1";
    assert!(cluster.run(&["query", balance]).await.contains("[[5]]"));
}

quorate_tests::each!(raft, quorate::Raft, async members_serve_timer_webhook_and_feed, database_is_recovered_and_restored);
quorate_tests::each!(multi_paxos, quorate::MultiPaxos, async members_serve_timer_webhook_and_feed, database_is_recovered_and_restored);
quorate_tests::each!(paxos, quorate::Paxos, async members_serve_timer_webhook_and_feed, database_is_recovered_and_restored);
