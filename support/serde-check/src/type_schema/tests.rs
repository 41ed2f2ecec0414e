//! Tests of the edits between types, and of the encoding of schemas.

mod random_edits;

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;

use super::EditKind::{AddedField, AddedVariant, Breaking, RemovedField, RemovedVariant};
use super::*;
use crate::round_trip::Format::{Json, Postcard};

/// Defines types that are only deserialized.
macro_rules! types {
    ($($item:item)+) => {
        $(#[derive(Deserialize)]
        #[allow(dead_code, reason = "only the schema is used")]
        $item)+
    };
}

types! {
    struct Transfer { from: u64, to: u64 }
    struct Swapped { to: u64, from: u64 }
    struct Renamed { payer: u64, to: u64 }
    struct Aliased { #[serde(alias = "from")] payer: u64, to: u64 }
    struct Longer { from: u64, fee: u8, to: u64 }
    struct Marked { from: u64, marker: PhantomData<u8>, to: u64 }
    struct Wrapped { transfer: Transfer }
    struct Flattened { #[serde(flatten)] transfer: Transfer }
    enum Order { Pay(Transfer), Cancel }
    enum Appended { Pay(Transfer), Cancel, Close }
    enum Prepended { Close, Pay(Transfer), Cancel }
    #[serde(tag = "op")] enum Tagged { Pay(Transfer), Cancel }
    enum Nested { Pay(Swapped), Cancel }
    struct Tree<T> { value: T, children: Vec<Tree<T>> }
}

fn edits<Old, New>(format: Format) -> Vec<(EditKind, String)>
where
    Old: DeserializeOwned + 'static,
    New: DeserializeOwned + 'static,
{
    let old = TypeSchema::decode(&TypeSchema::of::<Old>(format).encode());
    let edits = TypeSchema::of::<New>(format).edits_since(&old);
    edits.iter().map(|it| (it.kind, it.to_string())).collect()
}

/// Asserts the first edit from each old type to each new type.
macro_rules! assert_edits {
    ($format:ident: $($old:ty => $new:ty $(: $kind:ident $text:literal)?;)+) => {$(
        let first = edits::<$old, $new>($format).into_iter().next();
        let expected: &[(EditKind, String)] = &[$(($kind, $text.to_owned()))?];
        assert_eq!(first.as_slice(), expected, stringify!($old => $new));
    )+};
}

#[test]
fn postcard_permits_only_edits_that_keep_positions() {
    assert_edits! { Postcard:
        Transfer => Renamed;
        Transfer => (u64, u64);
        Transfer => Marked;
        Transfer => Wrapped;
        Wrapped => Transfer;
        BTreeSet<u8> => BTreeSet<(u8,)>;
        Vec<(u8, u8)> => BTreeMap<u8, u8>: Breaking "it was a list, and is now a map";
        Vec<Vec<u8>> => Vec<BTreeSet<u8>>: Breaking "`[]` was a list, and is now a set";
        Tree<u8> => Tree<u8>;
        Order => Appended: AddedVariant "`Close` is new";
        Appended => Order: RemovedVariant "`Close` is missing";
        Order => Prepended: Breaking "`Close` is now in the place of `Pay`";
        Transfer => Swapped: Breaking "`to` is now in the place of `from`";
        Order => Nested: Breaking "`Pay.to` is now in the place of `Pay.from`";
        Wrapped => Swapped: Breaking "`to` is now in the place of `from`";
        Transfer => Longer: Breaking "`fee` is new";
        Longer => Transfer: Breaking "`fee` is missing";
        Tree<u64> => Tree<i64>: Breaking "`value` was `u64`, and is now `i64`";
        Vec<String> => Vec<Option<String>>: Breaking "`[]` was a string, and is now an option";
    }
}

#[test]
fn json_permits_only_edits_that_keep_names() {
    assert_edits! { Json:
        Transfer => Swapped;
        Transfer => Flattened;
        Order => Prepended: AddedVariant "`Close` is new";
        Order => Tagged: Breaking "it was an enum, and is now a type with `tag` or `untagged`";
        Transfer => Longer: AddedField "`fee` is new";
        Longer => Transfer: RemovedField "`fee` is missing";
        Transfer => Renamed: Breaking "`payer` has replaced `from`";
        Transfer => Aliased: Breaking "`from|payer` was named `from`";
        Transfer => (u64, u64): Breaking "it was a struct of 2 fields, and is now a tuple of 2 fields";
    }
}

#[test]
fn only_known_type_in_postcard_is_complete() {
    assert!(TypeSchema::of::<(Order, Tree<u8>)>(Postcard).is_complete());
    assert!(!TypeSchema::of::<(Order, Tree<Flattened>)>(Postcard).is_complete());
    assert!(!TypeSchema::of::<Order>(Json).is_complete());
    assert!(!TypeSchema::default().is_complete());
}

#[test]
fn other_encoding_is_breaking() {
    let old = TypeSchema::of::<Order>(Postcard);
    let edit = TypeSchema::of_protobuf::<Order>().breaking_edit_since(&old);
    let expected = "it was encoded as postcard, and is now encoded as protobuf";
    assert_eq!(edit.unwrap().to_string(), expected);
}

#[test]
fn schema_matches_golden_bytes() {
    let nodes = b"\x05\0\x07\x02\x01\x03Pay\x02\x01\x06Cancel\x04\
                  \x06\x02\x01\x04from\x03\x01\x02to\x03\x01\x09\x01\x10";
    let expected = [&b"\x01\0\x01"[..], nodes].concat();
    assert_eq!(TypeSchema::of::<Order>(Postcard).encode(), expected);
}

proptest::proptest! {
    #[test]
    fn damaged_schema_is_compared_without_panic(changes: Vec<(usize, u8)>) {
        let schema = TypeSchema::of::<(Appended, Tree<Option<Wrapped>>)>(Postcard);
        let mut bytes = schema.encode();
        for (at, byte) in changes.into_iter().take(3) {
            let at = at % bytes.len();
            bytes[at] = byte % 16;
        }
        let damaged = TypeSchema::decode(&bytes);
        let is_refused = |new: &TypeSchema, old| new.breaking_edit_since(old).is_some();
        let refusals = [is_refused(&schema, &damaged), is_refused(&damaged, &schema)];
        proptest::prop_assert!(damaged != schema || refusals == [false; 2]);
    }
}
