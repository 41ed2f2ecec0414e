//! Draws a timeline of a cluster from the logs of its nodes.
//!
//! `cargo run --example incident -- --html incident.html node-1.log node-2.log node-3.log` writes
//! an HTML page with the leaders, the lost connections and the stopped nodes. The nodes must log in
//! JSON: see docs/monitoring.md.

mod legacy;
mod log_lines;
mod timestamp;

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::PathBuf;

use clap::Parser;

/// Draws a timeline of a cluster from the logs of its nodes.
#[derive(Parser)]
struct Arguments {
    /// The logs of the nodes, in JSON.
    #[arg(required = true)]
    logs: Vec<PathBuf>,
    /// The page to write.
    #[arg(long, value_name = "FILE", default_value = "incident.html")]
    html: PathBuf,
}

fn main() -> io::Result<()> {
    draw(&Arguments::parse())
}

fn draw(arguments: &Arguments) -> io::Result<()> {
    let mut logs = Vec::new();
    for path in &arguments.logs {
        let with_path =
            |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        logs.push(BufReader::new(File::open(path).map_err(with_path)?));
    }
    let (mut recording, skipped) = log_lines::recording_of(logs)?;
    if skipped > 0 {
        println!("{skipped} lines skipped: they are not JSON with a timestamp");
    }
    let count = recording.events().len();
    recording.entitle(
        format!("Log lines of {} nodes", recording.nodes().len()),
        "",
    );
    fs::write(&arguments.html, recording.page())?;
    println!("{}: {count} events", arguments.html.display());
    Ok(())
}
