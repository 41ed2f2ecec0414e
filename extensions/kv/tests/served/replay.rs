//! `log`, `replay` and `rehearse` on the directory of a stopped node.

use std::fs;

use quorate_tests::process::output_of;

use crate::processes::{KV, KvCluster, MEMBERS};

#[test]
fn stopped_member_is_listed_and_rehearsed() {
    let mut cluster = KvCluster::start();
    cluster.set(1, "first", "a\nb");
    cluster.set(1, "second", "c");
    MEMBERS.into_iter().for_each(|id| cluster.terminate(id));
    let run = |arguments: &str| output_of(&mut cluster.command_for(1, KV, arguments));
    let listed = run("replay {data}").unwrap();
    let line = listed.lines().find(|line| line.contains("second")).unwrap();
    assert!(line.contains(r#" SET "second" "c""#), "{line}");
    assert!(run("log {data}").unwrap().contains(r#" SET "second" "c""#));
    let position = line.split(' ').next().unwrap();
    let earlier = run(&format!("replay {{data}} --until {position}")).unwrap();
    assert!(
        earlier.contains(r"a\nb") && !earlier.contains("second"),
        "{earlier}"
    );
    let later = run(&format!("replay {{data}} --from {position}")).unwrap();
    assert!(later.starts_with(line), "{later}");

    run("rehearse {data} --record old").unwrap();
    let refused = run("rehearse {data} --record old").unwrap_err();
    assert!(refused.contains("name a new file"), "{refused}");
    let report = run("rehearse {data} --compare old").unwrap();
    assert!(report.contains("The rehearsal passed"), "{report}");
    let record = fs::read_to_string(cluster.path("old")).unwrap();
    let digest = record
        .lines()
        .find(|line| line.starts_with(&format!("{position} ")));
    let changed = record.replace(digest.unwrap(), &format!("{position} 00000001"));
    cluster.write_file("changed", changed);
    let failed = run("rehearse {data} --compare changed").unwrap_err();
    assert!(failed.contains("the rehearsal failed"), "{failed}");
}
