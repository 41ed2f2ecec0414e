//! The carts from one group to five hosts, in separate processes and under load.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::process::{self, Command, ExitCode};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use std::{env, fs, thread};

use carts::{Carts, Flags, deliver, ordered_items};
use quorate_redb::Redb;
use quorate_service::Service;
use quorate_tests::http::{get, send, status_and_body};
use quorate_tests::process::output_of;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually_blocking;
use serde_json::{Value, json};

/// The variable with the command line of the program of version 1.
const WORDS: &str = "CARTS_TEST_WORDS";
const SECRET: &str = "the-secret-of-the-carts-and-their-clients";
const HOSTS: [u64; 5] = [1, 2, 3, 4, 5];
const USERS: [&str; 2] = ["ann", "zoe"];

/// The `main` of the program of version 1.
#[test]
fn child_process_runs_next_version() {
    let Ok(words) = env::var(WORDS) else { return };
    let code = Service::partitioned_on_disk("partitioned-carts", Redb::<Carts<1>>::open)
        .flags::<Flags>()
        .outbox(deliver)
        .run_with(["next"].into_iter().chain(words.split_whitespace()));
    process::exit((code != ExitCode::SUCCESS).into());
}

#[derive(Clone, Copy)]
enum Program {
    Group,
    Hosts,
    NextHosts,
}

struct Site {
    members: ProcessCluster,
    engine: String,
}

impl Site {
    fn command(&self, program: Program, line: &str) -> Command {
        let mut command = Command::new(match program {
            Program::Group => env!("CARGO_BIN_EXE_carts").into(),
            Program::Hosts => env!("CARGO_BIN_EXE_partitioned-carts").into(),
            Program::NextHosts => env::current_exe().unwrap(),
        });
        match program {
            Program::NextHosts => command
                .args(["--exact", "child_process_runs_next_version", "--nocapture"])
                .env(WORDS, line),
            _ => command.args(line.split_whitespace()),
        };
        command.current_dir(self.members.directory());
        command
    }

    /// Starts a member of the cluster whose directories begin with `data`.
    fn start(&mut self, program: Program, id: u64, data: &str) {
        let (peers, orders) = match program {
            // The orders of the group stay in its outbox.
            Program::Group => (&HOSTS[..1], "missing/orders"),
            _ => (&HOSTS[..], "orders"),
        };
        let peers = self.members.address_list(peers.iter().copied(), "peer");
        let ports = "--client-listen {host}:{client} --gateway-listen {host}:{gateway} --http {host}:{page}";
        let line = format!(
            "serve --id {id} --data {data}-{id} --peer {peers} --engine {} --orders {orders} \
             --client-admin-secret-file secret {}",
            self.engine,
            self.members.expand(id, ports)
        );
        let mut command = self.command(program, &line);
        self.members.launch(id, &mut command);
    }

    fn wait_until_ready(&self, id: u64) {
        let page = self.members.address(id, "page");
        eventually_blocking("readiness", || {
            assert_eq!(self.members.process(id).exit_status(), None);
            get(&page, "/ready").is_ok_and(|it| it.contains(" 200 "))
        });
    }

    /// Starts five new hosts, and restores the file `backup`.
    fn restore(&mut self, data: &str, backup: &str) {
        self.members.kill_all();
        for id in HOSTS {
            self.start(Program::Hosts, id, data);
        }
        for id in HOSTS {
            self.wait_until_ready(id);
        }
        self.run(Program::Hosts, &format!("partitions restore {backup}"));
    }

    fn restart_each(&mut self, program: Program) {
        for id in HOSTS {
            self.members.terminate(id);
            self.start(program, id, "hosts");
            self.wait_until_ready(id);
        }
    }

    fn wait_for_empty_carts(&self, program: Program) {
        for user in USERS {
            eventually_blocking("an order", || {
                self.run(program, &format!("query {user}"))
                    .contains(r#""items":[]"#)
            });
        }
    }

    #[track_caller]
    fn run(&self, program: Program, line: &str) -> String {
        let endpoints = self.members.addresses(self.members.running(), "client");
        let line = format!("{line} --endpoint {endpoints} --secret-file secret");
        output_of(&mut self.command(program, &line)).unwrap()
    }
}

/// The clients of all users. Each user adds the items 1, 2, 3 and so on.
struct Load {
    gateways: [String; 5],
    /// The number of items that each user has added.
    added: AtomicU64,
}

impl Load {
    /// Repeats a command with its key at all gateways in turn, and returns its result.
    fn add(&self, user: &str, number: u64) -> Value {
        let headers =
            format!("Authorization: Bearer {SECRET}\r\nIdempotency-Key: {user}-{number}\r\n");
        let command = json!({ "user": user, "item": number.to_string() }).to_string();
        let mut gateways = self.gateways.iter().cycle().skip(number as usize);
        let mut result = Value::Null;
        eventually_blocking("a response", || {
            let sent = send(
                gateways.next().unwrap(),
                "POST /v1/commands",
                &headers,
                &command,
            );
            let Some(response) = sent.ok().filter(|it| it.ends_with("}\n")) else {
                return false;
            };
            let (status, body) = status_and_body(&response);
            assert!(matches!(status, 200 | 503 | 504), "{response}");
            result = serde_json::from_str(body).unwrap();
            status == 200
        });
        // A lost or repeated write would change the count.
        assert_eq!(result["response"], number, "{user}");
        result
    }

    fn add_next(&self) {
        let number = self.added.load(SeqCst) + 1;
        for user in USERS {
            self.add(user, number);
        }
        self.added.store(number, SeqCst);
    }

    /// Runs `procedure` while the users add items.
    fn during(&self, procedure: impl FnOnce() + Send) {
        thread::scope(|scope| {
            let procedure = scope.spawn(procedure);
            while !procedure.is_finished() {
                self.add_next();
                thread::sleep(Duration::from_millis(100));
            }
        });
    }

    fn assert_last_keys_are_remembered(&self) {
        for user in USERS {
            assert_eq!(self.add(user, self.added.load(SeqCst))["replayed"], true);
        }
    }
}

#[test]
#[ignore = "takes long"]
fn carts_from_one_group_to_five_hosts_lose_and_repeat_nothing() {
    let mut site = Site {
        members: ProcessCluster::default(),
        engine: env::var("QUORATE_ENGINE").unwrap_or_else(|_| "raft".to_owned()),
    };
    site.members.write_file("secret", SECRET);
    let load = Load {
        gateways: HOSTS.map(|id| site.members.address(id, "gateway")),
        added: AtomicU64::new(0),
    };

    site.start(Program::Group, 1, "group");
    load.add_next();
    site.wait_for_empty_carts(Program::Group);
    load.add_next();
    site.run(Program::Group, "backup group.backup");
    site.restore("hosts", "group.backup");
    load.assert_last_keys_are_remembered();

    load.during(|| {
        site.run(Program::Hosts, "partitions split m");
        site.members.kill(1);
        fs::remove_dir_all(site.members.path("hosts-1")).unwrap();
        site.start(Program::Hosts, 1, "hosts");
        site.wait_until_ready(1);
        site.run(Program::Hosts, "wait");
        site.run(Program::Hosts, "partitions copies 5");
        site.restart_each(Program::NextHosts);
        site.run(Program::Hosts, "partitions split x");
        // A host that had agreed on version 1 would exit.
        site.restart_each(Program::Hosts);
    });

    // Both clusters would order a cart that is open in the backup, with different keys.
    site.wait_for_empty_carts(Program::Hosts);
    site.run(Program::Hosts, "partitions backup hosts.backup");
    let orders = site.members.path("orders");
    site.restore("restored", "hosts.backup");
    load.assert_last_keys_are_remembered();
    load.add_next();

    let added = load.added.load(SeqCst);
    let expected: Vec<_> = (1..=added).map(|number| number.to_string()).collect();
    for user in USERS {
        let mut items = Vec::new();
        eventually_blocking("the last order", || {
            items = ordered_items(&fs::read_to_string(&orders).unwrap(), user).unwrap();
            items.contains(&added.to_string())
        });
        assert_eq!(items, expected, "{user}");
    }
}

#[test]
fn ordered_items_drop_repeated_order_and_reject_reused_key() {
    let line = |item| {
        format!(
            "{}\n",
            json!({ "key": "k", "user": "ann", "items": [item] })
        )
    };
    assert_eq!(ordered_items(&line("a").repeat(2), "ann").unwrap(), ["a"]);
    assert!(ordered_items(&(line("a") + &line("b")), "ann").is_err());
}
