//! Measures the memory that a member needs to serve all keys without reading its disk.
//!
//! etcd keeps its values in a mapped file, of which the resident size counts only the pages that
//! the process has touched. So every server is charged its anonymous memory, and the whole size of
//! the data files that it maps.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate_load::Table;

use crate::Failure;
use crate::cluster::ComparedCluster;

/// Publishes a row for each cluster, with a sample for each member.
pub fn measure(clusters: &[ComparedCluster]) -> Result<(), Failure> {
    let mut table = Table::new("etcd-memory", &["server"]);
    for cluster in clusters {
        let row = [cluster.program.name.as_str()];
        for (host, member) in cluster.members.iter().enumerate() {
            let kibibytes = member.status_field("RssAnon:");
            let anonymous = kibibytes.ok_or("/proc reports no memory")? << 10;
            let mapped = mapped_bytes(member.id(), &cluster.data(host).canonicalize()?)?;
            table.record(&row, "anonymous memory, MB", anonymous as f64 / 1e6);
            table.record(&row, "mapped data files, MB", mapped as f64 / 1e6);
            table.record(&row, "sum, MB", (anonymous + mapped) as f64 / 1e6);
        }
    }
    Ok(table.publish()?)
}

/// Returns the total size of the files below `directory` that `process` maps.
fn mapped_bytes(process: u32, directory: &Path) -> Result<u64, Failure> {
    let maps = fs::read_to_string(format!("/proc/{process}/maps"))?;
    let paths = maps
        .lines()
        .filter_map(|line| Some(Path::new(&line[line.find('/')?..])));
    let files: BTreeSet<_> = paths.filter(|path| path.starts_with(directory)).collect();
    files
        .into_iter()
        .map(|file| Ok(file.metadata()?.len()))
        .sum()
}
