//! Types with each serde attribute, and their random values. A field that is never written has its
//! default value.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};

use crate::Prng;

/// A type that can generate random values of itself.
pub(super) trait Random {
    fn random(prng: &mut Prng) -> Self;
}

fn any<T: Random>(prng: &mut Prng) -> T {
    T::random(prng)
}

/// Implements [`Random`] as a choice among expressions.
macro_rules! random {
    ($prng:ident: $($type:ty = [$($choice:expr),+];)+) => {
        $(impl Random for $type {
            fn random(prng: &mut Prng) -> Self {
                let choices: &[fn(&mut Prng) -> Self] = &[$(|$prng| { let _ = &$prng; $choice }),+];
                choices[prng.below(choices.len() as u64) as usize](prng)
            }
        })+
    };
}

impl<T: Random> Random for Option<T> {
    fn random(prng: &mut Prng) -> Self {
        any::<bool>(prng).then(|| any(prng))
    }
}

impl<T: Random> Random for Vec<T> {
    fn random(prng: &mut Prng) -> Self {
        (0..prng.below(3)).map(|_| any(prng)).collect()
    }
}

impl<T: Random> Random for Nested<T> {
    fn random(prng: &mut Prng) -> Self {
        Self {
            by_name: any::<Vec<T>>(prng)
                .into_iter()
                .map(|it| (any(prng), (any(prng), it)))
                .collect(),
            after: any(prng),
        }
    }
}

macro_rules! types {
    ($($item:item)+) => {
        $(#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)] $item)+
    };
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn signed<S: Serializer>(number: &u32, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_i64((*number).into())
}

mod text {
    use serde::{Deserialize, Deserializer, Serializer, de};

    #[allow(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes a reference"
    )]
    pub(super) fn serialize<S: Serializer>(number: &u32, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(number)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u32, D::Error> {
        String::deserialize(from)?
            .parse()
            .map_err(de::Error::custom)
    }
}

impl From<u32> for Converted {
    fn from(number: u32) -> Self {
        Self { inverted: !number }
    }
}

impl From<Converted> for u32 {
    fn from(converted: Converted) -> Self {
        !converted.inverted
    }
}

types! {
    pub(super) struct Nested<T> { by_name: BTreeMap<String, (bool, T)>, after: Vec<u32> }
    pub(super) enum Plain { Unit, One(u32), Two(bool, String), Other(u32, u32), A { x: Vec<u32> }, B { x: Option<String> } }
    pub(super) struct SkippedFields { #[serde(skip)] cache: u32, #[serde(default)] kept: u32, tuple: SkippedInTuple }
    pub(super) struct SkippedInTuple(u32, #[serde(skip)] u32, bool);
    #[serde(rename_all = "snake_case")]
    pub(super) enum Renamed {
        #[serde(alias = "a", alias = "z")] First { #[serde(alias = "b", rename = "y")] x: u32, z: bool },
        #[serde(rename = "2")] Second(u32),
        #[serde(other)] Unknown,
    }
    pub(super) enum RenamedOneWay { #[serde(rename(serialize = "a"))] First { #[serde(rename(deserialize = "y"))] x: u32 }, Second }
    pub(super) struct With { #[serde(with = "text")] number: u32 }
    #[serde(from = "u32", into = "u32")]
    pub(super) struct Converted { inverted: u32 }
    #[serde(transparent)]
    pub(super) struct Transparent { inner: Vec<String> }

    pub(super) struct Delete {
        #[serde(default, skip_serializing_if = "std::ops::Not::not")] pub(super) force: bool,
        pub(super) limit: Option<u32>,
    }
    pub(super) struct SkipIfInTuple(#[serde(skip_serializing_if = "std::ops::Not::not")] bool, Option<u32>);
    pub(super) struct NotWritten { #[serde(default, skip_serializing)] force: bool, limit: Option<u32> }
    pub(super) struct NotRead { #[serde(skip_deserializing)] force: bool, limit: Option<u32> }
    pub(super) struct Crossed { #[serde(default, skip_serializing)] a: u32, #[serde(skip_deserializing)] b: u32 }
    pub(super) struct OneSidedWith { #[serde(serialize_with = "signed")] number: u32 }

    pub(super) enum Bank { #[serde(skip)] Local, Deposit(u32), Withdraw(u32) }
    pub(super) enum SkippedLast { Deposit(u32), #[serde(skip)] Local }
    pub(super) enum VariantNotWritten { #[serde(skip_serializing)] Old, New(u32) }
    pub(super) enum VariantNotRead { #[serde(skip_deserializing)] Old(u32), New(u32) }
    pub(super) enum AliasHidesSkip { #[serde(skip)] Local, #[serde(alias = "Add")] Deposit(u32), Withdraw(u32) }

    pub(super) struct Flattened { id: u32, #[serde(flatten)] inner: With }
    #[serde(untagged)]
    pub(super) enum Untagged { Number(u32), Text(String), Pair { x: u32, y: u32 } }
    pub(super) enum OneUntagged { Known(u32), #[serde(untagged)] Other(String) }
    #[serde(tag = "type")]
    pub(super) enum Tagged { Add { x: u32 }, Clear }
    #[serde(tag = "type", content = "value")]
    pub(super) enum Adjacent { Add { x: u32 }, Clear, Set(u32) }
    pub(super) struct Document { body: serde_json::Value }
}

random! { p:
    bool = [false, true];
    u32 = [0, 1, 2, p.below(1 << 32) as u32];
    String = [String::new(), "\u{1}".to_owned(), any::<u32>(p).to_string()];
    Plain = [
        Self::Unit, Self::One(any(p)), Self::Two(any(p), any(p)), Self::Other(any(p), any(p)), Self::A { x: any(p) }, Self::B { x: any(p) }
    ];
    SkippedFields = [Self { cache: 0, kept: any(p), tuple: SkippedInTuple(any(p), 0, any(p)) }];
    Renamed = [Self::First { x: any(p), z: any(p) }, Self::Second(any(p)), Self::Unknown];
    RenamedOneWay = [Self::First { x: any(p) }, Self::Second];
    With = [Self { number: any(p) }];
    Converted = [Self { inverted: any(p) }];
    Transparent = [Self { inner: any(p) }];
    Delete = [Self { force: any(p), limit: any(p) }];
    SkipIfInTuple = [Self(any(p), any(p))];
    NotWritten = [Self { force: false, limit: any(p) }];
    NotRead = [Self { force: any(p), limit: any(p) }];
    Crossed = [Self { a: 0, b: any(p) }];
    OneSidedWith = [Self { number: any(p) }];
    Bank = [Self::Local, Self::Deposit(any(p)), Self::Withdraw(any(p))];
    SkippedLast = [Self::Deposit(any(p)), Self::Local];
    VariantNotWritten = [Self::Old, Self::New(any(p))];
    VariantNotRead = [Self::Old(any(p)), Self::New(any(p))];
    AliasHidesSkip = [Self::Local, Self::Deposit(any(p)), Self::Withdraw(any(p))];
    Flattened = [Self { id: any(p), inner: any(p) }];
    Untagged = [Self::Number(any(p)), Self::Text(any(p)), Self::Pair { x: any(p), y: any(p) }];
    OneUntagged = [Self::Known(any(p)), Self::Other(any(p))];
    Tagged = [Self::Add { x: any(p) }, Self::Clear];
    Adjacent = [Self::Add { x: any(p) }, Self::Clear, Self::Set(any(p))];
    Document = [Self { body: serde_json::json!({ "a": [any::<Option<u32>>(p), any::<String>(p)] }) }];
}
