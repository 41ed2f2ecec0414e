//! Tests of the kinds of each shape of value.

use quorate_consensus_api::Raw;
use serde::{Deserialize, Serialize};

use super::declared::variants;
use super::variant::name;
use super::*;

#[derive(Serialize, Deserialize)]
enum Plain {
    Unit,
    Newtype(Option<u8>),
    Tuple(u8, u8),
    #[serde(rename = "renamed")]
    Struct {
        id: u8,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Internal {
    Struct { id: u8 },
    Map(BTreeMap<String, String>),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", content = "body")]
enum Adjacent {
    Unit,
    Newtype(u8),
}

#[derive(Serialize, Deserialize)]
struct Wrapper(Plain);

#[derive(Serialize, Deserialize)]
struct Record<T> {
    first: T,
}

/// Returns the table for `commands`, whose responses have no variants.
fn table<T: Payload>(command: Classifier, commands: impl IntoIterator<Item = T>) -> String {
    let response = Classifier::by_serde::<()>();
    let encoded: Vec<_> = commands
        .into_iter()
        .map(|command| command.into_bytes().unwrap())
        .collect();
    let empty = Bytes::new();
    let applied = encoded.iter().map(|command| (command, &empty));
    let table = Kinds { command, response }.count(applied).to_string();
    table.lines().map(str::trim).collect::<Vec<_>>().join("; ")
}

#[test]
fn name_of_enum_is_its_variant_in_each_representation() {
    for (found, expected) in [
        (name(&Plain::Unit), "Unit"),
        (name(&Plain::Newtype(Some(1))), "Newtype"),
        (name(&Plain::Tuple(1, 2)), "Tuple"),
        (name(&Plain::Struct { id: 1 }), "renamed"),
        (name(&Wrapper(Plain::Unit)), "Unit"),
        (name(&Internal::Struct { id: 1 }), "Struct"),
        (name(&Internal::Map(BTreeMap::new())), "Map"),
        (name(&Adjacent::Unit), "Unit"),
        (name(&Adjacent::Newtype(1)), "Newtype"),
        (name(&true), "true"),
    ] {
        assert_eq!(found.as_deref(), Some(expected));
    }
}

#[test]
fn name_of_result_or_option_includes_inner_variant() {
    for (found, expected) in [
        (name(&Ok::<u8, ()>(1)), "Ok"),
        (name(&Err::<(), _>(Plain::Unit)), "Err(Unit)"),
        (name(&Err::<(), _>("text")), "Err"),
        (name(&Ok::<_, ()>(None::<u8>)), "Ok(None)"),
        (
            name(&Ok::<_, ()>(Some(Internal::Struct { id: 1 }))),
            "Ok(Some(Struct))",
        ),
    ] {
        assert_eq!(found.as_deref(), Some(expected));
    }
}

#[test]
fn name_never_comes_from_data() {
    let first = "text".to_owned();
    for found in [
        name("text"),
        name(&1_u128),
        name(&[Plain::Unit]),
        name(&Record { first }),
        name(&Record { first: "text" }),
        name(&Record { first: Plain::Unit }),
        name(&BTreeMap::from([("type", "text")])),
        name(&serde_json::json!({ "type": "text" })),
    ] {
        assert_eq!(found, None);
    }
}

#[test]
fn variants_are_listed_only_if_they_are_exact() {
    #[derive(Deserialize)]
    enum Aliased {
        #[serde(alias = "Old")]
        New,
    }

    let plain = ["Unit", "Newtype", "Tuple", "renamed"];
    assert_eq!(variants::<Plain>(), plain);
    assert_eq!(variants::<Wrapper>(), plain);
    assert_eq!(variants::<Internal>(), ["Struct", "Map"]);
    assert_eq!(variants::<Adjacent>(), ["Unit", "Newtype"]);
    assert_eq!(variants::<Aliased>(), [""; 0]);
    assert_eq!(variants::<Record<String>>(), [""; 0]);
    assert_eq!(variants::<u64>(), [""; 0]);
}

#[test]
fn table_of_enum_shows_counts_and_absent_variants() {
    let commands = || [Plain::Unit, Plain::Tuple(1, 2), Plain::Unit];
    assert_eq!(
        table(Classifier::by_serde::<Plain>(), commands()),
        "1  Tuple -> _; 2  Unit -> _; never  Newtype; never  renamed"
    );
    let numbered = table(Classifier::by_schema::<Plain>(), commands());
    let expected =
        "2  variant 0 -> _; 1  variant 2 -> _; never  variant 1; never  variant 3; to see";
    assert!(numbered.starts_with(expected), "{numbered}");
}

#[test]
fn table_of_other_payloads_has_one_kind() {
    let record = Record { first: Plain::Unit };
    let classifier = Classifier::by_serde::<Record<Plain>>();
    assert_eq!(table(classifier, [record]), "1  _ -> _");
    let raw = || [Raw("a".into()), Raw("b".into())];
    assert_eq!(table(Classifier::by_serde::<Raw>(), raw()), "2  _ -> _");
    assert!(table(Classifier::by_schema::<Raw>(), raw()).starts_with("2  _ -> _; to see"));
    assert!(table(Classifier::by_schema::<u8>(), [1_u8, 2]).starts_with("2  _ -> _; to see"));
}
