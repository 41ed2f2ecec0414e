//! Tests of the map under any order of changes, including late and duplicate reports, and of the
//! plan for any map.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate_consensus_api::{Payload, Prng};

use super::change::Change;
use super::layout::{Layout, Scheme};
use super::plan::Move;
use super::*;
use crate::tests::properties::covers_all_keys;
use crate::{Error, Plan, mutation};

fn hosts(count: u64) -> Vec<NodeId> {
    (1..=count).map(NodeId).collect()
}

fn serving(scheme: Scheme, count: u64, copies: usize) -> Map {
    let mut map = Map::default();
    map.apply(Change::Started(Some(Layout {
        scheme,
        hosts: hosts(count),
        copies,
    })))
    .unwrap();
    complete(&mut map);
    map
}

/// Applies all reports that the map waits for.
fn complete(map: &mut Map) {
    for (group, Placement { epoch, .. }) in map.groups.clone() {
        for report in [
            Change::Bootstrapped(group),
            Change::Opened(group),
            Change::Settled { group, epoch },
        ] {
            map.apply(report).unwrap();
        }
    }
    assert!(map.is_settled(), "{map}");
}

fn any_change(map: &Map, prng: &mut Prng) -> Change {
    let group = match prng.below(u64::from(map.numbered) + 2) as u32 {
        0 => GroupId::ZERO,
        number => GroupId(Map::FIRST_GROUP.0 + number - 1),
    };
    let [host, to] = [(); 2].map(|()| NodeId(1 + prng.below(6)));
    let initial_members = hosts(6).into_iter().filter(|_| prng.below(5) > 0).collect();
    match prng.below(12) {
        0 => Change::AddHost {
            host,
            address: String::new(),
        },
        1 => Change::Drain(host),
        2 => Change::RemoveHost(host),
        3 | 4 => Change::Move(
            vec![
                Move {
                    group,
                    from: host,
                    to,
                },
                Move {
                    group,
                    from: to,
                    to: host,
                },
            ][..=prng.below(2) as usize]
                .to_vec(),
        ),
        5 | 6 => Change::Split {
            at: vec![b'a'; prng.below(9) as usize].into(),
            initial_members,
        },
        7 => Change::Rebootstrap {
            group,
            initial_members,
        },
        8 => Change::Bootstrapped(group),
        9 => Change::Opened(group),
        10 => Change::Settled {
            group,
            epoch: map
                .placement(group)
                .map_or(0, |it| it.epoch - prng.below(2)),
        },
        _ => Change::Started(Some(Layout {
            scheme: Scheme::Hash(2),
            hosts: hosts(1),
            copies: 1,
        })),
    }
}

/// Returns the invariant that a change has violated, if any.
fn violation(
    old: &Map,
    new: &Map,
    change: &Change,
    outcome: &Result<(), Error>,
) -> Option<&'static str> {
    let referenced_groups = new
        .partitions
        .iter()
        .flat_map(|it| it.split.iter().map(|split| split.group).chain([it.group]));
    let is_sound = |it: &Placement| {
        let replicas: BTreeSet<NodeId> = it.replicas().collect();
        it.hosts().len() == 3
            && replicas.len() == it.replicas().count()
            && replicas.iter().all(|host| new.hosts.contains_key(host))
    };
    let keeps_replicas = |(group, before): (GroupId, &Placement)| match new.placement(group) {
        None => before.stage == Stage::Bootstrapping,
        Some(_)
            if *change
                == (Change::Settled {
                    group,
                    epoch: before.epoch,
                }) =>
        {
            true
        }
        Some(after) => before.replicas().all(|host| after.has_replica_on(host)),
    };
    let rules = [
        (covers_all_keys(new), "ranges overlap, or leave a gap"),
        (
            outcome.is_ok() || old == new,
            "a refused change has had an effect",
        ),
        (
            (old == new) == (old.epoch == new.epoch),
            "the epoch does not change exactly when the map changes",
        ),
        (
            referenced_groups
                .chain([GroupId::ZERO])
                .collect::<BTreeSet<_>>()
                .iter()
                .eq(new.groups.keys()),
            "the groups differ from those that the partitions name",
        ),
        (
            new.groups.values().all(is_sound),
            "a group has other than three hosts, or unknown ones",
        ),
        (
            old.groups().all(keeps_replicas),
            "a replica that may hold data is given up",
        ),
    ];
    rules
        .into_iter()
        .find(|(holds, _)| !holds)
        .map(|(_, violation)| violation)
}

fn random_run(seed: u64) -> Result<Map, String> {
    let mut map = serving(Scheme::Range(Vec::new()), 4, 3);
    let mut prng = Prng(seed);
    for _ in 0..300 {
        let old = map.clone();
        let change = any_change(&map, &mut prng);
        let outcome = map.apply(change.clone());
        if let Some(violation) = violation(&old, &map, &change, &outcome) {
            return Err(format!("seed {seed}: {violation}: {change:?} on\n{old}"));
        }
    }
    Ok(map)
}

#[test]
fn map_random_changes_keep_invariants() {
    let maps = (0..20).map(|seed| random_run(seed).unwrap());
    assert!(
        maps.map(|map| map.partitions.len()).max() > Some(2),
        "no random run has produced more than two partitions"
    );
    for bug in ["map/open-group-given-up", "map/old-range-kept"] {
        mutation::ON.set(Some(bug));
        assert!((0..40).any(|seed| random_run(seed).is_err()), "{bug}");
    }
}

#[test]
fn partition_of_any_key_contains_key() {
    let maps = (0..10)
        .map(|seed| random_run(seed).unwrap())
        .chain([serving(Scheme::Hash(7), 3, 3)]);
    for map in maps {
        for key in (0..10).flat_map(|len| {
            [
                vec![b'a'; len],
                [vec![b'a'; len], vec![0]].concat(),
                vec![255; len],
            ]
        }) {
            assert!(
                map.partition_of(&key).unwrap().span.contains(&key),
                "{key:?} in {map}"
            );
        }
        assert_eq!(Map::decode(map.clone().into_bytes().unwrap()), Ok(map));
    }
}

fn loads(map: &Map) -> Vec<usize> {
    let load = |host| {
        map.partitions
            .iter()
            .filter(|it| map.groups[&it.group].hosts().contains(&host))
            .count()
    };
    map.active_hosts().map(load).collect()
}

fn is_even(map: &Map) -> bool {
    let loads = loads(map);
    loads
        .iter()
        .all(|one| loads.iter().all(|other| *one <= other + 1))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn plan_new_host_moves_only_its_share(slots in 1..60_u32, count in 3..8_u64, copies in 1..=3_usize) {
        let mut map = serving(Scheme::Hash(slots), count, copies);
        prop_assert!(is_even(&map) && Plan::of(&map).moves().is_empty());
        map.apply(Change::AddHost { host: NodeId(9), address: String::new() }).unwrap();
        let plan = Plan::of(&map);
        prop_assert!(plan.moves().iter().all(|step| step.to == NodeId(9)));
        prop_assert_eq!(plan.moves().len(), slots as usize * copies / (count as usize + 1));
        let before = map.partitions.clone();
        map.apply(Change::Move(plan.moves().to_vec())).unwrap();
        prop_assert!(is_even(&map));
        prop_assert_eq!(before, map.partitions, "no key changes its partition");
    }

    #[test]
    fn plan_any_map_empties_draining_hosts_and_balances(seed: u64) {
        let mut map = random_run(seed).unwrap();
        map.clone().apply(Change::Move(Plan::of(&map).moves().to_vec())).unwrap();
        complete(&mut map);
        map.apply(Change::Move(Plan::of(&map).moves().to_vec())).unwrap();
        prop_assert!(Plan::of(&map).moves().is_empty(), "moves in progress count as done");
        complete(&mut map);
        prop_assert!(is_even(&map), "{}", map);
        for host in hosts(6).into_iter().filter(|host| map.is_draining(*host)).collect::<Vec<_>>() {
            map.apply(Change::RemoveHost(host)).unwrap();
        }
    }
}

#[test]
fn display_plan_and_map_match_expected_text() {
    let mut map = serving(Scheme::Range(vec!["g".into()]), 4, 3);
    assert_eq!(Plan::of(&map).to_string(), "nothing has to move");
    map.apply(Change::Drain(NodeId(3))).unwrap();
    let plan = Plan::of(&map);
    let shown = "a vote on the map moves from host 3 to host 4\ngroup 1000000 moves from host 3 to host 4\n\
                 replicas: host 1 2 -> 2, host 2 2 -> 2, host 3 1 -> 0, host 4 1 -> 2";
    assert_eq!(plan.to_string(), shown);
    map.apply(Change::Move(plan.moves()[1..].to_vec())).unwrap();
    map.apply(Change::Split {
        at: "p".into(),
        initial_members: hosts(2),
    })
    .unwrap();
    let shown = r#"epoch 8, decided on 1, 2, 3
"".."g": group 1000000 on 1, 2, 4 (joining: 4) (leaving: 3)
"g"..: group 1000001 on 1, 2, 4; splits at "p" into group 1000002 on 1, 2, 4 (joining: 4) (bootstrapping)"#;
    assert_eq!(map.to_string(), shown);
}

#[test]
fn apply_invalid_change_fails_with_remedy() {
    let ranges = serving(Scheme::Range(Vec::new()), 3, 3);
    let group = Map::FIRST_GROUP;
    let split = |at: Vec<u8>, initial_members| Change::Split {
        at: at.into(),
        initial_members: hosts(initial_members),
    };
    let step = |from, to| {
        Change::Move(vec![Move {
            group,
            from: NodeId(from),
            to: NodeId(to),
        }])
    };
    let cases = [
        (
            &serving(Scheme::Hash(4), 3, 3),
            split(vec![1], 3),
            "fixed partitions do not split",
        ),
        (
            &ranges,
            split(vec![1; Map::CUT_BYTES_MAX + 1], 3),
            "keys of 1024 bytes",
        ),
        (&ranges, split(vec![1], 1), "no majority"),
        (&ranges, step(1, 2), "it is on 1, 2, 3; plan again"),
        (&ranges, step(1, 4), "there is no host 4; add it first"),
        (
            &ranges,
            Change::Drain(NodeId(1)),
            "2 hosts are left for 3 replicas",
        ),
        (&ranges, Change::RemoveHost(NodeId(1)), "drain it"),
        (
            &ranges,
            Change::AddHost {
                host: NodeId(4),
                address: "x".repeat(256),
            },
            "addresses of 255 bytes",
        ),
        (&Map::default(), Change::Drain(NodeId(1)), "no map yet"),
    ];
    for (map, change, words) in cases {
        let error = map.clone().apply(change).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

/// Logs and snapshots of released versions hold these bytes.
#[test]
fn encoding_matches_released_bytes() {
    let split = Change::Split {
        at: "p".into(),
        initial_members: hosts(2),
    };
    assert_eq!(split.into_bytes().unwrap(), b"\x05\x01p\x02\x01\x02"[..]);
    let map = serving(Scheme::Hash(1), 1, 1).into_bytes().unwrap();
    let partition = b"\x01\x01\x00\x01\xc0\x84\x3d\x00";
    let groups = b"\x02\x00\x02\x01\x01\x01\x00\x00\xc0\x84\x3d\x02\x01\x01\x01\x00\x00";
    assert_eq!(
        map,
        [&b"\x03\x01\x01\x00\x00"[..], partition, groups, b"\x01"].concat()
    );
}
