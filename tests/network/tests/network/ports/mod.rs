//! Tries every port of every program from other hosts: with the right credential, with a wrong one,
//! and without any.

mod probe;
mod programs;
mod traffic;

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use quorate_network::Network;
use quorate_tests::authority::Authority;
use quorate_tests::process::output_of;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::programs::{example, operator_tool, program};
use quorate_tests::wait::eventually_blocking;

use self::probe::{Protocol, Target, connect, etcd, http, log_in};
use self::programs::{BANK, ETCD, KV, PROGRAMS, Program};
use crate::network;

/// The host of the member. Each kind of caller has its own host, because a member limits its log
/// lines for each address.
const SERVER: usize = 0;
const FRIEND: usize = 1;
const GUESSER: usize = 2;
const STRANGER: usize = 3;
const HOSTS: usize = 4;

/// A program with its files, on the host [`SERVER`].
struct Deployment<'a> {
    network: &'a Network,
    program: &'a Program,
    members: ProcessCluster,
}

/// Returns the content of the file with a credential.
fn credential(file: &str) -> String {
    format!("the-content-of-{file}")
}

impl<'a> Deployment<'a> {
    fn new(network: &'a Network, program: &'a Program) -> Self {
        let members = ProcessCluster::in_namespaces([(1, network.address(SERVER).into())]);
        for name in [
            "member.secret",
            "client.secret",
            "page.secret",
            "redis.secret",
            "root.secret",
            "wrong.secret",
        ] {
            members.write_file(name, credential(name));
        }
        let authority = |file, name| {
            let authority = Authority::named(name);
            members.write_file(file, authority.pem());
            authority
        };
        let nodes = authority("ca.pem", "nodes");
        let host = network.address(SERVER).to_string();
        let [certificate, key] = nodes.issue(&["localhost", &host, "node-1.kv.quorate"]);
        members.write_file("node.pem", certificate);
        members.write_file("node.key", key);
        // The certificates of callers differ only in their authorities.
        for (file, authority) in [
            ("member.pem", nodes),
            ("client.pem", authority("client-ca.pem", "clients")),
            ("wrong.pem", authority("wrong-ca.pem", "clients")),
        ] {
            members.write_file(file, authority.issue(&["node-99.kv.quorate"]).concat());
        }
        Self {
            network,
            program,
            members,
        }
    }

    fn command(&self, further: &str) -> Command {
        let arguments = format!("{} {further}", self.program.arguments);
        let is_variable = |word: &&str| word.starts_with(char::is_uppercase);
        let (variables, arguments): (Vec<_>, Vec<_>) =
            arguments.split_whitespace().partition(is_variable);
        let name = self.program.name;
        let path = name
            .strip_prefix("examples/")
            .map_or_else(|| program(name), example);
        let mut command = self.members.command_for(1, path, &arguments.join(" "));
        for (name, value) in variables.iter().filter_map(|it| it.split_once('=')) {
            command.env(name, self.members.expand(1, value));
        }
        // `disk-state` stops at the end of its input.
        command.stdin(Stdio::piped());
        command
    }

    fn start(&mut self, further: &str) {
        let mut command = self.command(further);
        let members = &mut self.members;
        let launch = || {
            members.launch(1, &mut command);
        };
        self.network.run_on(SERVER, launch).unwrap();
    }

    /// Returns the message of a start that must fail.
    fn refusal(&self, further: &str) -> String {
        let mut command = self.command(further);
        self.on(SERVER, || output_of(&mut command)).unwrap_err()
    }

    fn on<T: Send>(&self, host: usize, work: impl FnOnce() -> T + Send) -> T {
        self.network.run_on(host, work).unwrap()
    }

    fn address(&self, port: &str) -> SocketAddr {
        self.members.address(1, port).parse().unwrap()
    }

    fn loopback(&self, port: &str) -> SocketAddr {
        ([127, 0, 0, 1], self.members.port(1, port)).into()
    }

    /// Returns whether `port` serves `host`, which presents the file `credential`.
    fn serves(
        &self,
        host: usize,
        port: &str,
        protocol: Protocol,
        credential: Option<&str>,
    ) -> bool {
        let target = Target {
            members: &self.members,
            cluster: self.program.cluster,
            address: if host == SERVER {
                self.loopback(port)
            } else {
                self.address(port)
            },
        };
        self.on(host, || protocol.is_served(&target, credential))
    }

    fn wait_until_served(
        &self,
        host: usize,
        port: &str,
        protocol: Protocol,
        credential: Option<&str>,
    ) {
        let what = format!("the port {port} of {}", self.program.name);
        eventually_blocking(&what, || self.serves(host, port, protocol, credential));
    }

    /// Returns the status and the response of a GET from the host [`STRANGER`].
    fn get(&self, port: &str, path: &str) -> (u16, String) {
        let get = || {
            http(
                connect(self.address(port))?,
                &format!("GET {path}"),
                None,
                "",
            )
        };
        self.on(STRANGER, get).unwrap()
    }

    /// Enables the authentication of quorate-etcd, from its own machine.
    fn enable_authentication(&self) {
        self.wait_until_served(SERVER, "etcd", Protocol::Etcd, None);
        let user = format!(
            r#"{{"name":"root","password":"{}"}}"#,
            credential("root.secret")
        );
        for (method, body) in [
            ("auth/user/add", user.as_str()),
            ("auth/role/add", r#"{"name":"root"}"#),
            ("auth/user/grant", r#"{"user":"root","role":"root"}"#),
            ("auth/enable", "{}"),
        ] {
            eventually_blocking(method, || {
                let called = self.on(SERVER, || etcd(self.loopback("etcd"), method, None, body));
                called.unwrap().0 == 200
            });
        }
    }
}

#[test]
fn every_port_serves_other_hosts_only_with_its_credential() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    for program in &PROGRAMS {
        let mut deployment = Deployment::new(&network, program);
        deployment.start(program.credentials);
        if program.ports.iter().any(|it| it.2 == "root.secret") {
            deployment.enable_authentication();
        }
        for &(port, protocol, file) in program.ports {
            // First, so that no later refusal is that of a member which still starts.
            deployment.wait_until_served(FRIEND, port, protocol, Some(file));
            let wrong = format!("wrong.{}", file.split_once('.').unwrap().1);
            for (host, given) in [(GUESSER, Some(&*wrong)), (STRANGER, None)] {
                let is_served = deployment.serves(host, port, protocol, given);
                assert!(!is_served, "{} serves {given:?} at {port}", program.name);
            }
        }
    }
}

#[test]
fn every_program_without_credentials_starts_only_with_insecure() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    for program in PROGRAMS.iter().filter(|it| !it.credentials.is_empty()) {
        let mut deployment = Deployment::new(&network, program);
        let refusal = deployment.refusal("");
        // A program without that command suggests `quorate`.
        let name = if program.fails_early {
            program.name
        } else {
            "quorate"
        };
        for part in [
            &format!("`{name} credentials DIRECTORY`"),
            "--insecure",
            "upgrade",
        ] {
            assert!(refusal.contains(part), "{}: {refusal}", program.name);
        }
        assert!(
            !(program.fails_early && deployment.members.data(1).exists()),
            "{}",
            program.name
        );

        deployment.start("--insecure");
        // The port for operators of quorate-etcd cannot be opened without its secret.
        for &(port, protocol, _) in program.ports.iter().filter(|it| it.0 != "operator") {
            deployment.wait_until_served(STRANGER, port, protocol, None);
            let named = format!(":{} to anybody", deployment.members.port(1, port));
            deployment.members.process(1).wait_for_log(&named);
        }
    }
}

#[test]
fn examples_without_insecure_start_only_with_their_secret() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    for program in PROGRAMS.iter().filter(|it| it.credentials.is_empty()) {
        let words = program.arguments.replace("--secret-file member.secret", "");
        let program = Program {
            arguments: words.replace("MEMBER_SECRET_FILE=member.secret", "").leak(),
            ..*program
        };
        let refusal = Deployment::new(&network, &program).refusal("");
        assert!(refusal.contains("secret"), "{}: {refusal}", program.name);
    }
}

#[test]
fn page_of_bank_opens_only_with_insecure() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    let mut deployment = Deployment::new(&network, &BANK);
    let flags = format!("{} --http 0.0.0.0:{{page}}", BANK.credentials);
    let page = Protocol::Http("GET /status.json");
    deployment.start(&flags);
    deployment.wait_until_served(SERVER, "page", page, None);
    assert!(!deployment.serves(STRANGER, "page", page, None));
    deployment.start(&format!("{flags} --insecure"));
    deployment.wait_until_served(STRANGER, "page", page, None);
}

#[test]
fn password_without_tls_needs_its_own_flag() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    for program in PROGRAMS.iter().filter(|it| it.name != ETCD.name) {
        let Some(credentials) = program.credentials.strip_suffix("--plaintext-passwords") else {
            continue;
        };
        let deployment = Deployment::new(&network, program);
        let refusal = deployment.refusal(&format!("{credentials} --insecure"));
        assert!(refusal.contains("set --plaintext-passwords"), "{refusal}");
        for (port, protocol, _) in program.ports {
            let named = format!(":{} ", deployment.members.port(1, port));
            let has_password = matches!(protocol, Protocol::Http(_) | Protocol::Redis);
            assert_eq!(refusal.contains(&named), has_password, "{port}: {refusal}");
        }
    }
}

#[test]
fn insecure_ports_show_in_status_and_do_not_block_wait() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    let mut deployment = Deployment::new(&network, &KV);
    deployment.start("--insecure");
    deployment.wait_until_served(STRANGER, "redis", Protocol::Redis, None);
    let operate = |words: &str| {
        let words = format!("--endpoint {{host}}:{{client}} {words}");
        let mut command = deployment.members.command_for(1, operator_tool(), &words);
        deployment.on(STRANGER, || output_of(&mut command)).unwrap()
    };
    operate("wait --timeout 20");
    let status = operate("status --check");
    for (port, ..) in KV.ports {
        let named = format!(":{}", deployment.members.port(1, port));
        let words: Vec<_> = status.split_whitespace().collect();
        assert!(
            words.join(" ").contains(&format!("{named} to anybody")),
            "{port}: {status}"
        );
    }
    assert_eq!(deployment.get("page", "/ready").0, 200);
}

#[test]
fn port_alone_without_credential_serves_only_loopback() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    let program = Program {
        arguments: "serve --engine raft --id 1 --data {data} --peer 1=127.0.0.1:{peer} --peer-listen {peer} \
            --listen {redis} --client-listen {client} --http {page}",
        ..KV
    };
    let mut deployment = Deployment::new(&network, &program);
    let refusal = deployment.refusal("--peer 2=10.77.0.2:7000 --secret-file member.secret");
    assert!(refusal.contains("--listen at 0.0.0.0:"), "{refusal}");

    deployment.start("");
    for &(port, protocol, _) in program.ports {
        deployment.wait_until_served(SERVER, port, protocol, None);
        assert!(!deployment.serves(STRANGER, port, protocol, None), "{port}");
    }
    for (path, status) in [("/health", 200), ("/metrics", 200), ("/", 403)] {
        assert_eq!(deployment.get("page", path).0, status, "{path}");
    }

    deployment.start(program.credentials);
    for &(port, protocol, file) in program.ports {
        deployment.wait_until_served(FRIEND, port, protocol, Some(file));
    }
    for (path, status) in [("/health", 200), ("/metrics", 401)] {
        assert_eq!(deployment.get("page", path).0, status, "{path}");
    }
}

#[test]
fn port_alone_with_password_in_clear_serves_only_loopback() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    let program = Program {
        arguments: "serve --engine raft --id 1 --data {data} --peer 1=127.0.0.1:{peer} --listen {redis}",
        ..KV
    };
    let mut deployment = Deployment::new(&network, &program);
    let password = Some("redis.secret");
    deployment.start("--requirepass-file redis.secret");
    deployment.wait_until_served(SERVER, "redis", Protocol::Redis, password);
    assert!(!deployment.serves(FRIEND, "redis", Protocol::Redis, password));
}

#[test]
fn feed_of_sqlite_example_opens_only_with_insecure() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    let program = Program {
        name: "replicated-sqlite",
        arguments: "serve --id 1 --data {data} --peer 1=127.0.0.1:{peer} --feed 0.0.0.0:{feed} \
            --secret-file member.secret --client-secret-file client.secret",
        ..KV
    };
    let mut deployment = Deployment::new(&network, &program);
    let refusal = deployment.refusal("");
    assert!(refusal.contains("--feed at 0.0.0.0:"), "{refusal}");
    deployment.start("--insecure");
    deployment.wait_until_served(
        STRANGER,
        "feed",
        Protocol::Http("GET /changes/invalid"),
        None,
    );
}

#[test]
fn count_of_own_port_example_is_only_for_its_machine() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    let program = Program {
        name: "own-port",
        arguments: "--secret member.secret --members http://{host}:{http} serve 1 --listen {http} --data {data}",
        ..KV
    };
    let mut deployment = Deployment::new(&network, &program);
    deployment.start("");
    let count = Protocol::Http("GET /count");
    deployment.wait_until_served(SERVER, "http", count, None);
    assert!(!deployment.serves(STRANGER, "http", count, None));
}

#[test]
fn etcd_serves_other_hosts_only_while_authentication_is_enabled() {
    let Some(network) = network(HOSTS) else {
        return;
    };
    let mut deployment = Deployment::new(&network, &ETCD);
    let password = Some("root.secret");
    let read = |deployment: &Deployment| {
        let read = || {
            etcd(
                deployment.address("etcd"),
                "kv/range",
                None,
                r#"{"key":"aw=="}"#,
            )
        };
        deployment.on(STRANGER, read).unwrap()
    };
    deployment.start("--peer-secret-file member.secret");
    deployment.wait_until_served(SERVER, "etcd", Protocol::Etcd, None);
    let (status, refusal) = read(&deployment);
    assert!(
        status == 403 && refusal.contains("etcdctl auth enable"),
        "{refusal}"
    );
    for path in ["/health", "/metrics"] {
        assert_eq!(deployment.get("etcd", path).0, 200, "{path}");
    }
    assert!(deployment.serves(SERVER, "etcd", Protocol::Grpc, None));
    assert!(!deployment.serves(STRANGER, "etcd", Protocol::Grpc, None));
    deployment.enable_authentication();
    assert!(read(&deployment).1.contains("set --plaintext-passwords"));
    assert!(!deployment.serves(FRIEND, "etcd", Protocol::Etcd, password));

    deployment.start(ETCD.credentials);
    deployment.wait_until_served(FRIEND, "etcd", Protocol::Etcd, password);
    let address = deployment.address("etcd");
    let token = deployment
        .on(FRIEND, || log_in(address, &credential("root.secret")))
        .unwrap();
    let mut watch = deployment.on(FRIEND, || connect(address)).unwrap();
    let body = r#"{"create_request":{"key":"aw=="}}"#;
    let head = format!(
        "Host: localhost\r\nAuthorization: {token}\r\nContent-Length: {}",
        body.len()
    );
    write!(watch, "POST /v3/watch HTTP/1.1\r\n{head}\r\n\r\n{body}").unwrap();
    let mut status_line = [0; 12];
    watch.read_exact(&mut status_line).unwrap();
    assert_eq!(&status_line, b"HTTP/1.1 200");

    let disabled = deployment.on(FRIEND, || etcd(address, "auth/disable", Some(&token), "{}"));
    assert_eq!(disabled.unwrap().0, 200);
    watch
        .read_to_end(&mut Vec::new())
        .expect("the member closes the stream");
    assert_eq!(read(&deployment).0, 403);
}
