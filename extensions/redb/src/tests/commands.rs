//! The forms of commands in the log, in JSON and in the checks of types.

use bytes::Bytes;
use quorate::machine::Json;
use quorate_consensus_api::{Outbox, Payload, Raw, SerdePayload};
use quorate_partitions::{DiskPartition, KeyRange};
use quorate_serde_check::Reads;

use super::*;
use crate::SerdeCommand;

type Own = (String, Change);

/// Returns each of the crate's own commands.
pub(super) fn internal_commands() -> [Command<Own>; 4] {
    let state = Temporary::<Accounts>::new();
    sample_commands()
        .into_iter()
        .for_each(|it| _ = state.run(it));
    let page = state.copy_range(&KeyRange::all(), 1 << 10);
    [
        state.next_timer().unwrap().unwrap().1,
        Redb::<Accounts>::acknowledge(3),
        page.unwrap().unwrap().command,
        Redb::<Accounts>::delete_range(KeyRange::new("a", "b")),
    ]
}

#[test]
fn user_command_has_bytes_and_json_of_its_own_type() {
    let own = ("ann".to_owned(), Change::Add(5));
    let wrapped = Command::from(own.clone());
    assert_eq!(wrapped.clone().into_bytes(), own.clone().into_bytes());
    let in_json = Command::from(Json(own.clone()));
    let text = r#"["ann",{"Add":5}]"#;
    assert_eq!(serde_json::to_string(wrapped.as_serde()).unwrap(), text);
    assert_eq!(serde_json::to_string(in_json.as_serde()).unwrap(), text);
    assert_eq!(in_json.into_bytes().unwrap(), text);
    let parsed = Command::<Own>::from_serde(serde_json::from_str(text).unwrap());
    assert_eq!(parsed.into_inner(), Some(own));
}

#[test]
fn internal_commands_are_refused_and_have_no_json_input() {
    for command in internal_commands() {
        assert!(Redb::<Accounts>::is_internal_command(&command));
        let shown = serde_json::to_string(command.as_serde()).unwrap();
        assert!(serde_json::from_str::<SerdeCommand<Own>>(&shown).is_err());
    }
    assert!(!Redb::<Accounts>::is_internal_command(
        &sample_commands()[0]
    ));
}

#[test]
fn user_bytes_that_equal_internal_command_stay_user_command() {
    for internal in internal_commands() {
        let raw = Raw(internal.into_bytes().unwrap());
        let bytes = Command::from(raw.clone()).into_bytes().unwrap();
        assert_eq!(Command::decode(bytes).unwrap().into_inner(), Some(raw));
    }
}

#[test]
fn checks_between_versions_see_variants_of_user() {
    #[derive(PartialEq, Serialize, Deserialize)]
    enum Old {
        Add(u64),
    }
    #[derive(PartialEq, Serialize, Deserialize)]
    enum New {
        Add(u64),
        Reset,
    }
    fn check<O: Payload, N: Payload>(wrap: fn(New) -> N) {
        let old = Command::<O>::schema();
        assert_eq!(old.reads(&Command::<N>::schema()), Reads::KnownVariants);
        let edits = Command::<N>::type_schema().edits_since(&Command::<O>::type_schema());
        assert_eq!(edits.len(), 1);
        let is_known = |bytes: Bytes| Command::<N>::is_known_to(&old, &bytes);
        let encoded = |new| Command::from(wrap(new)).into_bytes().unwrap();
        assert!(is_known(encoded(New::Add(1))));
        assert!(!is_known(encoded(New::Reset)));
        for command in internal_commands() {
            assert!(is_known(command.into_bytes().unwrap()));
        }
    }
    check::<Old, New>(|new| new);
    check::<Json<Old>, Json<New>>(Json);
}
