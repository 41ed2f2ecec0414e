//! Rotation of secrets and passwords in running members, read-only credentials, and the messages
//! about wrong credentials.

#[cfg(feature = "tls")]
mod certificates;

use std::process::Command;

use quorate_tests::http;
use quorate_tests::process::output_of;
use quorate_tests::programs;
use quorate_tests::wait::eventually_blocking;
use redis::Connection;

use crate::files::Files;
use crate::health::OBSERVED;
use crate::processes::{KvCluster, MEMBERS, command, connect};

/// The options for secrets and passwords, each with the name of its file.
const CREDENTIALS: [(&str, &str); 7] = [
    ("--secret-file", "members"),
    ("--client-read-secret-file", "read"),
    ("--client-secret-file", "write"),
    ("--client-admin-secret-file", "admin"),
    ("--requirepass-file", "password"),
    ("--adminpass-file", "adminpass"),
    ("--http-password-file", "page"),
];

/// Returns the secret or password of the file `name`. `age` is "old" or "new".
fn secret(name: &str, age: &str) -> String {
    format!("the-{age}-secret-of-{name}")
}

/// Machines that find each other with `--seeds`. Each has all credentials, in files of its own.
struct Machines {
    cluster: KvCluster,
    files: [Files; 4],
    expected: u64,
}

impl Machines {
    /// Returns unstarted machines with the old secrets. The cluster bootstraps with `expected`
    /// machines.
    fn new(expected: u64) -> Self {
        let files = [(); 4].map(|()| Files::new());
        let machines = Self {
            cluster: KvCluster::unstarted(&OBSERVED),
            files,
            expected,
        };
        (0..4).for_each(|at| machines.write_secrets(at, "old", None));
        machines
    }

    fn files(&self, at: u64) -> &Files {
        &self.files[at as usize]
    }

    fn write_secrets(&self, at: u64, current: &str, further: Option<&str>) {
        for (_, name) in CREDENTIALS {
            let further = further.map_or_default(|age| format!("accept: {}\n", secret(name, age)));
            self.files(at)
                .write(name, format!("{}\n{further}", secret(name, current)));
        }
    }

    /// Starts or restarts a machine with additional `options`, in which `{dir}` stands for the
    /// machine's directory.
    fn start(&mut self, at: u64, options: &[&str]) {
        let files = self.files(at);
        let seeds = self.cluster.addresses(0..self.expected, "peer");
        let mut command = self.cluster.command_without_members("node", at);
        command.args(["--seeds", &seeds, "--expect", &self.expected.to_string()]);
        command.args(
            CREDENTIALS
                .iter()
                .flat_map(|(option, name)| [(*option).to_owned(), files.path(name)]),
        );
        command.args(
            options
                .iter()
                .map(|option| option.replace("{dir}/", &files.path(""))),
        );
        self.cluster.launch(at, &mut command);
    }

    fn wait_for_log(&self, at: u64, words: &str) {
        self.cluster.process(at).wait_for_log(words);
    }

    /// Sends SIGHUP, and waits until the last file has been reloaded.
    fn reload(&self, at: u64) {
        let reloads = || {
            let log = self.cluster.process(at).log();
            let outcomes = ["--adminpass-file was read again", "for --adminpass-file: "];
            outcomes
                .map(|it| log.matches(it).count())
                .iter()
                .sum::<usize>()
        };
        let before = reloads();
        self.cluster.process(at).signal("-HUP");
        eventually_blocking("the reload", || reloads() > before);
    }

    fn log_in(&self, at: u64, user: &str, password: &str) -> Option<Connection> {
        connect(&format!(
            "{user}:{password}@{}",
            self.cluster.address(at, "redis")
        ))
        .ok()
    }

    /// Waits until a new connection with the password of this `age` has written through a machine.
    fn write(&self, at: u64, age: &str) {
        eventually_blocking("a write", || {
            let mut connection = self.log_in(at, "", &secret("password", age))?;
            command(&["SET", "k", "v"])
                .query::<String>(&mut connection)
                .ok()
        });
    }

    fn page(&self, at: u64, path: &str, password: &str) -> String {
        http::get_with_token(&self.cluster.address(at, "page"), path, password).unwrap()
    }

    /// Runs `quorate` against the `port` of a machine, with `secret`.
    fn quorate(&self, at: u64, port: &str, secret: &str, words: &[&str]) -> Result<String, String> {
        let mut quorate = Command::new(programs::operator_tool());
        quorate.args([
            "--endpoint",
            &self.cluster.address(at, port),
            "--secret-file",
            &self.files(0).write("operator", secret),
        ]);
        output_of(quorate.args(words))
    }

    /// Asserts whether a machine accepts each credential of this `age` from a new client.
    #[track_caller]
    fn assert_accepts(&self, at: u64, age: &str, expected: bool) {
        let client = |name| {
            self.quorate(at, "client", &secret(name, age), &["status"])
                .is_ok()
        };
        let accepted = [
            client("read"),
            client("write"),
            client("admin"),
            self.log_in(at, "default", &secret("password", age))
                .is_some(),
            self.log_in(at, "admin", &secret("adminpass", age))
                .is_some(),
            self.page(at, "/metrics", &secret("page", age))
                .starts_with("HTTP/1.1 200"),
        ];
        assert_eq!(accepted, [expected; 6], "the {age} credentials");
    }
}

/// Follows the three steps of docs/security.md. In each step, a machine restarts while its peers
/// are a step behind.
#[test]
fn rotation_of_all_secrets_refuses_no_member() {
    let mut machines = Machines::new(3);
    (0..3).for_each(|at| machines.start(at, &[]));
    (0..3).for_each(|at| machines.write(at, "old"));
    let log_in = || machines.log_in(1, "", &secret("password", "old")).unwrap();
    let [mut outdated, mut renewed] = [log_in(), log_in()];
    let get = |connection: &mut Connection| command(&["GET", "k"]).query::<String>(connection);
    machines.assert_accepts(1, "new", false);
    for (current, further) in [("old", Some("new")), ("new", Some("old")), ("new", None)] {
        machines.write_secrets(0, current, further);
        machines.start(0, &[]);
        machines.write(0, current);
        for at in 1..3 {
            machines.write_secrets(at, current, further);
            machines.reload(at);
            machines.write(at, current);
        }
        machines.assert_accepts(1, "new", true);
        machines.assert_accepts(1, "old", further.is_some());
        assert_eq!(get(&mut outdated).is_ok(), further.is_some());
        assert_eq!(get(&mut renewed), Ok("v".to_owned()));
        let auth = command(&["AUTH", &secret("password", "new")]).exec(&mut renewed);
        assert_eq!(auth, Ok(()));
    }
    for log in (0..3).map(|at| machines.cluster.log(at)) {
        assert!(
            !log.contains("different secrets") && !log.contains("gossip from"),
            "{log}"
        );
    }
    // Only gossip with the new key can admit this machine.
    machines.write_secrets(3, "new", None);
    machines.start(3, &[]);
    machines.write(3, "new");
}

#[test]
fn member_that_missed_rotation_is_refused_until_it_reloads() {
    let mut cluster =
        KvCluster::unstarted(&[&OBSERVED[..], &["--secret-file", "secret-{id}"]].concat());
    for id in MEMBERS {
        cluster.write_file(&format!("secret-{id}"), secret("members", "old"));
    }
    cluster = cluster.started();
    let rotate = |cluster: &KvCluster, id| {
        cluster.write_file(&format!("secret-{id}"), secret("members", "new"));
        cluster.process(id).signal("-HUP");
        cluster
            .process(id)
            .wait_for_log("--secret-file was read again");
    };
    cluster.terminate(3);
    rotate(&cluster, 1);
    rotate(&cluster, 2);
    cluster.start_member(3);
    let status = cluster.wait_for_problem(1, "handshake_refused", "different secrets");
    assert!(!status.contains("quorate remove"), "{status}");
    rotate(&cluster, 3);
    cluster.wait_until_healthy(1);
}

#[test]
fn failed_reload_keeps_credentials_and_is_problem_until_corrected() {
    let mut machines = Machines::new(1);
    machines.start(0, &[]);
    machines.write(0, "old");
    machines.files(0).write(
        "admin",
        format!("{}\naccept: short\n", secret("admin", "new")),
    );
    machines.files(0).write("password", "one\ntwo\n");
    machines.reload(0);
    machines.wait_for_log(0, "further secret 1: the shared secret has 5 bytes");
    machines.wait_for_log(
        0,
        "A further password begins with `accept:`; it keeps the previous credentials",
    );
    machines.assert_accepts(0, "old", true);
    let is_reported = || {
        let status = machines.page(0, "/status.json", &secret("page", "old"));
        status.contains("reload for --client-admin-secret-file failed")
    };
    eventually_blocking("the problem", is_reported);
    machines.write_secrets(0, "old", None);
    machines.reload(0);
    eventually_blocking("the problem to clear", || !is_reported());
}

#[test]
fn reload_that_gives_credential_two_permissions_keeps_credentials() {
    let mut machines = Machines::new(1);
    machines.start(0, &[]);
    machines.write(0, "old");
    for (option, file, copied) in [
        ("--client-read-secret-file", "read", "admin"),
        ("--client-admin-secret-file", "admin", "write"),
        ("--client-secret-file", "write", "members"),
        ("--adminpass-file", "adminpass", "password"),
        ("--requirepass-file", "password", "page"),
    ] {
        machines.write_secrets(0, "old", None);
        machines.files(0).write(file, secret(copied, "old"));
        machines.reload(0);
        let log = machines
            .cluster
            .process(0)
            .wait_for_log(&format!("for {option}: "));
        assert!(log.contains("give each permission its own"), "{log}");
        machines.assert_accepts(0, "old", true);
    }
}

#[test]
fn password_of_page_that_also_administers_is_problem_that_blocks_nothing() {
    let mut machines = Machines::new(1);
    machines.files(0).write("page", secret("admin", "old"));
    machines.start(0, &[]);
    machines.write(0, "old");
    let run = |words| machines.quorate(0, "client", &secret("admin", "old"), words);
    run(&["wait"]).unwrap();
    let status = run(&["status"]).unwrap();
    assert!(status.contains("a secret that should only let"), "{status}");
}

#[test]
fn start_refuses_comment_and_secret_of_members_for_readers() {
    for (file, content, cause) in [
        ("members", "# put the secret here".to_owned(), "no comments"),
        ("page", "# for Prometheus\nsesame".to_owned(), "no comments"),
        ("password", "#sesame".to_owned(), "no comments"),
        ("read", secret("members", "old"), "would also let clients"),
    ] {
        let mut machines = Machines::new(1);
        machines.files(0).write(file, content);
        machines.start(0, &[]);
        machines.wait_for_log(0, cause);
        assert!(!machines.cluster.process(0).wait().success());
    }
}

#[test]
fn sighup_before_bootstrap_reloads_gossip_key() {
    let mut machines = Machines::new(3);
    machines.start(0, &[]);
    machines
        .cluster
        .process(0)
        .wait_for_log("looking for cluster");
    (0..3).for_each(|at| machines.write_secrets(at, "new", None));
    machines.cluster.process(0).signal("-HUP");
    (1..3).for_each(|at| machines.start(at, &[]));
    machines.write(0, "new");
}

#[test]
fn wrong_or_read_only_credential_is_refused_with_cause() {
    let mut machines = Machines::new(1);
    machines.start(0, &[]);
    machines.write(0, "old");
    for user in ["default", "admin"] {
        assert!(
            machines.log_in(0, user, &secret("page", "old")).is_none(),
            "the page's password is no Redis password"
        );
    }
    let read = secret("read", "old");
    let assert_refused = |port, secret: &str, words: &[&str], cause: &str| {
        let error = machines.quorate(0, port, secret, words).unwrap_err();
        assert!(
            error.contains(cause) && !error.contains("no member answers"),
            "{error}"
        );
    };
    let needs_admin =
        "may read, not administer; give it the secret in the member's --client-admin-secret-file";
    assert_refused("client", &read, &["snapshot"], needs_admin);
    for _ in 0..3 {
        assert_refused(
            "client",
            &secret("read", "new"),
            &["status"],
            "does not accept the client's secret",
        );
    }
    assert_refused(
        "client",
        &read,
        &["--cluster", "a\nforged line", "status"],
        "it belongs to the cluster kv",
    );
    assert_refused(
        "peer",
        &read,
        &["status"],
        "give the address of the member's client port",
    );
    machines.wait_for_log(0, "a client dialled the members' port");
    let log = machines.cluster.log(0);
    assert_eq!(
        log.matches("does not accept the client's secret").count(),
        1,
        "{log}"
    );
    assert!(
        log.contains("forged line") && !log.contains("\nforged line"),
        "{log}"
    );
}
