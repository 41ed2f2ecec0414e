//! `cargo xtask bench`: runs the benchmarks, and writes their tables and plots into the manual.

use std::fs;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use cargo_metadata::camino::{Utf8Path, Utf8PathBuf};
use clap::builder::PossibleValuesParser;
use clap::{Args, value_parser};
use xshell::{Shell, cmd};

use super::build::{BASELINE, Build};
use super::conditions;
use super::pages::{self, PAGES};
use super::sections::{BESIDE_ETCD, INTERFACES, Program, SECTIONS, SQLITE, Section};
use crate::foreign::unpack_etcd_3_5;
use crate::project::Project;

/// The options of `cargo xtask bench`.
#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Options {
    /// The sections to run. The default is all sections.
    #[arg(value_name = "SECTION", value_parser = PossibleValuesParser::new(SECTIONS.map(|it| it.name)))]
    sections: Vec<String>,
    /// Lists the sections instead of running them.
    #[arg(long)]
    list: bool,
    /// Only shows that the sections run: uses an unoptimised build, and changes no page.
    #[arg(long)]
    short: bool,
    /// Only builds the programs.
    #[arg(long)]
    no_run: bool,
    /// The number of measurements for each figure.
    #[arg(long, default_value_t = 5, conflicts_with = "short", value_parser = value_parser!(u16).range(1..))]
    rounds: u16,
    /// Also builds the section `interfaces` with the last release, and prints a comparison.
    #[arg(long)]
    baseline: bool,
    /// The program etcd. The default is etcd 3.5 from Debian 13, which is downloaded.
    #[arg(long, value_name = "PROGRAM")]
    etcd: Option<Utf8PathBuf>,
}

/// Runs the chosen sections, even after a failure.
pub(crate) fn run(project: &Project, options: &Options) -> Result<ExitCode> {
    let is_chosen = |section: &&Section| {
        options.sections.is_empty() || options.sections.iter().any(|name| name == section.name)
    };
    let sections: Vec<_> = SECTIONS.iter().filter(is_chosen).collect();
    if options.list {
        for section in sections {
            println!("{:<16}{}", section.name, section.about);
        }
        return Ok(ExitCode::SUCCESS);
    }
    // The settings of a quick build would leave C code, such as SQLite, unoptimised.
    let sh = if options.short {
        project.shell()?
    } else {
        project.plain_shell()?
    };
    sh.set_var("CARGO_TARGET_DIR", project.target());
    let mut build = Build::new(&sh, &sections, options.short)?;
    if options.baseline && sections.iter().any(|it| it.program == INTERFACES) {
        build.add_baseline(project, &sh, options.short)?;
    }
    if options.no_run {
        return Ok(ExitCode::SUCCESS);
    }
    let started = cmd!(sh, "date -u +%Y%m%dT%H%M%SZ").read()?;
    let run = Run {
        project,
        options,
        sh,
        build,
        results: project.target().join("bench").join(started),
    };
    let mut summary = Vec::new();
    let mut exit_code = ExitCode::SUCCESS;
    for section in sections {
        println!("\n== {}: {}", section.name, section.about);
        let begin = Instant::now();
        let verdict = match run.section(section) {
            Ok(()) => "ok".to_owned(),
            Err(error) => {
                exit_code = ExitCode::FAILURE;
                format!("FAILED: {error:#}")
            }
        };
        let line = format!(
            "{:<16}{:>5} s  {verdict}",
            section.name,
            begin.elapsed().as_secs()
        );
        println!("== {line}");
        summary.push(line);
    }
    println!(
        "\n{}\nAll samples are in {}.",
        summary.join("\n"),
        run.results
    );
    Ok(exit_code)
}

/// One call of the command, after its build.
struct Run<'a> {
    project: &'a Project,
    options: &'a Options,
    sh: Shell,
    build: Build,
    /// The directory for the tables, samples and plots of this call.
    results: Utf8PathBuf,
}

impl Run<'_> {
    /// Runs `section`, and writes its tables into the pages. A benchmark in which some rounds have
    /// failed still publishes its tables, which state the missing rounds.
    fn section(&self, section: &Section) -> Result<()> {
        // The system's temporary directory may be in memory, where a sync costs nothing.
        let data = self.results.join("data");
        self.sh.create_dir(&data)?;
        let rounds = if self.options.short {
            1
        } else {
            self.options.rounds
        };
        let conditions = conditions::describe(&self.sh, &data, rounds)?;
        println!("{conditions}");
        self.sh.write_file(
            self.results.join(section.name).with_extension("txt"),
            &conditions,
        )?;
        let measured = self.measure(section, &data);
        let mut missing = Vec::new();
        for name in section.tables {
            match fs::read_to_string(self.results.join(name).with_extension("md")) {
                Ok(_) if self.options.short => {}
                Ok(table) => self.write_table(name, &table, &conditions)?,
                Err(_) => missing.push(*name),
            }
        }
        self.sh.remove_path(data)?;
        measured?;
        ensure!(
            missing.is_empty(),
            "the benchmark has not published {}",
            missing.join(", ")
        );
        Ok(())
    }

    /// Runs the benchmark of `section`, with its temporary files in `data`.
    fn measure(&self, section: &Section, data: &Utf8Path) -> Result<()> {
        let program = self.build.path(match section.program {
            Program::Bench(name) => name,
            Program::Peers => "quorate-peers",
        })?;
        let options = if self.options.short {
            section.short
        } else {
            section.options
        };
        let mut command = self.sh.cmd(program).args(options.split_whitespace());
        if !self.options.short {
            command = command.arg("--rounds").arg(self.options.rounds.to_string());
        }
        if section.program == INTERFACES && self.options.baseline {
            command = command.arg("--baseline").arg(self.build.path(BASELINE)?);
        }
        if section.program == BESIDE_ETCD {
            command = command.arg("--etcd").arg(self.etcd()?);
        }
        if section.program == SQLITE && !self.options.short {
            command = command.arg("--hiqlite").arg(self.build.path("hiqlite")?);
        }
        let command = command
            .env("TMPDIR", data)
            .env("QUORATE_BENCH_RESULTS", &self.results);
        Ok(command.run()?)
    }

    fn etcd(&self) -> Result<Utf8PathBuf> {
        match &self.options.etcd {
            Some(path) => path
                .canonicalize_utf8()
                .with_context(|| format!("cannot find {path}")),
            None => Ok(unpack_etcd_3_5(self.project)?.join("etcd")),
        }
    }

    /// Writes the table `name` into each page that has its markers, and its plot, if any, into
    /// `docs/plots`. Prints whether each figure agrees with the figure that it replaces.
    fn write_table(&self, name: &str, table: &str, conditions: &str) -> Result<()> {
        for page in PAGES {
            let mut text = self.sh.read_file(page)?;
            let Some(position) = pages::find(&text, name).context(page)? else {
                continue;
            };
            let agreements = pages::compare(&text[position.clone()], table);
            text.replace_range(position, &pages::block(table, conditions));
            self.sh.write_file(page, text)?;
            let within = agreements.iter().filter(|it| it.is_within_range).count();
            println!(
                "{page}, {name}: {within} of {} medians are within their earlier ranges",
                agreements.len()
            );
            for agreement in agreements {
                let verdict = if agreement.is_within_range {
                    "within "
                } else {
                    "OUTSIDE"
                };
                println!("  {verdict} {}", agreement.description);
            }
        }
        let plot = self.results.join(name).with_extension("svg");
        if plot.exists() {
            self.sh.copy_file(plot, "docs/plots")?;
        }
        Ok(())
    }
}
