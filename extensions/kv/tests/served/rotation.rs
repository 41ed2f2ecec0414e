//! Rotation of secrets and passwords in running members, read-only credentials, and the messages about wrong credentials.

#[cfg(feature = "tls")]
mod certificates;

use std::fs::{self, File};
use std::process::Command;

use redis::Connection;
use tests::ports::free_ports;
use tests::process::Process;
use tests::programs;

use crate::files::Files;
use crate::processes::{command, connect, kv, output_of, wait_for};
use crate::selected;
use crate::status_page::get_at;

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

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Machines that find each other with `--seeds`. Each has all credentials, in files of its own.
struct Machines {
    /// Declared first, so that the processes are killed before their directories are deleted.
    processes: [Option<Process>; 4],
    files: [Files; 4],
    ports: [Ports; 4],
    expected: usize,
}

#[derive(Clone, Copy)]
struct Ports {
    redis: u16,
    peer: u16,
    client: u16,
    page: u16,
}

impl Machines {
    /// Returns unstarted machines with the old secrets. The cluster bootstraps with `expected` machines.
    fn new(expected: usize) -> Self {
        let ports = [(); 4].map(|()| {
            let [redis, peer, client, page] = free_ports();
            Ports { redis, peer, client, page }
        });
        let machines =
            Self { processes: Default::default(), files: [(); 4].map(|()| Files::new()), ports, expected };
        (0..4).for_each(|at| machines.write_secrets(at, "old", None));
        machines
    }

    fn write_secrets(&self, at: usize, current: &str, further: Option<&str>) {
        for (_, name) in CREDENTIALS {
            let further = further.map(|age| format!("accept: {}\n", secret(name, age))).unwrap_or_default();
            self.files[at].write(name, format!("{}\n{further}", secret(name, current)));
        }
    }

    /// Starts or restarts a machine with additional `options`, in which `{dir}` stands for the machine's directory.
    fn start(&mut self, at: usize, options: &[&str]) {
        self.processes[at] = None;
        let (files, ports) = (&self.files[at], self.ports[at]);
        let seeds: Vec<_> = self.ports[..self.expected].iter().map(|ports| address(ports.peer)).collect();
        let mut command = kv();
        command.args(["node", "--engine", selected::name().0, "--data", &files.path("data")]);
        command.args(["--seeds", &seeds.join(","), "--expect", &self.expected.to_string()]);
        command.args(["--listen", &address(ports.redis), "--peer-listen", &address(ports.peer)]);
        command.args(["--client-listen", &address(ports.client), "--http", &address(ports.page)]);
        command.args(CREDENTIALS.iter().flat_map(|(option, name)| [(*option).to_owned(), files.path(name)]));
        command.args(options.iter().map(|option| option.replace("{dir}/", &files.path(""))));
        let log = File::options().create(true).append(true).open(files.path("log")).unwrap();
        self.processes[at] = Some(Process::start(command.stdout(log.try_clone().unwrap()).stderr(log)));
    }

    fn log(&self, at: usize) -> String {
        fs::read_to_string(self.files[at].path("log")).unwrap()
    }

    fn wait_for_log(&self, at: usize, words: &str) {
        wait_for(words, || self.log(at).contains(words).then_some(()));
    }

    /// Sends SIGHUP, and waits until the last file has been reloaded.
    fn reload(&self, at: usize) {
        let reloads = || self.log(at).matches("--http-password-file was read again").count();
        let before = reloads();
        self.processes[at].as_ref().unwrap().signal("-HUP");
        wait_for("the reload", || (reloads() > before).then_some(()));
    }

    fn log_in(&self, at: usize, user: &str, password: &str) -> Option<Connection> {
        connect(&format!("{user}:{password}@{}", address(self.ports[at].redis))).ok()
    }

    /// Waits until a new connection with the password of this `age` has written through a machine.
    fn write(&self, at: usize, age: &str) {
        wait_for("a write", || {
            let mut connection = self.log_in(at, "", &secret("password", age))?;
            command(&["SET", "k", "v"]).query::<String>(&mut connection).ok()
        });
    }

    fn page(&self, at: usize, path: &str, password: &str) -> String {
        get_at(self.ports[at].page, path, &format!("Authorization: Bearer {password}\r\n")).unwrap()
    }

    /// Runs `quorate` against `port`, with `secret`.
    fn quorate(&self, port: u16, secret: &str, words: &[&str]) -> Result<String, String> {
        let mut quorate = Command::new(programs::operator_tool());
        quorate.args([
            "--endpoint",
            &address(port),
            "--secret-file",
            &self.files[0].write("operator", secret),
        ]);
        output_of(quorate.args(words))
    }

    /// Asserts whether a machine accepts each credential of this `age` from a new client.
    #[track_caller]
    fn assert_accepts(&self, at: usize, age: &str, expected: bool) {
        let client = |name| self.quorate(self.ports[at].client, &secret(name, age), &["status"]).is_ok();
        let accepted = [
            client("read"),
            client("write"),
            client("admin"),
            self.log_in(at, "default", &secret("password", age)).is_some(),
            self.log_in(at, "admin", &secret("adminpass", age)).is_some(),
            self.page(at, "/metrics", &secret("page", age)).starts_with("HTTP/1.1 200"),
        ];
        assert_eq!(accepted, [expected; 6], "the {age} credentials");
    }
}

/// Prints the logs of a failed test.
impl Drop for Machines {
    fn drop(&mut self) {
        for files in self.files.iter().filter(|_| std::thread::panicking()) {
            println!("{}", fs::read_to_string(files.path("log")).unwrap_or_default());
        }
    }
}

/// Follows the 3 steps of docs/rotation.md. In each step, a machine restarts while its peers are a step behind.
#[test]
fn rotation_of_all_secrets_refuses_no_member() {
    let mut machines = Machines::new(3);
    (0..3).for_each(|at| machines.start(at, &[]));
    (0..3).for_each(|at| machines.write(at, "old"));
    let mut established = machines.log_in(1, "", &secret("password", "old")).unwrap();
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
    }
    assert_eq!(command(&["GET", "k"]).query(&mut established), Ok("v".to_owned()));
    for log in (0..3).map(|at| machines.log(at)) {
        assert!(!log.contains("different secrets") && !log.contains("gossip from"), "{log}");
    }
    if selected::capabilities().membership_change {
        // Only gossip with the new key can admit this machine.
        machines.write_secrets(3, "new", None);
        machines.start(3, &[]);
        machines.write(3, "new");
    }
}

#[test]
fn failed_reload_keeps_credentials_and_is_problem_until_corrected() {
    let mut machines = Machines::new(1);
    machines.start(0, &[]);
    machines.write(0, "old");
    machines.files[0].write("admin", format!("{}\naccept: short\n", secret("admin", "new")));
    machines.files[0].write("password", "one\ntwo\n");
    machines.reload(0);
    machines.wait_for_log(0, "further secret 1: the shared secret has 5 bytes");
    machines.wait_for_log(0, "A further password begins with `accept:`; it keeps the previous credentials");
    machines.assert_accepts(0, "old", true);
    let is_reported = || {
        let status = machines.page(0, "/status.json", &secret("page", "old"));
        status.contains("reload for --client-admin-secret-file failed")
    };
    wait_for("the problem", || is_reported().then_some(()));
    machines.write_secrets(0, "old", None);
    machines.reload(0);
    wait_for("the problem to clear", || (!is_reported()).then_some(()));
}

#[test]
fn sighup_before_bootstrap_reloads_gossip_key() {
    let mut machines = Machines::new(3);
    machines.start(0, &[]);
    machines.wait_for_log(0, "looks for cluster");
    (0..3).for_each(|at| machines.write_secrets(at, "new", None));
    machines.processes[0].as_ref().unwrap().signal("-HUP");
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
    let (Ports { client, peer, .. }, read) = (machines.ports[0], secret("read", "old"));
    let assert_refused = |port, secret: &str, words: &[&str], cause: &str| {
        let error = machines.quorate(port, secret, words).unwrap_err();
        assert!(error.contains(cause) && !error.contains("no member answers"), "{error}");
    };
    let needs_admin =
        "may read, not administer; give it the secret in the member's --client-admin-secret-file";
    assert_refused(client, &read, &["snapshot"], needs_admin);
    for _ in 0..3 {
        assert_refused(client, &secret("read", "new"), &["status"], "does not accept the client's secret");
    }
    assert_refused(client, &read, &["--cluster", "a\nforged line", "status"], "it belongs to the cluster kv");
    assert_refused(peer, &read, &["status"], "give the address of the member's client port");
    machines.wait_for_log(0, "a client dialled the members' port");
    let log = machines.log(0);
    assert_eq!(log.matches("does not accept the client's secret").count(), 1, "{log}");
    assert!(log.contains("forged line") && !log.contains("\nforged line"), "{log}");
}
