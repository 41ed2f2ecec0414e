//! Benchmarks that need several programs. `benches/README.md` lists the others.

mod etcd;
pub(crate) mod smoke;
mod summary;
mod table;

use std::path::PathBuf;

use anyhow::Result;
use clap::Subcommand;

use crate::project::Project;

/// A benchmark of `cargo xtask bench`.
#[derive(Subcommand)]
pub(crate) enum Benchmark {
    /// Prints the section "Newest run" of docs/performance.md. Takes about 12 minutes after the build.
    Summary {
        /// Keeps the output of each benchmark in this directory.
        #[arg(long, value_name = "DIRECTORY")]
        save: Option<PathBuf>,
        /// Measures nothing, and reads the directory of an earlier `--save`.
        #[arg(long, value_name = "DIRECTORY", conflicts_with = "save")]
        read: Option<PathBuf>,
    },
    /// Measures 3 members of quorate-kv beside 3 members of etcd and one redis-server.
    Etcd {
        /// The options of the load generator, such as `--rounds 11 --seconds 0.5`.
        #[arg(allow_hyphen_values = true)]
        options: Vec<String>,
    },
}

impl Benchmark {
    /// Runs the benchmark, and prints its tables.
    pub(crate) fn run(self, project: &Project) -> Result<()> {
        let sh = project.plain_shell()?;
        let tables = match self {
            Self::Summary { read: Some(directory), .. } => summary::render(&directory)?,
            Self::Summary { save, .. } => {
                let temporary = sh.create_temp_dir()?;
                let directory = std::path::absolute(save.as_deref().unwrap_or(temporary.path()))?;
                summary::measure(project, &sh, Effort::Measure, &directory)?;
                summary::render(&directory)?
            }
            Self::Etcd { options } => etcd::measure(project, &sh, Effort::Measure, &options)?,
        };
        println!("{}", tables.trim_end());
        Ok(())
    }
}

/// How a benchmark is built and run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effort {
    /// Optimised, and long enough for stable figures.
    Measure,
    /// Unoptimised and brief. The figures mean nothing.
    Smoke,
}

impl Effort {
    /// Returns Cargo's argument for the profile, and the profile's directory.
    fn profile(self) -> (&'static str, &'static str) {
        match self {
            Self::Measure => ("--profile=release", "release"),
            Self::Smoke => ("--profile=dev", "debug"),
        }
    }
}
