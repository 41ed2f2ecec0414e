//! [`Program`]: a server that accepts etcd's flags.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::options::Options;
use crate::{Failure, service};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Quorate,
    Etcd,
    /// The [`service`], which has the library's client port instead of etcd's API.
    Library,
}

/// A server program under measurement.
#[derive(Clone)]
pub struct Program {
    pub name: String,
    pub kind: Kind,
    pub path: PathBuf,
    /// The flags that only this program gets.
    pub flags: Vec<String>,
    /// The environment variables that only this program gets.
    pub environment: &'static [(&'static str, &'static str)],
    /// The memory limit of a member, from which `quorate-etcd` derives its budgets and its quota.
    pub memory_bytes: Option<usize>,
}

impl Program {
    /// Returns each build of `quorate-etcd`, and etcd if it is installed. Prints their versions.
    pub fn all(options: &Options) -> Result<Vec<Self>, Failure> {
        let quorate = |(index, path): (usize, &PathBuf)| Self {
            name: if index == 0 {
                "quorate-etcd".to_owned()
            } else {
                format!("quorate-etcd {}", index + 1)
            },
            kind: Kind::Quorate,
            path: path.clone(),
            flags: vec![format!("--engine={}", options.engine)],
            environment: &[],
            memory_bytes: None,
        };
        let mut programs: Vec<_> = options.quorate.iter().enumerate().map(quorate).collect();
        let path = options.etcd.clone().unwrap_or_else(|| "etcd".into());
        if options.etcd.is_some() || output(&path, "--version").is_ok() {
            programs.push(Self {
                name: "etcd".to_owned(),
                kind: Kind::Etcd,
                path,
                flags: Vec::new(),
                environment: &[],
                memory_bytes: None,
            });
        } else {
            println!("etcd is not installed: the comparison with it is skipped");
        }
        println!();
        for Self { name, path, .. } in &programs {
            let version = output(path, "--version")?;
            println!(
                "* {name}: `{}`, {}",
                path.display(),
                version.lines().next().unwrap_or_default()
            );
        }
        Ok(programs)
    }

    /// Returns the service on the library. Its `apply` sleeps for `apply_time` in each command.
    pub fn library(options: &Options, apply_time: Duration) -> Result<Self, Failure> {
        Ok(Self {
            name: "library".to_owned(),
            kind: Kind::Library,
            path: env::current_exe()?,
            flags: vec![
                service::COMMAND.to_owned(),
                format!("--engine={}", options.engine),
                format!("--apply-ms={}", apply_time.as_millis()),
            ],
            environment: &[],
            memory_bytes: None,
        })
    }

    /// Returns this program with the flag `--name=value`, or `None` if its help does not list the
    /// flag.
    pub fn with_flag(&self, name: &str, value: &str) -> Result<Option<Self>, Failure> {
        let flags = [&self.flags[..], &[format!("--{name}={value}")]].concat();
        Ok(output(&self.path, "--help")?.contains(name).then(|| Self {
            flags,
            ..self.clone()
        }))
    }

    /// Returns etcd with the settings that trade memory for throughput, or `None` for another
    /// program. The log is synced as before.
    pub fn tuned(&self) -> Option<Self> {
        let flags = [
            "--backend-batch-interval=500ms",
            "--backend-batch-limit=100000",
            "--log-level=error",
        ];
        (self.kind == Kind::Etcd).then(|| Self {
            name: "etcd, tuned".to_owned(),
            flags: flags.map(str::to_owned).into(),
            environment: &[("GOGC", "400")],
            ..self.clone()
        })
    }
}

/// Returns the standard output of `program` when run with `flag`.
fn output(program: &Path, flag: &str) -> Result<String, Failure> {
    let output = Command::new(program).arg(flag).output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
