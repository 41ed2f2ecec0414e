//! The example `disk-partitions`, which keeps its state in redb, passes both kinds of tests.

use disk_partitions::{Command, Operation, Texts};
use quorate::Raft;
use quorate_partitions_testkit::service::Service;
use quorate_partitions_testkit::{Random, conformance};

use crate::shop::any_key;

fn any_command(random: &mut Random, keys: u64) -> Command {
    let operations = (0..random.between(1, 2)).map(|_| {
        let text = random.below(100).to_string();
        let operation = match random.below(4) {
            0 => Operation::Get,
            1 => Operation::Put(text),
            _ => Operation::Append(text),
        };
        (any_key(random, keys), operation)
    });
    Command::Transaction(operations.collect())
}

#[test]
fn example_on_redb_conforms() {
    let commands = || {
        let random = &mut Random::new(0);
        (0..12).map(|_| any_command(random, 3)).collect()
    };
    conformance::disk_partition(Texts::open, commands, |_| {
        ["a", "b", "c"].map(|key| vec![key.into()]).into()
    });
}

#[test]
#[ignore = "takes long"]
fn example_on_redb_survives_splits_and_moves() {
    let service = Service::new_on_disk(
        Texts::open,
        |random, _| any_command(random, 12),
        |random, _| vec![any_key(random, 12)],
    );
    assert!(service.simulate::<Raft>(0..1).contains_key("ranges split"));
}
