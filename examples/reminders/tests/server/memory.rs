//! A member under a memory limit.

use quorate_tests::http::{self, status_and_body};
use quorate_tests::process::{output_of, with_data_limit};
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually_blocking;

use crate::cluster::PROGRAM;

const LIMIT_MIB: usize = 288;
const SECRET: &str = "the secret of the operators";

#[test]
#[ignore = "writes 300 MB"]
fn member_with_database_beyond_memory_limit_serves_and_is_backed_up() {
    let mut process = ProcessCluster::default();
    let serve = "serve --id 1 --data {data} --peer 1={host}:{peer} --client-listen {host}:{client} \
        --gateway-listen {host}:{gateway} --client-admin-secret-file operator.secret";
    process.write_file("operator.secret", SECRET);
    let mut limited = with_data_limit(&process.command_for(1, PROGRAM, serve), LIMIT_MIB << 20);
    // Each thread's stack counts towards the limit.
    limited.env("TOKIO_WORKER_THREADS", "2");
    limited.current_dir(process.directory());
    process.launch(1, &mut limited);
    let gateway = process.address(1, "gateway");
    let text = "x".repeat(1_000_000);
    let add = format!(r#"{{"Add": {{"after_ms": 86400000, "text": "{text}"}}}}"#);
    let login = format!("Authorization: Bearer {SECRET}\r\n");
    for number in 0..LIMIT_MIB + 16 {
        eventually_blocking("a response", || {
            assert_eq!(process.process(1).exit_status(), None, "at {number} MB");
            let response = http::send(&gateway, "POST /v1/commands", &login, &add);
            response.is_ok_and(|it| !it.is_empty() && status_and_body(&it).0 == 200)
        });
    }
    let backup = "--endpoint {host}:{client} backup reminders.backup";
    let mut backup = process.command_for(1, PROGRAM, backup);
    output_of(backup.env("QUORATE_SECRET_FILE", "operator.secret")).unwrap();
    process.terminate(1);
}
