//! Generators that see earlier responses, and the report of the kinds of commands and responses.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::{env, process};

use quorate::Raft;
use quorate::engine::Engine;
use quorate_testkit::Random;
use quorate_testkit::service::{Seen, Service};
use quorate_tests::jobs::{self, DiskJobs};

use super::uploads::{Command, Done, Response, UploadId, Uploads};

fn command_for(random: &mut Random, id: UploadId) -> Command {
    match random.below(3) {
        0 => Command::Begin,
        1 => Command::AddPart(id),
        _ => Command::Complete(id),
    }
}

/// Guesses the ID of an upload.
fn blind(random: &mut Random) -> Command {
    let id = (random.next(), random.below(500), 0);
    command_for(random, id)
}

/// Takes the ID of an upload from a response.
fn informed(random: &mut Random, seen: &Seen<Command, Response>) -> Command {
    match seen.pick(random) {
        Some((_, Ok(Done::Begun(id))) | (Command::AddPart(id), _)) => command_for(random, id),
        _ => Command::Begin,
    }
}

/// Finds the bug in the completion, and finds it again with the same seed.
fn informed_generator_finds_bug_and_seed_repeats<E: Engine>() {
    let service = Service::new_in_memory(Uploads::flawed, informed, Uploads::clone);
    let run = || service.run_seed::<E>(0, <_>::default()).unwrap_err();
    let failed = run();
    assert!(failed.cause.contains("has no first part"), "{failed}");
    assert_eq!(run(), failed);
}

quorate_tests::on_every_engine! { quorate_tests::each: informed_generator_finds_bug_and_seed_repeats }

#[test]
fn blind_generator_misses_bug_and_counts_show_why() {
    let service =
        Service::new_in_memory(Uploads::flawed, |random, _| blind(random), Uploads::clone);
    let counts = service.simulate::<Raft>(0..2);
    assert_eq!(
        counts["Complete -> Err(NotFound)"],
        counts["command Complete"]
    );
    assert_eq!(counts["command Expire"], counts["timers fired"]);
    assert!(!counts.contains_key("response Ok(Completed)"));
    assert!(!counts.contains_key("command Abort"));
    let of_clients = ["command Begin", "command AddPart", "command Complete"];
    let of_clients: u64 = of_clients.iter().map(|key| counts[key]).sum();
    assert_eq!(of_clients, counts["commands applied"]);
}

#[test]
fn passing_test_prints_kinds_although_output_is_captured() {
    let output = process::Command::new(env::current_exe().unwrap())
        .arg("blind_generator_misses_bug_and_counts_show_why")
        .env_remove("RUST_TEST_NOCAPTURE")
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{output:?}");
    for part in [
        "seeds 0..2 on raft\n",
        "  Complete -> Err(NotFound)\n",
        "  Expire -> Ok(Removed)\n",
        "never  Abort\n",
    ] {
        assert!(printed.contains(part), "{part:?} is not in {printed}");
    }
}

#[test]
fn both_constructors_give_same_run() {
    let run = |service: Service<Uploads>| service.run_seed::<Raft>(1, <_>::default()).unwrap();
    let any_payload = || Service::in_memory(Uploads::default, blind, Uploads::clone);
    let serde = || Service::new_in_memory(Uploads::default, informed, Uploads::clone);

    let numbered = run(any_payload());
    let named = run(serde().with_generator(|random, _| blind(random)));
    assert_eq!(numbered.digest, named.digest);
    assert_eq!(
        numbered.counts["variant 2 -> variant 1"],
        named.counts["Complete -> Err(NotFound)"]
    );

    let by_function = run(any_payload().with_generator(informed).with_kinds(
        |_| "any",
        |response| match response {
            Ok(Done::Completed) => "completed",
            _ => "other",
        },
    ));
    let named = run(serde());
    assert_eq!(by_function.digest, named.digest);
    assert_eq!(
        by_function.counts["any -> completed"],
        named.counts["Complete -> Ok(Completed)"]
    );
}

#[test]
fn generator_on_disk_sees_only_acknowledged_responses() {
    let all_seen = Arc::new(Mutex::new(BTreeSet::new()));
    let recorded = all_seen.clone();
    let command = move |random: &mut Random, seen: &Seen<jobs::Command, jobs::Response>| {
        for (command, _) in seen.iter() {
            let jobs::Command::Schedule(_, number) = command else {
                panic!("no client has sent {command:?}");
            };
            recorded.lock().unwrap().insert(number);
        }
        jobs::Command::Schedule(500, random.next())
    };
    let service = Service::new_on_disk(DiskJobs::opener(0, None), command, DiskJobs::jobs);
    let counts = service.with_outbox().simulate::<Raft>(0..1);
    let seen = all_seen.lock().unwrap().len() as u64;
    let acknowledged = counts["responses checked"];
    assert!(acknowledged / 2 < seen && seen <= acknowledged, "{seen}");
    assert!(acknowledged < counts["command Schedule"], "{counts:?}");
    for internal in ["command Fire", "command Delivered", "command Members"] {
        assert!(counts.contains_key(internal), "{counts:?}");
    }
}

#[cfg(feature = "json")]
#[test]
fn json_payloads_are_seen_and_named() {
    use quorate::machine::Json;
    use quorate::{ApplyContext, StateMachine, snapshot_with_serde};

    #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
    struct JsonUploads(Uploads);

    impl StateMachine for JsonUploads {
        type Command = Json<Command>;
        type Response = Json<Response>;

        fn apply(&mut self, at: ApplyContext, command: Json<Command>) -> Json<Response> {
            Json(self.0.apply(at, command.0))
        }

        snapshot_with_serde!(nonblocking);
    }

    let service = Service::new_in_memory(
        JsonUploads::default,
        |random, seen| match seen.pick(random) {
            Some((_, Json(Ok(Done::Begun(id))))) => Json(Command::Complete(id)),
            _ => Json(Command::Begin),
        },
        |state| state.0.clone(),
    );
    let report = service.run_seed::<Raft>(0, <_>::default()).unwrap();
    assert!(report.counts["Complete -> Err(NoParts)"] > 0);
    assert!(report.kinds.to_string().contains("never  AddPart\n"));
}
