//! Tests of `quorate partitions`, and of the health and the status page of hosts with partitions.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use quorate::client::{ClientAccess, Permission, Secret};
use quorate::host::SharedFileLog;
use quorate::local::LocalNetwork;
use quorate::{
    ApplyContext, ClientListener, Host, Queryable, Raft, StateMachine, snapshot_with_serde,
};
use quorate_partitions::{Key, KeyRange, Partition, Partitions, PartitionsConfig, PlannerConfig};
use quorate_status_page::StatusPageConfig;
use quorate_tests::ClusterSetup;
use quorate_tests::browser::Browser;
use quorate_transactions::{Error, Table, Tablet};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use crate::json::{json_error, json_output};
use crate::{QUORATE, SECRET, cluster, endpoints, quorate, run_until};

const ACCOUNTS: u32 = 40;

/// Hosts in this process. Anonymous clients may write, and operators have a secret.
pub(crate) struct Hosts<S: Partition> {
    network: LocalNetwork,
    pub(crate) partitions: Vec<Partitions<S>>,
    listeners: Vec<ClientListener>,
}

impl<S: Partition + Default> Hosts<S> {
    /// Starts `initial` hosts with these boundaries, and `joining` hosts that wait to be added.
    pub(crate) async fn start(initial: u64, joining: u64, cuts: &[&str]) -> Self {
        let setup = ClusterSetup::<Raft>::new("bank", 1..=initial).for_hosts();
        let mut partitions = Vec::new();
        let mut listeners = Vec::new();
        for id in 1..=initial + joining {
            let host = setup.start_host(id);
            let planner = PlannerConfig::default()
                .balance_leaders(false)
                .interval(Duration::from_secs(1));
            let builder =
                Partitions::open(&host).config(PartitionsConfig::default().planner(planner));
            let builder = if id > initial {
                builder.join()
            } else {
                builder.hosts(1..=initial).by_range(cuts.iter().copied())
            };
            let started = builder.start().unwrap();
            let access = ClientAccess::default()
                .secret(Permission::Administer, Secret::new(SECRET).unwrap());
            listeners.push(
                started
                    .listen("127.0.0.1:0", access.anonymous(Permission::Write))
                    .await
                    .unwrap(),
            );
            partitions.push(started);
        }
        partitions[0].ready().await.unwrap();
        Self {
            network: setup.network,
            partitions,
            listeners,
        }
    }

    pub(crate) fn endpoint(&self) -> String {
        self.listeners[0].local_addr().to_string()
    }
}

impl Hosts<Tablet> {
    fn table(&self) -> Table {
        let serve = |(partitions, listener): (&Partitions<Tablet>, _)| {
            let table = Table::new(partitions.clone()).unwrap();
            table.serve(listener).unwrap();
            table
        };
        self.partitions
            .iter()
            .zip(&self.listeners)
            .map(serve)
            .collect::<Vec<_>>()
            .remove(0)
    }
}

fn account(number: u32) -> String {
    format!("account/{:02}", number % ACCOUNTS)
}

async fn balances(table: &Table) -> Vec<i64> {
    let view = table.read((0..ACCOUNTS).map(account)).await.unwrap();
    (0..ACCOUNTS)
        .map(|number| view.get(account(number)).unwrap().unwrap())
        .collect()
}

async fn transfer(table: &Table, from: u32, to: u32) -> Result<(), Error> {
    table
        .transact(async |t| {
            for (key, change) in [(account(from), -1), (account(to), 1)] {
                let balance: i64 = t.get(&key).await?.unwrap_or(100);
                t.put(key, balance + change)?;
            }
            Ok(())
        })
        .await
}

fn column(table: &Value, field: &str) -> Value {
    table["partitions"]
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row[field].clone())
        .collect()
}

#[tokio::test]
async fn subcommands_split_move_and_replace_a_host() {
    let hosts = Hosts::<Tablet>::start(3, 1, &[]).await;
    let _table = hosts.table();
    let endpoint = hosts.endpoint();
    let done = async |arguments: &str, wanted: &str| {
        assert_eq!(
            run_until(&endpoint, &format!("partitions {arguments}"), wanted)
                .await
                .0,
            0,
            "{arguments}"
        );
    };
    done(r"split g\x1b", r#"A partition starts at "g\x1b"."#).await;
    done("split --hex 70ff", r#"A partition starts at "p\xff"."#).await;
    done("add-host 4 127.0.0.1:7004", "Host 4 belongs to the cluster").await;
    done("move 1000000 2 4", "has moved from host 2 to host 4").await;
    done("transfer 1000000 4", "Host 4 leads group 1000000.").await;
    run_until(
        &endpoint,
        "compare --group 1000000",
        "nodes 1, 3, 4 are equal",
    )
    .await;
    let table = json_output(&endpoint, "partitions --sort key").await;
    assert_eq!(column(&table, "start_hex"), json!(["", "671b", "70ff"]));
    assert_eq!(
        column(
            &json_output(&endpoint, "partitions --host 4").await,
            "group"
        ),
        json!([1_000_000])
    );
    assert_eq!(
        column(&json_output(&endpoint, "partitions --key h").await, "keys"),
        json!([r#""g\x1b".."p\xff""#])
    );
    assert_eq!(
        json_error(&endpoint, "partitions remove-host 2", "drain").await,
        (1, false)
    );
    done("copies 4", "The replication factor is 4.").await;
    for (count, reason) in [(0, "choose 1 to 4"), (5, "choose 1 to 4"), (3, "add --yes")] {
        let arguments = format!("partitions copies {count}");
        assert_eq!(json_error(&endpoint, &arguments, reason).await, (1, false));
    }
    let shown = json_output(&endpoint, "partitions copies").await;
    assert_eq!(shown, json!({ "copies": 4 }));
    done("copies 3 --yes", "The replication factor is 3.").await;
    done("drain 2", "Host 2 is draining").await;
    done("plan", "Nothing has moved").await;
    done("plan --run", "All moves are complete").await;
    done("wait", "No split or move is in progress").await;
    done("remove-host 2", "Host 2 no longer belongs").await;
    done(
        "--check",
        "3 partitions on 3 hosts, as host 1 sees them. No problems.",
    )
    .await;
    done("locks", "No locks were found").await;
}

#[tokio::test]
async fn client_without_admin_role_can_only_view() {
    let hosts = Hosts::<Tablet>::start(1, 0, &[]).await;
    let _table = hosts.table();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("bank").display().to_string();
    assert_eq!(
        quorate(&hosts.endpoint(), &format!("partitions backup {file}"))
            .await
            .0,
        0
    );
    let anonymous = async |arguments: &str| {
        let mut command = Command::new(QUORATE);
        command
            .env_clear()
            .args(["-e", &hosts.endpoint(), "partitions"])
            .args(arguments.split(' '));
        let output = command.output().await.unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    for view in ["--all", "plan", "wait"] {
        assert_eq!(anonymous(view).await, (0, String::new()), "{view}");
    }
    let files = [
        format!("backup {file} --overwrite"),
        format!("restore {file}"),
        format!("restore {file} --abort"),
    ];
    let changes = [
        "split k",
        "move map 1 2",
        "transfer map 1",
        "add-host 2 127.0.0.1:7002",
        "drain 1",
        "copies 1",
        "remove-host 1",
        "locks",
    ];
    let recoveries = [
        "locks --resolve --yes",
        "recover --yes",
        "replace-host 1 2 127.0.0.1:7002",
    ];
    for change in changes
        .into_iter()
        .chain(recoveries)
        .chain(files.iter().map(String::as_str))
    {
        let (code, error) = anonymous(change).await;
        assert!(
            code == 1 && error.contains("administer"),
            "{change}: {error}"
        );
    }
}

#[tokio::test]
async fn invalid_input_names_its_remedy() {
    let nodes = cluster().await;
    let endpoints = endpoints(&nodes);
    for (arguments, code, reason) in [
        ("partitions split --hex 7", 1, "two hexadecimal digits"),
        ("partitions move first 1 2", 2, "a group is a number"),
        ("partitions", 1, "serves no partitions"),
        ("partitions --group 7", 1, "leave out --group"),
        ("partitions --all drain 1", 1, "only without a subcommand"),
    ] {
        assert_eq!(
            json_error(&endpoints, arguments, reason).await,
            (code, false)
        );
    }
}

#[tokio::test]
async fn backup_under_load_and_split_restores_equal_sum_on_other_size() {
    let source = Hosts::<Tablet>::start(3, 0, &["account/20"]).await;
    let target = Hosts::<Tablet>::start(2, 0, &[]).await;
    let table = source.table();
    let restored = target.table();
    let directory = tempfile::tempdir().unwrap();
    for number in 0..ACCOUNTS / 2 {
        transfer(&table, number, number + ACCOUNTS / 2)
            .await
            .unwrap();
    }
    let file = directory.path().join("bank");
    let is_done = AtomicBool::new(false);
    let backup = format!("partitions backup {}", file.display());
    let restore = format!("partitions restore {}", file.display());
    let load = join_all((0..4).map(async |mut number| {
        while !is_done.load(Ordering::Relaxed) {
            let _ = transfer(&table, number, number * 7 + 21).await;
            number += 4;
        }
    }));
    let back_up = async {
        let endpoint = source.endpoint();
        let (summary, _) = tokio::join!(
            json_output(&endpoint, &backup),
            quorate(&endpoint, "partitions split account/10")
        );
        is_done.store(true, Ordering::Relaxed);
        summary
    };
    let (summary, _) = tokio::join!(back_up, load);
    assert_eq!(
        (
            &summary["keys"],
            &json_output("", &format!("{backup} --check")).await
        ),
        (&json!(ACCOUNTS), &summary)
    );

    let bytes = std::fs::read(&file).unwrap();
    std::fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
    assert_eq!(
        json_error(&target.endpoint(), &restore, "is cut off").await,
        (1, false)
    );
    std::fs::write(&file, &bytes).unwrap();
    assert_eq!(
        json_error(&source.endpoint(), &restore, "empty").await,
        (1, false)
    );
    for was_loaded in [true, false] {
        let mut expected = summary.clone();
        expected["was_loaded"] = was_loaded.into();
        assert_eq!(json_output(&target.endpoint(), &restore).await, expected);
    }
    assert_eq!(
        balances(&restored).await.iter().sum::<i64>(),
        100 * i64::from(ACCOUNTS)
    );
    assert_eq!(
        json_error(
            &target.endpoint(),
            &format!("{restore} --abort"),
            "finished"
        )
        .await,
        (1, false)
    );
}

/// A set of keys.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Keys(BTreeSet<Key>);

impl StateMachine for Keys {
    type Command = Key;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, key: Key) {
        self.0.insert(key);
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Keys {
    type Query = ();
    type Answer = Vec<Key>;

    fn query(&self, (): ()) -> Vec<Key> {
        self.0.iter().cloned().collect()
    }
}

impl Partition for Keys {
    fn keys(key: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn query_keys((): &()) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        None::<Key>
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(at))
    }
}

#[tokio::test]
async fn backup_of_plain_partitions_restores_only_onto_plain_partitions() {
    let source = Hosts::<Keys>::start(3, 0, &["g", "p"]).await;
    let target = Hosts::<Keys>::start(1, 0, &["p"]).await;
    for key in ["a", "h", "i"] {
        source.partitions[0].propose(key.into()).await.unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("keys").display().to_string();
    assert_eq!(
        json_output(&source.endpoint(), &format!("partitions backup {file}")).await["partitions"],
        3
    );
    let restore = format!("partitions restore {file}");
    let table_hosts = Hosts::<Tablet>::start(1, 0, &[]).await;
    let _table = table_hosts.table();
    assert_eq!(
        json_error(
            &table_hosts.endpoint(),
            &restore,
            "the cluster holds a table"
        )
        .await,
        (1, false)
    );
    json_output(&target.endpoint(), &restore).await;
    let keys = async |hosts: &Hosts<Keys>| {
        hosts.partitions[0]
            .scan(KeyRange::all(), |_| ())
            .await
            .unwrap()
    };
    assert_eq!(keys(&target).await, keys(&source).await);
}

async fn get(address: std::net::SocketAddr, path: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let mut response = String::new();
    stream
        .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
        .await
        .unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// The map is on hosts 1 to 3, and the second range on hosts 1, 4 and 5.
#[tokio::test]
async fn lost_hosts_are_problems_of_status_wait_and_metrics() {
    let hosts = Hosts::<Tablet>::start(5, 0, &["m"]).await;
    let _table = hosts.table();
    let endpoint = hosts.endpoint();
    run_until(&endpoint, "wait --timeout 1", "No problems.").await;
    hosts.network.isolate(5);
    let under_replicated =
        "1 partition (group 1000001) is under-replicated, because of the replicas on host 5.";
    assert_eq!(
        run_until(&endpoint, "status --check", under_replicated)
            .await
            .0,
        3
    );
    assert_eq!(
        run_until(&endpoint, "partitions --check --problems", "1,4,5(unknown)")
            .await
            .0,
        3
    );
    assert_eq!(
        run_until(
            &endpoint,
            "wait 4 --timeout 1",
            "without host 4, group 1000001"
        )
        .await
        .0,
        1
    );
    assert_eq!(
        run_until(&endpoint, "wait 2 --timeout 5", "Node 2 can be stopped.")
            .await
            .0,
        0
    );

    hosts.network.isolate(4);
    let (code, status) = run_until(
        &endpoint,
        "status --check",
        "is without a quorum, because of the replicas on hosts 4, 5",
    )
    .await;
    assert_eq!(code, 3, "{status}");
    let table = json_output(&endpoint, "partitions").await;
    assert_eq!(column(&table, "health")[0], "no_quorum");
    let page = StatusPageConfig::default()
        .open_for_partitions("127.0.0.1:0", &hosts.partitions[1])
        .await
        .unwrap();
    let metrics = get(page.local_addr(), "/metrics").await;
    for sample in [
        r#"health="no_quorum"} 1"#,
        r#"kind="partition_unavailable",severity="error"} 1"#,
    ] {
        assert!(metrics.contains(sample), "{metrics}");
    }
    hosts.network.heal();
    run_until(&endpoint, "wait --timeout 1", "No problems.").await;
}

/// Returns the commands that the JSON of a status suggests.
fn remedies(status: &Value) -> Vec<String> {
    let problems = status["problems"].as_array().unwrap().iter();
    let remedies = problems.flat_map(|problem| problem["remedies"].as_array().unwrap());
    remedies
        .map(|remedy| remedy["command"].as_str().unwrap().to_owned())
        .collect()
}

/// The map and the only partition are on hosts 1 to 3, so the loss of host 4 is no problem of a
/// partition.
#[tokio::test]
async fn status_remedies_on_hosts_of_partitions_work() {
    let mut hosts = Hosts::<Keys>::start(4, 1, &[]).await;
    let endpoint = hosts.endpoint();
    let joining = hosts.listeners[4].local_addr().to_string();
    run_until(
        &joining,
        "status",
        "quorate partitions add-host 5 HOST:PORT",
    )
    .await;
    run_until(&endpoint, "wait --timeout 1", "No problems.").await;
    // The program would find an isolated host by its client port.
    hosts.listeners.truncate(1);
    hosts.network.isolate(4);
    let (_, status) = run_until(&endpoint, "status --json", "replace-host 4").await;
    let commands = remedies(&serde_json::from_str::<Value>(&status).unwrap()[0]["status"]);
    assert!(
        commands
            .iter()
            .all(|command| command.starts_with("quorate partitions ")),
        "{commands:?}"
    );
    for command in commands
        .iter()
        .find(|command| command.contains("drain"))
        .unwrap()
        .split(" && ")
    {
        let (code, output) = quorate(&endpoint, command.strip_prefix("quorate ").unwrap()).await;
        assert_eq!(code, 0, "{command}: {output}");
    }
    run_until(&endpoint, "wait --timeout 1", "No problems.").await;

    [2, 3]
        .into_iter()
        .for_each(|host| hosts.network.isolate(host));
    let recover = "quorate partitions recover --lost 2,3";
    let (code, status) = run_until(&endpoint, "status", recover).await;
    assert!(
        code == 1 && !status.contains("`quorate recover`"),
        "{status}"
    );
    let page = StatusPageConfig::default()
        .open_for_partitions("127.0.0.1:0", &hosts.partitions[0])
        .await
        .unwrap();
    let json = get(page.local_addr(), "/status.json").await;
    assert!(json.contains(recover), "{json}");

    run_until(
        &endpoint,
        "partitions recover --lost 2,3 --yes",
        "The recovery is complete",
    )
    .await;
    let (_, status) = quorate(&endpoint, "status").await;
    assert!(!status.contains("without a quorum"), "{status}");
    assert!(status.contains("\nEngine raft\n"), "{status}");
}

#[tokio::test]
async fn plan_with_many_moves_prints_the_first_moves() {
    let cuts: Vec<String> = (0..54).map(|number| format!("user/{number:02}")).collect();
    let hosts =
        Hosts::<Keys>::start(1, 1, &cuts.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let endpoint = hosts.endpoint();
    run_until(
        &endpoint,
        "partitions add-host 2 127.0.0.1:7002",
        "Host 2 belongs",
    )
    .await;
    run_until(&endpoint, "partitions drain 1", "Host 1 is draining").await;
    let (_, plan) = run_until(&endpoint, "partitions plan", "and 6 more moves").await;
    assert_eq!(
        plan.matches("moves from host 1 to host 2").count(),
        50,
        "{plan}"
    );
    assert_eq!(
        json_output(&endpoint, "partitions plan").await["moves"]
            .as_array()
            .unwrap()
            .len(),
        56
    );
}

#[tokio::test]
async fn offline_recovery_of_a_host_names_recovery_of_partitions() {
    let directory = tempfile::tempdir().unwrap();
    let host = Host::builder("bank", 1).storage(SharedFileLog::open(directory.path()).unwrap());
    let host = host
        .transport(LocalNetwork::new().transport(1))
        .engine::<Raft>()
        .start()
        .unwrap();
    let partitions = Partitions::<Keys>::open(&host)
        .hosts([1])
        .by_hash(1)
        .start()
        .unwrap();
    partitions.ready().await.unwrap();
    partitions.shutdown().await;
    host.shutdown().await;
    let recover = format!("recover {}", directory.path().display());
    assert_eq!(
        json_error("", &recover, "`quorate partitions recover --lost HOSTS`").await,
        (1, false)
    );
    let recover = format!("--group 1 {recover} --until 2");
    assert_eq!(
        json_error("", &recover, "their logs have no common position").await,
        (1, false)
    );
}

#[tokio::test]
#[ignore = "waits until locks count as stuck"]
async fn stuck_locks_are_reported_resolved_and_their_partition_recovered() {
    let hosts = Hosts::<Tablet>::start(5, 0, &["m"]).await;
    let table = hosts.table();
    let endpoint = hosts.endpoint();
    run_until(&endpoint, "partitions transfer 1000001 4", "Host 4 leads").await;
    let name = table.name("z");
    let write = async |t: &mut quorate_transactions::Transaction| {
        [4, 5]
            .into_iter()
            .for_each(|host| hosts.network.isolate(host));
        t.put("z", 1_u8).and_then(|()| t.put("a", 1_u8))
    };
    assert!(table.transact_as(&name, write).await.is_err());
    assert_eq!(
        run_until(&endpoint, "status --check", "blocked by stuck locks")
            .await
            .0,
        3
    );
    let locks = json_output(&endpoint, "partitions locks").await;
    assert_eq!(
        (&locks["locks"][0]["key"], &locks["locks"][0]["primary"]),
        (&json!("a"), &json!("z"))
    );
    for change in ["locks --resolve", "recover --lost 4,5"] {
        assert_eq!(
            run_until(
                &endpoint,
                &format!("partitions {change}"),
                "Nothing was changed; add --yes"
            )
            .await
            .0,
            1
        );
    }
    assert_eq!(
        run_until(
            &endpoint,
            "partitions locks --resolve --yes",
            "Resolved locks: 1 of 1."
        )
        .await
        .0,
        0
    );
    assert_eq!(
        table.read(["a"]).await.unwrap().get::<u8>("a").unwrap(),
        None
    );
    assert_eq!(
        run_until(
            &endpoint,
            "partitions recover --lost 4,5 --yes",
            "The recovery is complete"
        )
        .await
        .0,
        0
    );
    table.transact(async |t| t.put("z", 2_u8)).await.unwrap();
}

#[test]
fn page_shows_keys_as_text_and_filters_partitions() {
    let Some(mut browser) = Browser::start("page_shows_keys_as_text_and_filters_partitions") else {
        return;
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let cuts: Vec<String> = (0..55)
        .map(|number| format!("user/{number:02}"))
        .chain(["<b>bold</b>".to_owned()])
        .collect();
    let hosts = runtime.block_on(Hosts::<Keys>::start(
        1,
        0,
        &cuts.iter().map(String::as_str).collect::<Vec<_>>(),
    ));
    let page = runtime
        .block_on(
            StatusPageConfig::default().open_for_partitions("127.0.0.1:0", &hosts.partitions[0]),
        )
        .unwrap();
    let rows = |count| format!("document.querySelectorAll('#partitions tr').length === {count}");
    browser.resize(320, "dark");
    browser.open(&format!("http://{}/", page.local_addr()));
    browser.wait_for(&rows(50));
    assert_eq!(
        browser.value("document.documentElement.scrollWidth <= innerWidth"),
        true
    );
    browser.value("document.getElementById('more').click()");
    browser.wait_for(&rows(57));
    browser.value("const filter = document.getElementById('filter'); filter.value = '<b>'; filter.dispatchEvent(new Event('input'))");
    browser.wait_for(&rows(2));
    assert_eq!(browser.value("document.querySelectorAll('b').length"), 0);
}

#[tokio::test]
async fn archive_of_partitions_is_refused_with_reason() {
    let hosts = Hosts::<Tablet>::start(1, 0, &[]).await;
    let directory = tempfile::tempdir().unwrap();
    let archive = format!("archive {}", directory.path().display());
    let refused = json_error(&hosts.endpoint(), &archive, "no common position").await;
    assert_eq!(refused, (1, false));
}
