//! Tests that every snapshot up to the size limit is verified, in any build profile.

use std::io::Read;

use quorate_consensus_api::{ApplyContext, Failure, Membership, SerdeSnapshot, StateMachine};

use crate::applier::Applier;
use crate::applier::verification::VERIFY_BYTES_MAX;

/// A state machine whose snapshot has the given number of bytes and cannot be restored.
struct Unreadable(usize);

impl StateMachine for Unreadable {
    type Command = ();
    type Response = ();
    type Snapshot = SerdeSnapshot<String>;

    fn apply(&mut self, _: ApplyContext, (): ()) {}

    fn snapshot(&self) -> Self::Snapshot {
        SerdeSnapshot("x".repeat(self.0))
    }

    fn restore(&mut self, _: &mut dyn Read) -> Result<(), Failure> {
        Err(Failure("a field is missing".to_owned()))
    }

    fn proofread(_: u32, from: &mut dyn Read) -> Result<(), Failure> {
        Self(0).restore(from)
    }
}

#[test]
fn snapshot_by_default_is_verified_up_to_size_limit() {
    let write = |bytes| {
        let point = Applier::new(Unreadable(bytes), Membership::default())
            .snapshot()
            .unwrap();
        point.write_to(&mut std::io::sink())
    };
    let refused = write(VERIFY_BYTES_MAX - 8).unwrap_err();
    assert!(
        refused.to_string().contains("a field is missing"),
        "{refused}"
    );
    write(VERIFY_BYTES_MAX).unwrap();
}

#[test]
fn large_snapshot_is_verified_if_admitted() {
    let applier = Applier::new(Unreadable(2 * VERIFY_BYTES_MAX), Membership::default());
    let write = |admission| {
        let point = applier.snapshot().unwrap().verify_large_if(admission);
        point.write_to(&mut std::io::sink())
    };
    write(Box::new(|| None)).unwrap();
    let refused = write(Box::new(|| Some(Box::new(|| panic!("it has passed")))));
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("a field is missing"), "{refused}");
}

#[test]
fn initial_snapshot_unreadable_fails() {
    let refused =
        crate::applier::initial_snapshot::write_initial_snapshot(&Unreadable(5), &mut Vec::new())
            .unwrap_err();
    assert!(
        refused.to_string().contains("a field is missing"),
        "{refused}"
    );
}
