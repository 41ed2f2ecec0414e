//! Guards `--wal-dir`. A member whose flag has changed, or whose disk is not mounted, must not
//! start with an empty log.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_durable::Access;
use quorate_program::Explanation;

/// The file in the data directory that names the log's directory, if that is elsewhere. The
/// recovery commands follow it.
pub const RECORD: &str = quorate::internal::LOG_LOCATION;

/// Checks that the log of the data directory `data` is at `log`, unless there is no log yet.
/// Records a `log` outside of `data`.
///
/// # Errors
/// A message that says where the log was, and how to move it.
pub fn check(data: &Path, log: &Path) -> Result<(), Explanation> {
    let record = data.join(RECORD);
    let inside = data.join("log");
    let problem = |error: io::Error| format!("{}: {error}", record.display());
    let previous = match fs::read_to_string(&record) {
        Ok(path) => Some(path),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            inside.exists().then(|| inside.display().to_string())
        }
        Err(error) => return Err(problem(error).into()),
    };
    if let Some(previous) = &previous
        && !log.exists()
    {
        let cause = format!(
            "the log of this member was in {previous}, and {} does not exist",
            log.display()
        );
        return Err(Explanation::new(cause)
            .with_remedy("mount its disk, correct --wal-dir, or move the log there"));
    }
    if inside.exists() && fs::canonicalize(&inside).ok() != fs::canonicalize(log).ok() {
        let cause = format!("{} and {} both exist", inside.display(), log.display());
        return Err(
            Explanation::new(cause).with_remedy("correct --wal-dir, or remove the stale log")
        );
    }
    Ok(update_record(data, log, previous)?)
}

/// Records `log` if it is outside of `data`, and otherwise removes the record. `previous` is the
/// former place of the log.
fn update_record(data: &Path, log: &Path, previous: Option<String>) -> Result<(), String> {
    let record = data.join(RECORD);
    let problem = |error: io::Error| format!("{}: {error}", record.display());
    if log == data.join("log") {
        return if record.exists() {
            fs::remove_file(&record).map_err(problem)
        } else {
            Ok(())
        };
    }
    let path = std::path::absolute(log).map_err(problem)?;
    let path = path.display().to_string();
    if previous.as_ref() == Some(&path) {
        return Ok(());
    }
    quorate_durable::create_directory(log, Access::OwnerOnly)
        .map_err(|error| format!("--wal-dir: {error}"))?;
    // A hidden file does not keep a repeated restore from using the directory.
    let temporary = data.join(format!(".{RECORD}.tmp"));
    quorate_durable::replace_file(&record, &temporary, path.as_bytes(), Access::Umask)
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_flag_without_moved_log_is_refused() {
        let data = tempfile::tempdir().unwrap();
        let disk = tempfile::tempdir().unwrap();
        let (data, inside, outside) = (
            data.path(),
            data.path().join("log"),
            disk.path().join("log"),
        );
        check(data, &inside).unwrap();
        fs::create_dir(&inside).unwrap();
        for (from, to) in [(&inside, &outside), (&outside, &inside)] {
            assert!(
                check(data, to)
                    .unwrap_err()
                    .cause
                    .contains(&format!("was in {}", from.display()))
            );
            fs::rename(from, to).unwrap();
            check(data, to).unwrap();
            check(data, to).unwrap();
        }
        fs::create_dir(&outside).unwrap();
        assert!(
            check(data, &outside)
                .unwrap_err()
                .cause
                .contains("both exist")
        );
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn wal_directory_is_durable_on_any_file_system() {
        ::quorate_tests::strace::check_directory_creation(|log| {
            check(tempfile::tempdir().unwrap().path(), log)
        });
    }
}
