//! [`StateFile`]: stores a machine's persistent state in the file `discovery`, next to the log.
//!
//! An adopted log is one that discovery has not assigned, such as a restored log.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_durable::Access;
use serde::{Deserialize, Serialize};

use crate::bootstrap::{InitialMembers, Vote};
use crate::error::DiscoveryError;
use crate::format::{decode, encode};
use crate::machine::MachineId;
use crate::profile::Origin;

/// The persistent state of a machine.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) machine: MachineId,
    /// The number of starts of this machine.
    pub(crate) start: u64,
    /// The machine's state as a Paxos acceptor of the bootstrap.
    pub(crate) vote: Vote,
    /// The bootstrap decision, once known.
    pub(crate) initial: Option<InitialMembers>,
    /// The node ID that the leader assigned, or the node ID of an adopted log. `None` for an
    /// initial member.
    pub(crate) node: Option<u64>,
    /// The highest node ID that this machine has seen, including removed nodes.
    pub(crate) last_node: u64,
    /// The last known address of each member.
    pub(crate) peers: Vec<(u64, String)>,
    /// The identity and the age of the machine's cluster.
    #[serde(with = "crate::format::appended")]
    pub(crate) origin: Option<Origin>,
}

impl State {
    /// Returns the machine's node ID if the machine is an initial member.
    pub(crate) fn initial_node(&self) -> Option<u64> {
        let mut members = self.initial.as_ref()?.members.iter().zip(1..);
        members.find_map(|((machine, _), node)| (*machine == self.machine).then_some(node))
    }

    /// Returns the machine's node ID, once assigned.
    pub(crate) fn assigned_node(&self) -> Option<u64> {
        self.node.or_else(|| self.initial_node())
    }

    /// Returns the state of a machine whose log belongs to `node`. A state with another node ID is
    /// older than the log, and is discarded.
    pub(crate) fn with_log_of(self, node: u64) -> Self {
        if self.assigned_node() == Some(node) {
            return self;
        }
        Self {
            machine: self.machine,
            start: self.start,
            node: Some(node),
            ..Self::default()
        }
    }
}

const NAME: &str = "discovery";

/// The path of the state file, and the users who may access it.
#[derive(Debug)]
pub(crate) struct StateFile {
    path: PathBuf,
    access: Access,
}

impl StateFile {
    /// Creates `directory` if necessary, and reads the state file in it. The state is `None` if the
    /// file does not exist.
    pub(crate) fn open(
        directory: &Path,
        owner_only: bool,
    ) -> Result<(Self, Option<State>), DiscoveryError> {
        let path = directory.join(NAME);
        let failed = |error: io::Error| DiscoveryError::of_file(&path, &error);
        let access = if owner_only {
            Access::OwnerOnly
        } else {
            Access::Umask
        };
        quorate_durable::create_directory(directory, access)
            .map_err(|error| failed(error.into()))?;
        let state = match fs::read(&path) {
            Ok(bytes) => Some(decode(&bytes).ok_or_else(|| DiscoveryError(damage_message(&path)))?),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(failed(error)),
        };
        Ok((Self { path, access }, state))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the file atomically, and returns once `state` is durable.
    pub(crate) fn save(&self, state: &State) -> io::Result<()> {
        let content = encode(state).map_err(io::Error::other)?;
        // The log shares the directory, and deletes all files `*.new` when it opens.
        let temporary_path = self.path.with_extension("tmp");
        Ok(quorate_durable::replace_file(
            &self.path,
            &temporary_path,
            &content,
            self.access,
        )?)
    }
}

fn damage_message(path: &Path) -> String {
    format!(
        "{} is damaged, or of a newer version; remove the file. A machine with a log keeps its node ID, and any other machine joins as a \
         new member",
        path.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn new_state_file_is_private_only_with_owner_only() {
        use std::os::unix::fs::PermissionsExt;

        let root = tempfile::tempdir().unwrap();
        let modes = |name: &str| {
            let directory = root.path().join(name);
            [directory.join(NAME), directory]
                .map(|path| fs::metadata(path).unwrap().permissions().mode() & 0o777)
        };
        for (name, owner_only) in [("private", true), ("shared", false)] {
            StateFile::open(&root.path().join(name), owner_only)
                .unwrap()
                .0
                .save(&State::default())
                .unwrap();
        }
        fs::create_dir(root.path().join("plain")).unwrap();
        fs::write(root.path().join("plain").join(NAME), "").unwrap();
        assert_eq!(
            (modes("private"), modes("shared")),
            ([0o600, 0o700], modes("plain"))
        );
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn state_file_is_durable_on_any_file_system() {
        ::quorate_tests::strace::check_directory_creation(|directory| {
            let (file, _) = StateFile::open(directory, true).map_err(io::Error::other)?;
            file.save(&State::default())
        });
    }

    #[test]
    fn save_uses_no_file_that_the_log_deletes() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("discovery.new")).unwrap();
        StateFile::open(directory.path(), true)
            .unwrap()
            .0
            .save(&State::default())
            .unwrap();
    }

    #[test]
    fn state_file_round_trips_and_reports_corruption() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("new");
        let (file, state) = StateFile::open(&directory, true).unwrap();
        assert_eq!(state, None);
        let state = State {
            machine: MachineId(7),
            peers: vec![(1, "a:1".to_owned())],
            ..State::default()
        };
        file.save(&state).unwrap();
        assert_eq!(StateFile::open(&directory, true).unwrap().1, Some(state));

        let whole = fs::read(directory.join(NAME)).unwrap();
        fs::write(directory.join(NAME), &whole[1..]).unwrap();
        assert!(
            StateFile::open(&directory, true)
                .unwrap_err()
                .to_string()
                .contains("is damaged")
        );
    }
}
