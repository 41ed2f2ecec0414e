//! Tests of the JSON encoding, which supports self-describing types and rejects values that do not
//! round-trip.

use serde_json::json;

use super::*;
use crate::encoding::serde_snapshot::StateFormat;
use crate::{ApplyContext, Json, StateMachine};

/// Asserts that `value` is accepted exactly if it round-trips in plain `serde_json`. Returns the
/// error, if any.
pub(super) fn json_refusal<T>(value: &T) -> Option<String>
where
    T: Serialize + DeserializeOwned + Clone + PartialEq + Debug + Send + 'static,
{
    let round_trips =
        |bytes: &Vec<u8>| serde_json::from_slice::<T>(bytes).is_ok_and(|it| it == *value);
    let expected = serde_json::to_vec(value).ok().filter(round_trips);
    let encoded = Json(value.clone()).into_bytes();
    let mut snapshot = Vec::new();
    let written = <Json<T> as StateFormat<T>>::snapshot(value.clone()).write_to(&mut snapshot);
    assert_eq!(
        encoded.clone().ok().map(Vec::from),
        expected,
        "{value:?}: {encoded:?}"
    );
    assert_eq!(
        written.is_ok().then_some(snapshot),
        expected,
        "{value:?}: {written:?}"
    );
    if let Some(bytes) = expected {
        let limited = Json::<T>::decode_limited(bytes.into(), &DecodeBudget::new(0));
        assert_eq!(limited, Ok(Json(value.clone())));
    }
    encoded.err().map(|error| error.0)
}

#[test]
fn json_self_describing_types_and_floats_are_accepted() {
    for seed in 0..SEEDS {
        let prng = &mut Prng::of(seed, NodeId(1));
        let tagged = (
            Untagged::random(prng),
            OneUntagged::random(prng),
            Tagged::random(prng),
            Adjacent::random(prng),
        );
        let fields = (
            Flattened::random(prng),
            Document::random(prng),
            Delete::random(prng),
        );
        assert_eq!(json_refusal(&(tagged, fields)), None);
        let bits = prng.below(0x7ff << 52);
        assert_eq!(
            json_refusal(&(
                f64::from_bits(bits),
                f32::from_bits((bits % (0xff << 23)) as u32)
            )),
            None
        );
    }
}

#[test]
fn json_lossy_values_are_rejected() {
    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Shadowed {
        Short { x: u32 },
        Long { x: u32, y: u32 },
    }
    #[derive(PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Twins {
        Deposit(u32),
        Withdraw(u32),
    }
    let nested = |depth| (0..depth).fold(json!(1), |inner, _| json!([inner]));
    assert_eq!(json_refusal(&nested(127)), None);
    for (refusal, cause) in [
        (json_refusal(&Some(f64::NAN)), "NaN"),
        (json_refusal(&f32::INFINITY), "infinity"),
        (json_refusal(&Some(None::<u32>)), "`Some(None)`"),
        (json_refusal(&vec![Some(())]), "`Some(())`"),
        (json_refusal(&Some(json!(null))), "`Some(Null)`"),
        (json_refusal(&BTreeMap::from([((1, 2), 3)])), "map keys"),
        (json_refusal(&nested(128)), "nested too deeply"),
        (json_refusal(&Shadowed::Long { x: 1, y: 2 }), "`untagged`"),
        (
            Json(Twins::Withdraw(5))
                .into_bytes()
                .err()
                .map(|error| error.0),
            "`untagged`",
        ),
    ] {
        assert!(
            refusal.as_ref().is_some_and(|it| it.contains(cause)),
            "{cause}: {refusal:?}"
        );
    }
}

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
struct Counter {
    sum: u8,
    #[serde(default)]
    added: u8,
}

impl StateMachine for Counter {
    type Command = Json<u8>;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, Json(add): Json<u8>) {
        self.sum += add;
    }

    crate::snapshot_with_serde!(nonblocking, 0 => Self, 1 => Json<Self>);
}

#[test]
fn snapshot_at_json_version_writes_json_and_accepts_added_field() {
    let state = Counter { sum: 1, added: 2 };
    let mut restored = Counter::default();
    for (version, expected) in [(0, &[1, 2][..]), (1, br#"{"sum":1,"added":2}"#)] {
        let mut bytes = Vec::new();
        state.snapshot_at(version).write_to(&mut bytes).unwrap();
        assert_eq!(bytes, expected);
        Counter::proofread(version, &mut &bytes[..]).unwrap();
    }
    restored.restore(&mut &br#"{"sum":7}"#[..]).unwrap();
    assert_eq!(restored, Counter { sum: 7, added: 0 });
}

#[test]
fn json_variant_that_schema_lacks_is_found_at_any_depth() {
    #[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
    enum Old {
        Unit,
        Nested { inner: Option<Vec<(u8, Old)>> },
        Keyed(BTreeMap<Old, String>),
    }
    let schema = Json::<Old>::schema();
    for (value, is_known) in [
        (json!("Unit"), true),
        (json!("New"), false),
        (json!({"New": 1}), false),
        (
            json!({"Nested": {"inner": [[1, "Unit"]], "added": "New"}}),
            true,
        ),
        (
            json!({"Nested": {"inner": [[1, "Unit"], [2, "New"]]}}),
            false,
        ),
        (json!({"Keyed": {"Unit": "New"}}), true),
        (json!({"Keyed": {"New": "Unit"}}), false),
    ] {
        let bytes = value.to_string();
        let result = Json::<Old>::is_known_to(&schema, bytes.as_bytes());
        assert_eq!(result, is_known, "{value}");
    }
}
