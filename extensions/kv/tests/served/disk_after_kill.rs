//! What `kill -9` under load leaves on disk: all that was answered, and folders that `quorate-log verify` calls clean.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use tests::programs::log_tool;

use crate::processes::{Cluster, MEMBERS, command};

fn assert_clean(tool: &Path, folder: &Path) {
    let output = Command::new(tool).arg("verify").arg(folder).output().expect("quorate-log runs");
    let (said, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{}: {errors}", folder.display());
    assert!(said.starts_with("clean: store "), "{said}");
    println!("{said}");
}

/// Writes through every member at the same time, and kills all of them meanwhile. The keys and values that were answered: enough
/// of them, however busy the machine is.
fn write_until_all_die(cluster: &mut Cluster, round: usize) -> Vec<(String, String)> {
    let written = &AtomicU64::new(0);
    let connections = MEMBERS.map(|id| (id, cluster.connect(id).expect("all members serve")));
    scope(|threads| {
        let writers = connections.map(|(id, mut connection)| {
            threads.spawn(move || {
                let mut answered = Vec::new();
                for number in 0.. {
                    let (key, value) = (format!("{round}-{id}-{number}"), "v".repeat(1 + number % 3000));
                    match command(&["SET", &key, &value]).query::<String>(&mut connection) {
                        Ok(_) => {
                            answered.push((key, value));
                            written.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(error) if error.is_io_error() => break,
                        // On a busy machine a write may come too late, or a leader; the next is served.
                        Err(_) => {}
                    }
                }
                answered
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
fn kill_9_under_load_loses_nothing_and_leaves_folders_that_quorate_log_calls_clean() {
    let tool = log_tool();
    let mut cluster = Cluster::start();
    for (round, reader) in MEMBERS.into_iter().enumerate() {
        let answered = write_until_all_die(&mut cluster, round);
        MEMBERS.into_iter().for_each(|id| assert_clean(&tool, &cluster.data(id)));
        MEMBERS.into_iter().for_each(|id| cluster.start_member(id));
        let contents = cluster.contents(reader);
        let lost = answered.iter().find(|(key, value)| contents.get(key) != Some(value));
        assert_eq!(lost, None, "it was answered");
        cluster.assert_converged();
    }
}
