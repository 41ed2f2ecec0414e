//! Round-trip tests: for each serde attribute, a value either decodes to an equal value or is
//! rejected when it is encoded.

mod attributes;
#[cfg(feature = "json")]
mod json;
mod limits;
#[cfg(feature = "protobuf")]
mod protobuf;

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::BytesMut;
use quorate_serde_check::round_trip::Format;
use quorate_serde_check::round_trip::schema::Schema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::attributes::*;
use crate::encoding::serde_snapshot::write_checked;
use crate::{DecodeBudget, NodeId, Payload, Prng, SerdeSnapshot, Snapshot};

trait Value:
    Serialize + DeserializeOwned + Random + Clone + PartialEq + Debug + Send + 'static
{
}

impl<T: Serialize + DeserializeOwned + Random + Clone + PartialEq + Debug + Send + 'static> Value
    for T
{
}

const SEEDS: u64 = 200;

/// Asserts that `value` is accepted exactly if it round-trips in plain postcard, and that the bytes
/// are equal. Returns the error, if any.
fn postcard_refusal<T: Value>(value: &T) -> Option<String> {
    let round_trips =
        |bytes: &Vec<u8>| postcard::take_from_bytes::<T>(bytes) == Ok((value.clone(), &[][..]));
    let expected = postcard::to_allocvec(value).ok().filter(round_trips);
    let mut payload = BytesMut::new();
    let mut snapshot = Vec::new();
    let encoded = value.encode(&mut payload);
    let written = SerdeSnapshot(value.clone()).write_to(&mut snapshot);
    assert_eq!(
        encoded.is_ok().then(|| payload.to_vec()),
        expected,
        "{value:?}: {encoded:?}"
    );
    assert_eq!(
        written.is_ok().then_some(snapshot),
        expected,
        "{value:?}: {written:?}"
    );
    if let Some(bytes) = expected {
        let limited = T::decode_limited(bytes.into(), &DecodeBudget::new(0));
        assert_eq!(limited.as_ref(), Ok(value));
    }
    encoded.err().map(|error| error.0)
}

/// Checks random values of `T`, alone and nested. Some error must mention `attribute`. If
/// `attribute` is empty, no value may be rejected.
fn check<T: Value>(attribute: &str) {
    let mut refusals = Vec::new();
    for seed in 0..SEEDS {
        let prng = &mut Prng::of(seed, NodeId(1));
        refusals.extend(postcard_refusal(&T::random(prng)));
        postcard_refusal(&Nested::<T>::random(prng));
        #[cfg(feature = "json")]
        json::json_refusal(&T::random(prng));
    }
    let name = std::any::type_name::<T>();
    assert_eq!(
        refusals.is_empty(),
        attribute.is_empty(),
        "{name}: {:?}",
        refusals.first()
    );
    assert!(
        refusals.iter().all(|refusal| refusal.contains(name)),
        "{refusals:?}"
    );
    assert!(
        attribute.is_empty() || refusals.iter().any(|it| it.contains(attribute)),
        "{name}: {:?}",
        refusals[0]
    );
}

#[test]
fn postcard_supported_attributes_are_accepted() {
    check::<Plain>("");
    check::<SkippedFields>("");
    check::<Renamed>("");
    check::<RenamedOneWay>("");
    check::<With>("");
    check::<Converted>("");
    check::<Transparent>("");
}

#[test]
fn skipped_fields_round_trip_or_are_rejected() {
    check::<Delete>("`Delete::force`, `skip_serializing_if`");
    check::<SkipIfInTuple>("`skip_serializing_if`");
    check::<NotWritten>("`skip_serializing`");
    check::<NotRead>("`skip_deserializing`");
    check::<Crossed>("`skip_deserializing`");
    check::<OneSidedWith>("`serialize_with`");
}

#[test]
fn skipped_variants_round_trip_or_are_rejected() {
    check::<Bank>("`Bank::Deposit`, an earlier variant has `skip`");
    check::<SkippedLast>("`skip`");
    check::<VariantNotWritten>("`skip_serializing`");
    check::<VariantNotRead>("`skip_deserializing`");
    check::<AliasHidesSkip>("an earlier variant has `skip`");
}

#[test]
fn postcard_self_describing_types_are_rejected() {
    check::<Flattened>("`flatten`");
    check::<Untagged>("`untagged`");
    check::<OneUntagged>("`untagged`");
    check::<Tagged>("`tag`");
    check::<Adjacent>("`content`");
    check::<Document>("`serde_json::value::Value`");
}

/// Values that match their schema are not decoded again, so a large state needs no second copy.
#[test]
fn plain_types_match_their_schema() {
    type Child = Result<Option<Box<Tree>>, ()>;
    #[derive(Serialize, Deserialize)]
    struct Tree(BTreeMap<core::net::IpAddr, (std::time::Duration, Child)>);

    fn matches<T: Serialize + DeserializeOwned + 'static>(value: &T) {
        let schema = Schema::of::<T>(Format::Postcard);
        let mismatch = write_checked(
            value,
            schema,
            Format::Postcard,
            &mut std::io::sink(),
            &mut None,
        )
        .unwrap();
        assert!(mismatch.is_none(), "{mismatch:?}");
    }
    let tree =
        |inner| Tree([([127, 0, 0, 1].into(), (std::time::Duration::MAX, Ok(inner)))].into());
    matches(&(0..200).fold(tree(None), |inner, _| tree(Some(Box::new(inner)))));
    for seed in 0..SEEDS {
        let prng = &mut Prng::of(seed, NodeId(1));
        matches(&Nested::<Plain>::random(prng));
        matches(&(
            SkippedFields::random(prng),
            Renamed::random(prng),
            With::random(prng),
        ));
        matches(&(
            Converted::random(prng),
            Transparent::random(prng),
            bytes::Bytes::new(),
        ));
    }
}
