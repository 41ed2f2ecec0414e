//! The flags of recovery: [`RecoveryFlags`] for a start, and [`RestoreFlags`] for the command
//! `restore`.

use quorate::config::CopyId;
use quorate::offline::Until;
use quorate_program::Explanation;

use super::{Flags, is_off, is_on, table};

/// Flags of `etcdutl` and `etcdctl` that take a value, and do not affect a restore.
const IGNORED_BY_RESTORE: &[&str] = &[
    "initial-memory-map-size",
    "write-out",
    "w",
    "endpoints",
    "cacert",
    "cert",
    "key",
    "user",
    "password",
];

/// The flags that permit a start on a data directory that needs recovery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecoveryFlags {
    /// `--force-new-cluster`: continue as the only member, after the majority is lost.
    pub forces_new_cluster: bool,
    /// `--accept-moved-data`: the copy of the data directory that replaces the original.
    pub accepted_copy: Option<CopyId>,
    /// `--rejoin-if-damaged`: replace a damaged log with the data of the other members.
    pub rejoins_if_damaged: bool,
}

impl RecoveryFlags {
    pub(super) fn from_flags(flags: &Flags) -> Result<Self, String> {
        let parse = |text: &str| {
            text.parse()
                .map_err(|remedy| format!("--accept-moved-data is {text:?}: {remedy}"))
        };
        Ok(Self {
            forces_new_cluster: flags.is_on("force-new-cluster"),
            accepted_copy: flags.given("accept-moved-data").map(parse).transpose()?,
            rejoins_if_damaged: flags.is_on("rejoin-if-damaged"),
        })
    }
}

/// The flags that only `restore` has.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct RestoreFlags {
    pub skips_hash_check: bool,
    /// Whether a snapshot that was saved without a majority, or the end of a member's log, is
    /// restored.
    pub accepts_missing_writes: bool,
    /// The point in an archive or in a stopped member's log before which the restore ends.
    pub until: Option<Until>,
}

impl RestoreFlags {
    /// Takes these flags out of the arguments of `restore` or `snapshot restore`, where the file
    /// may stand anywhere. Returns them, and the other arguments as `restore FILE FLAG...`. The
    /// arguments of other commands are returned unchanged.
    ///
    /// # Errors
    /// A message that names the flag and the remedy.
    pub fn extract(
        arguments: impl IntoIterator<Item = String>,
    ) -> Result<(Self, Vec<String>), Explanation> {
        let arguments = arguments.into_iter().collect::<Vec<_>>();
        let mut flags = Self::default();
        let mut words = match &arguments[..] {
            [first, rest @ ..] if first == "restore" => rest.iter(),
            [first, second, rest @ ..] if first == "snapshot" && second == "restore" => rest.iter(),
            [first, ..] if first == "snapshot" => {
                return Err(Explanation::new("only `snapshot restore` is supported")
                    .with_remedy("use etcdctl or etcdutl for the other commands"));
            }
            _ => return Ok((flags, arguments)),
        };
        let mut files = Vec::new();
        let mut others = Vec::new();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
                files.push(word.clone());
                continue;
            };
            let (name, given) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (flag, None),
            };
            let mut value = || {
                let value = given.or_else(|| words.next().map(String::as_str));
                value.ok_or_else(|| format!("--{name} needs a value: --{name}=VALUE"))
            };
            match name {
                "help" | "h" => return Ok((flags, vec![word.clone()])),
                "skip-hash-check" => flags.skips_hash_check = switch(name, given)?,
                "accept-missing-writes" => flags.accepts_missing_writes = switch(name, given)?,
                // Every restore raises the revision, and refuses the revisions that it skips.
                "mark-compacted" => switch(name, given).map(drop)?,
                "bump-revision" => value().map(drop)?,
                "until" => {
                    let until: Until = value()?
                        .parse()
                        .map_err(|error| format!("--until: {error}"))?;
                    flags.until = Some(until);
                }
                _ if IGNORED_BY_RESTORE.contains(&name) => value().map(drop)?,
                _ if table::find(name).is_some_and(|entry| !entry.is_switch) => {
                    others.push(format!("--{name}={}", value()?));
                }
                _ => others.push(word.clone()),
            }
        }
        if files.is_empty() {
            return Err(Explanation::new(
                "restore needs a file: restore FILE --name=...",
            ));
        }
        // Further words come last, so that an unknown flag is reported before its value.
        let further = files.split_off(1);
        Ok((
            flags,
            [vec!["restore".to_owned()], files, others, further].concat(),
        ))
    }
}

/// Parses the value of a boolean flag. A flag without a value is true.
fn switch(name: &str, value: Option<&str>) -> Result<bool, String> {
    match value {
        Some(value) if !is_on(value) && !is_off(value) => {
            Err(format!("--{name} is {value:?}: write true or false"))
        }
        value => Ok(value.is_none_or(is_on)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn extract(line: &str) -> Result<(bool, String), String> {
        let (flags, rest) = RestoreFlags::extract(line.split(' ').map(str::to_owned))?;
        Ok((flags.skips_hash_check, rest.join(" ")))
    }

    #[test]
    fn restore_in_any_spelling_is_normalized() {
        for (line, skips) in [
            ("restore a.db --name n1", false),
            ("snapshot restore --name n1 --skip-hash-check a.db", true),
            (
                "snapshot restore --endpoints b:1 a.db --skip-hash-check=false -name=n1 -w json",
                false,
            ),
            (
                "restore --bump-revision 5 --mark-compacted a.db --name=n1 --initial-memory-map-size=1",
                false,
            ),
        ] {
            assert_eq!(
                extract(line),
                Ok((skips, "restore a.db --name=n1".to_owned())),
                "{line}"
            );
        }
        assert_eq!(
            extract("--name restore"),
            Ok((false, "--name restore".to_owned()))
        );
    }

    #[test]
    fn invalid_restore_error_names_remedy() {
        for (line, expected) in [
            ("restore --name n1", "restore needs a file"),
            ("restore a --until=soon", "--until: invalid position"),
            ("restore a.db --bump-revision", "needs a value"),
            ("restore a.db --skip-hash-check=no", "write true or false"),
            ("snapshot status a.db", "use etcdctl or etcdutl"),
        ] {
            assert!(extract(line).unwrap_err().contains(expected), "{line}");
        }
    }

    proptest! {
        #[test]
        fn restore_arbitrary_arguments_never_panics(line in "((--?)?(name|bump-revision|w|\\PC{0,5})=?\\PC{0,5} ){0,5}") {
            let _ = extract(&format!("restore {line}"));
        }
    }
}
