//! After SIGKILL under load, the disks have every acknowledged write and pass `quorate-log verify`.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use tests::programs::log_tool;

use crate::processes::{Cluster, MEMBERS, command};

fn assert_clean(tool: &Path, directory: &Path) {
    let exit = Command::new(tool).arg("verify").arg(directory).output().expect("quorate-log runs");
    let (output, errors) = (String::from_utf8_lossy(&exit.stdout), String::from_utf8_lossy(&exit.stderr));
    assert!(exit.status.success(), "{}: {errors}", directory.display());
    assert!(output.starts_with("clean: store "), "{output}");
    println!("{output}");
}

/// Writes through all members concurrently, and kills all members after at least 300 acknowledged writes. Returns the acknowledged pairs.
fn write_until_all_die(cluster: &mut Cluster, round: usize) -> Vec<(String, String)> {
    let written = &AtomicU64::new(0);
    let connections = MEMBERS.map(|id| (id, cluster.connect(id).expect("all members serve")));
    scope(|threads| {
        let writers = connections.map(|(id, mut connection)| {
            threads.spawn(move || {
                let mut acknowledged = Vec::new();
                for number in 0.. {
                    let (key, value) = (format!("{round}-{id}-{number}"), "v".repeat(1 + number % 3000));
                    match command(&["SET", &key, &value]).query::<String>(&mut connection) {
                        Ok(_) => {
                            acknowledged.push((key, value));
                            written.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(error) if error.is_io_error() => break,
                        // On a busy machine, a write or an election may time out. A later write succeeds.
                        Err(_) => {}
                    }
                }
                acknowledged
            })
        });
        while written.load(Ordering::Relaxed) < 300 {
            sleep(Duration::from_millis(10));
        }
        cluster.kill_all();
        writers.into_iter().flat_map(|writer| writer.join().expect("no writer panics")).collect()
    })
}

#[test]
fn sigkill_under_load_keeps_writes_and_leaves_clean_logs() {
    let tool = log_tool();
    let mut cluster = Cluster::start();
    for (round, reader) in MEMBERS.into_iter().enumerate() {
        let acknowledged = write_until_all_die(&mut cluster, round);
        MEMBERS.into_iter().for_each(|id| assert_clean(&tool, &cluster.data(id)));
        MEMBERS.into_iter().for_each(|id| cluster.start_member(id));
        let contents = cluster.contents(reader);
        let lost = acknowledged.iter().find(|(key, value)| contents.get(key) != Some(value));
        assert_eq!(lost, None, "an acknowledged write is lost");
        cluster.assert_converged();
    }
}
