//! The ports that kv opens without a flag.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::process::Command;

use quorate_network::Network;
use quorate_tests::process::{Process, output_of};
use quorate_tests::programs::operator_tool;
use quorate_tests::wait::eventually_blocking;
use serde_json::Value;
use tempfile::TempDir;

use crate::files::Files;
use crate::processes::{STARTED, engine_option, kv};

/// Runs `test` in a network namespace, in which the default ports are free.
fn with_default_ports(name: &str, test: impl FnOnce() + Send) {
    match Network::new(1) {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            println!("skipped: {name}: {error}");
        }
        network => network.unwrap().run_on(0, test).unwrap(),
    }
}

#[test]
fn first_start_prints_only_instructions_and_status_needs_no_flag() {
    // Cargo may have to build the program, which needs the network of this machine.
    let quorate = operator_tool();
    with_default_ports("first_start_prints_only_instructions", || {
        let directory = TempDir::new().unwrap();
        let mut start = kv();
        start.args(engine_option()).env_remove("RUST_LOG");
        let process = Process::start(start.current_dir(&directory));
        process.wait_for_output("quorate-kv status");
        assert_eq!(
            process.output(),
            "Three members run, with their data in kv-data. Ctrl-C stops them.
They run the Redis server on 127.0.0.1:6401, 127.0.0.1:6402, 127.0.0.1:6403. Try:
  redis-cli -p 6401 set greeting hello
  quorate-kv status
"
        );
        assert!(!process.log().contains(" INFO "));
        assert!(directory.path().join("kv-data/node-3/IDENTITY").exists());
        for mut program in [Command::new(&quorate), kv()] {
            program.args(["status", "--json"]);
            eventually_blocking("the status of all three nodes", || {
                let status = output_of(&mut program).ok()?;
                let status: Value = serde_json::from_str(&status).ok()?;
                let members = status[0]["status"]["members"].as_array()?.iter();
                (members.filter(|it| it["responds"] == true).count() == 3).then_some(())
            });
        }
        output_of(kv().arg("snapshot")).expect("every local client may administer");
        for page_or_gateway in [8000, 8080] {
            assert!(TcpStream::connect(("127.0.0.1", page_or_gateway)).is_err());
        }
    });
}

#[test]
fn no_client_port_bypasses_password() {
    with_default_ports("no_client_port_bypasses_password", || {
        let files = Files::new();
        let password = files.write("password", "sesame");
        let start = |words: &str| {
            let mut command = kv();
            command.args(words.split(' ')).args(engine_option());
            command.args(["--requirepass-file", &password]);
            Process::start(command.current_dir(files.path("")))
        };
        let local = start("--data local");
        local.wait_for_output("redis-cli");
        let member = start("serve --id 1 --data member --peer 1=127.0.0.1:7000 --listen 6379");
        member.wait_for_log(STARTED);
        assert!(TcpStream::connect("127.0.0.1:6400").is_err());

        drop(local);
        for port in ["--client-port 6400", "--gateway-port 8000"] {
            let refused = start(&format!("--data opened --port 6411 {port}"));
            refused.wait_for_log("would bypass the password of the Redis server");
            assert!(!refused.wait().success());
        }
        files.write("secret", "the-secret-of-the-clients");
        let opened =
            start("--data opened --port 6411 --client-port 6400 --client-secret-file secret");
        opened.wait_for_output("quorate-kv status");
        let refused = output_of(kv().arg("members")).unwrap_err();
        assert!(refused.contains("secret"), "{refused}");
    });
}
