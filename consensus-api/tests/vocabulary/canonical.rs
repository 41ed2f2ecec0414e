//! Tests of the canonical encoding of serde snapshots, which the initial members of a cluster
//! compare.

use std::collections::{BTreeMap, HashMap, HashSet};

use proptest::prelude::*;
use quorate_consensus_api::{SerdeSnapshot, Snapshot};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn digest<T: Serialize + DeserializeOwned + Clone + Send + 'static>(state: &T) -> Vec<u8> {
    let mut digest = Vec::new();
    SerdeSnapshot(state.clone())
        .write_canonical(&mut digest)
        .expect("the state can be serialized");
    digest
}

type Nested = (Vec<Option<u8>>, BTreeMap<u8, Vec<u8>>, String);

#[test]
fn digest_of_hash_collections_in_any_order_is_equal() {
    let state = || {
        let set = || (0..100).collect::<HashSet<u32>>();
        (
            Box::new(set()),
            (0..100)
                .map(|key| (key, set()))
                .collect::<HashMap<u32, _>>(),
        )
    };
    assert_eq!(digest(&state()), digest(&state()));
}

/// Members compare digests across releases, and 0.1.3 takes such a slice for a set.
#[test]
fn digest_of_slice_of_hash_sets_ignores_its_order() {
    let slice = |numbers: [u8; 2]| Box::<[_]>::from(numbers.map(|it| HashSet::from([it])));
    assert_eq!(digest(&(slice([1, 2]),)), digest(&(slice([2, 1]),)));
}

#[test]
fn digest_of_the_same_bytes_in_another_order_differs() {
    let accounts = |first, second| digest(&HashMap::from([('a', first), ('b', second)]));
    assert_ne!(accounts(7, 5), accounts(5, 7));
    assert_ne!(digest(&vec![1, 2]), digest(&vec![2, 1]));
    let sets = |first, second| digest(&vec![HashSet::from([first]), HashSet::from([second])]);
    assert_ne!(sets(1, 2), sets(2, 1));
}

fn small() -> impl Strategy<Value = Nested> {
    let bytes = prop::collection::vec(0..2_u8, 0..2);
    let options = prop::collection::vec(prop::option::of(0..2_u8), 0..3);
    (
        options,
        prop::collection::btree_map(0..2_u8, bytes, 0..2),
        "a?",
    )
}

proptest! {
    #[test]
    fn digests_are_equal_exactly_when_values_are_equal(one in small(), other in small()) {
        prop_assert_eq!(digest(&one) == digest(&other), one == other);
    }
}
