//! Tests of [`PayloadSchema`]: which changes to a type change its schema, and that deriving
//! terminates for every type.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::Duration;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde::{Deserialize, Deserializer, Serialize};

use super::recorder::record;
use super::*;

/// Defines a type named `Command` in a block of its own, and evaluates to the type's schema.
macro_rules! schema_of {
    ($($definition:tt)+) => {{
        #[derive(Deserialize)]
        #[allow(dead_code, reason = "only its schema is used")]
        $($definition)+
        record::<Command>()
    }};
}

/// Returns which values of `second` the schema `first` can decode, and the reverse.
fn reads(first: &PayloadSchema, second: &PayloadSchema) -> [Reads; 2] {
    [first.reads(second), second.reads(first)]
}

#[test]
fn schema_of_types_with_equal_encoding_is_equal() {
    #[derive(Deserialize)]
    struct Id(#[allow(dead_code, reason = "only its schema is used")] u64);
    let first = schema_of!(
        struct Command {
            job: String,
            tags: BTreeMap<String, u32>,
            owner: (u64, Option<u8>),
            data: Vec<u8>,
        }
    );
    assert!(first.is_known(), "{first:?}");
    let renamed = schema_of!(
        struct Command {
            name: Box<str>,
            labels: BTreeMap<String, u32>,
            id: Id,
            #[serde(default)]
            level: Option<u8>,
            data: BTreeSet<u8>,
            nothing: (),
        }
    );
    assert_eq!(first, renamed);
    assert_eq!(
        (PayloadSchema::decode(&first.encode()), first.digest()),
        (renamed.clone(), renamed.digest())
    );
}

#[test]
fn schema_with_changed_field_is_incompatible() {
    let first = schema_of!(
        enum Command {
            Add { job: String },
        }
    );
    let longer = schema_of!(
        enum Command {
            Add {
                job: String,
                #[serde(default)]
                urgency: u8,
            },
        }
    );
    let wider = schema_of!(
        enum Command {
            Add { job: Vec<String> },
        }
    );
    for other in [longer, wider] {
        assert_eq!(reads(&first, &other), [Reads::Nothing; 2]);
    }
}

#[test]
fn schema_with_appended_variant_reads_known_variants() {
    let first = schema_of!(
        enum Command {
            Add(String),
            Clear,
        }
    );
    let second = schema_of!(
        enum Command {
            Push(String),
            #[serde(alias = "Clear")]
            Empty,
            AddAt {
                job: String,
                at: Duration,
            },
        }
    );
    assert_eq!(reads(&first, &second), [Reads::KnownVariants, Reads::All]);
    assert!(first.knows(&[0, 1, b'a']) && first.knows(&[1]) && !first.knows(&[2, 0, 0, 0]));
    assert!(second.knows(&[2, 0, 0, 0]) && !second.knows(&[3]));
}

/// Enums nested in a command.
mod inner {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) enum First {
        Low,
        High { by: u8 },
    }

    #[derive(Serialize, Deserialize)]
    pub(super) enum More {
        Low,
        High { by: u8 },
        Highest(Box<Self>),
    }

    #[derive(Serialize, Deserialize)]
    pub(super) enum Other {
        Low,
        High { by: u16 },
    }

    #[derive(Serialize, Deserialize)]
    pub(super) enum Command<U> {
        Clear,
        Add {
            jobs: Vec<(String, Option<U>)>,
            at: u64,
        },
    }
}

#[test]
fn schema_compares_variants_of_nested_enums() {
    use inner::{Command, First, More, Other};
    let first = record::<Command<First>>();
    let more = record::<Command<More>>();
    assert_eq!(
        reads(&first, &record::<Command<Other>>()),
        [Reads::Nothing; 2]
    );
    assert_eq!(reads(&first, &more), [Reads::KnownVariants, Reads::All]);
    let jobs = |urgency| vec![("a".to_owned(), None), ("b".to_owned(), Some(urgency))];
    let bytes = |urgency| {
        postcard::to_allocvec(&Command::Add {
            jobs: jobs(urgency),
            at: 300,
        })
        .unwrap()
    };
    assert!(first.knows(&bytes(More::Low)) && first.knows(&bytes(More::High { by: 1 })));
    assert!(!first.knows(&bytes(More::Highest(Box::new(More::Low)))));
    assert!(more.knows(&bytes(More::Highest(Box::new(More::Low)))));
}

#[derive(Deserialize)]
#[serde(untagged)]
#[allow(dead_code, reason = "only its schema is used")]
enum Untagged {
    Number(u64),
}

enum Panics {}

impl<'de> Deserialize<'de> for Panics {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        panic!("deserializing a placeholder panics")
    }
}

#[test]
fn schema_of_untagged_or_panicking_type_is_unknown() {
    let open = schema_of!(
        enum Command {
            Clear,
            Set(u8, Untagged, u64),
            Add(u64),
        }
    );
    let other = |wide: bool| {
        let set = if wide { Part::U64 } else { Part::U8 };
        PayloadSchema {
            rules: vec![
                vec![vec![Part::Enum(1)]],
                vec![vec![], vec![set, Part::Text], vec![Part::U64]],
            ],
            ..PayloadSchema::default()
        }
    };
    assert_eq!(reads(&open, &other(false)), [Reads::All; 2]);
    assert_eq!(reads(&open, &other(true)), [Reads::Nothing; 2]);
    assert!(open.knows(&[1, 0, 99, 99]) && !open.knows(&[3]));
    assert_eq!(record::<Untagged>(), PayloadSchema::default());
    assert_eq!(record::<Panics>(), PayloadSchema::default());
    assert_eq!(reads(&open, &PayloadSchema::default()), [Reads::All; 2]);
    assert!(PayloadSchema::default().knows(&[1, 2, 3]));
    assert_eq!(
        (
            PayloadSchema::default().digest(),
            PayloadSchema::decode(&[1, 1, 1, 99])
        ),
        (0, PayloadSchema::default())
    );
}

#[derive(Serialize, Deserialize)]
struct Tree {
    name: String,
    below: Vec<Tree>,
    next: Option<Box<Tree>>,
}

#[derive(Deserialize)]
#[allow(dead_code, reason = "only its schema is used")]
enum Endless {
    Of(Box<Endless>, Box<Endless>),
}

#[derive(Clone, Serialize, Deserialize, Debug)]
enum Sum {
    Of(Box<Sum>, Box<Sum>),
    Each(BTreeMap<u8, Sum>),
    Number(i64),
    #[serde(alias = "Real")]
    Float(f64),
    Named {
        name: String,
        is: Result<Option<char>, (u128, [i8; 3])>,
    },
}

/// Covers recursive types, large types, and types that accept only certain values.
#[test]
fn schema_of_recursive_or_large_type_terminates() {
    let tree = |name: &str, below| Tree {
        name: name.to_owned(),
        below,
        next: None,
    };
    let deep = tree("a", vec![tree("b", vec![tree("c", vec![])])]);
    assert!(record::<Tree>().is_known());
    assert!(record::<Tree>().knows(&postcard::to_allocvec(&deep).unwrap()));
    assert_eq!(record::<[[[u64; 32]; 32]; 32]>(), PayloadSchema::default());
    assert!(record::<(NonZeroU32, char)>().is_known());
    assert_eq!(
        record::<Endless>().rules[1],
        [[Part::Enum(1), Part::Unknown]]
    );
    assert_eq!(record::<Sum>().rules[1].len(), 5);
    assert!(
        !record::<Sum>()
            .rules
            .concat()
            .concat()
            .contains(&Part::Unknown)
    );
}

fn sums() -> impl Strategy<Value = Sum> {
    let leaf = prop_oneof![
        any::<i64>().prop_map(Sum::Number),
        any::<f64>().prop_map(Sum::Float),
        (
            any::<String>(),
            any::<Result<Option<char>, (u128, [i8; 3])>>()
        )
            .prop_map(|(name, is)| Sum::Named { name, is }),
    ];
    leaf.prop_recursive(4, 32, 3, |sum| {
        prop_oneof![
            (sum.clone(), sum.clone())
                .prop_map(|(one, other)| Sum::Of(Box::new(one), Box::new(other))),
            btree_map(any::<u8>(), sum, 0..3).prop_map(Sum::Each),
        ]
    })
}

proptest! {
    #[test]
    fn skip_own_value_consumes_exactly_its_bytes(sum in sums(), then in any::<u8>()) {
        let schema = record::<Sum>();
        let bytes = postcard::to_allocvec(&(sum, then)).unwrap();
        let mut rest = &bytes[..];
        prop_assert!(schema.skip_rule(0, 0, &mut rest, 0).is_ok());
        prop_assert_eq!(rest, [then]);
    }

    /// Schemas and commands from other members are arbitrary bytes from the network.
    #[test]
    fn schema_and_value_from_random_bytes_never_panic(schema in vec(0_u8..24, 0..200), value in vec(any::<u8>(), 0..200)) {
        let schema: PayloadSchema = PayloadSchema::decode(&schema);
        let sums = PayloadSchema::of::<Sum>();
        let _ = (schema.knows(&value), sums.knows(&value), reads(&schema, &sums), schema.is_known());
    }
}

#[test]
fn names_follow_grammar_and_leave_its_digest_unchanged() {
    let grammar = record::<Sum>();
    let schema = PayloadSchema::of::<Sum>();
    assert_eq!(schema.digest(), grammar.digest());
    assert_eq!(
        schema.encode(),
        [grammar.encode(), schema.named().encode()].concat()
    );
    assert_eq!(PayloadSchema::decode(&schema.encode()), schema);
}
