//! The commands against endpoints that serve partitions.

use quorate::client::{Extension, ExtensionRequest, Permission};
use serde::{Deserialize, Serialize};

use super::Shell;
use super::machines::in_memory;

/// An extension with the name by which the commands recognise partitions.
#[derive(Serialize, Deserialize)]
struct Partitions;

impl ExtensionRequest for Partitions {
    const EXTENSION: &'static str = "partitions-admin";
    type Response = ();
}

impl Extension for Partitions {
    type Request = Self;

    fn request_bytes_max(&self) -> usize {
        0
    }

    fn permission(&self, _: &Self) -> Permission {
        Permission::Read
    }

    async fn handle(&self, _: Self, _: Permission) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_that_examine_partitions_refer_to_quorate() {
    let mut shell = Shell::new(&in_memory());
    let member = shell.serve(&in_memory(), "a", "data").await;
    shell.ok("upgrade");
    member.listener.add_extension(Partitions);
    for line in ["wait --timeout 5", "wait 1 --timeout 5", "compare"] {
        shell.fails(line, 1, "use the program `quorate`");
    }
    shell.ok("upgrade");
    shell.ok("status");
}
