//! The reader of `origin.json`, in every format that a release has written.
//!
//! | format | fixture in `tests/released/data` |
//! |---|---|
//! | only `cluster`, `id`, `joins` and `members`, by 0.1.1 | `0896e3d/etcd-raft.tar.xz` |
//! | all fields of [`Origin`] | `15e0f06/etcd-multi-paxos.tar.xz` |

use serde_json::{Map, Value, json};

use super::origin::{Evidence, Origin};

/// Decodes the file. Returns `None` if it is empty, as an interrupted first start of 0.1.1 leaves
/// it.
pub(super) fn decode_origin(bytes: &[u8]) -> serde_json::Result<Option<Origin>> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let mut fields: Map<String, Value> = serde_json::from_slice(bytes)?;
    // A cluster that 0.1.1 has bootstrapped keeps the ID that its name determines.
    for (name, default) in [
        ("evidence", json!(Evidence::Flags)),
        ("has_random_id", json!(false)),
        ("was_forced", json!(false)),
    ] {
        fields.entry(name).or_insert(default);
    }
    serde_json::from_value(fields.into()).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_with_four_fields_keeps_cluster_id_of_its_name() {
        let text = r#"{"cluster": "a", "id": 7, "joins": true, "members": [[7, "b:1"]]}"#;
        let origin = decode_origin(text.as_bytes()).unwrap().unwrap();
        assert_eq!(
            (origin.has_random_id, origin.was_forced, origin.evidence),
            (false, false, Evidence::Flags)
        );
    }
}
