//! Every snapshot up to a size is read back, whatever the build profile.

use std::io::Read;

use consensus_api::{ApplyContext, ClusterName, Failure, Membership, SerdeSnapshot, StateMachine};

use crate::applier::Applier;
use crate::applier::proofreading::READ_BACK_BYTES_MAX;

/// Writes this many bytes, and cannot read them.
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
fn snapshot_without_the_option_is_read_back_up_to_the_limit() {
    let write = |bytes| {
        let point = Applier::new(Unreadable(bytes), Membership::default()).snapshot().unwrap();
        point.write_to(&mut std::io::sink())
    };
    let refused = write(READ_BACK_BYTES_MAX - 8).unwrap_err();
    assert!(refused.to_string().contains("a field is missing"), "{refused}");
    write(READ_BACK_BYTES_MAX).unwrap();
}

#[test]
fn backup_that_cannot_be_restored_is_refused_before_it_is_written() {
    let mut backup = Vec::new();
    let refused =
        crate::write_backup(ClusterName::new("a").unwrap(), &Unreadable(5), &mut backup).unwrap_err();
    assert!(refused.to_string().contains("a field is missing") && backup.is_empty(), "{refused}");
}
