//! The subcommands `backup` and `restore` of `partitions`.

use std::io::Write;
use std::path::Path;

use futures::future::join;
use quorate_durable::internal::{PIECE_BYTES, store_paced};
use quorate_partitions::backup::{Error, Restored, Summary};
use quorate_program::{Explain, Explanation};
use serde_json::{Value, json};
use tokio::fs::File;
use tokio::io::duplex;

use crate::backup::{WithProgress, is_stream, name_of, open, open_repeatable, store, write_error};
use crate::console::print;
use crate::failure::Failure;
use crate::options::Options;
use crate::partitions::cluster::Cluster;
use crate::text::printable_path;

/// Writes a backup to `file`, which appears only once the backup is complete.
pub(super) async fn write(
    cluster: &Cluster<'_>,
    file: &Path,
    overwrite: bool,
) -> Result<(), Failure> {
    let summary = store(file, overwrite, async |out: File, name: &str| {
        let table = cluster
            .table()
            .await
            .map_err(|failure| failure.explanation)?;
        let (to, from) = duplex(PIECE_BYTES);
        let to = WithProgress::counting(to);
        let backup = async {
            match table {
                Some(table) => table.backup(to).await,
                None => cluster.admin.backup(to).await,
            }
        };
        let (summary, stored) = join(backup, store_paced(from, out)).await;
        // Report a disk error first, because the backup sees it only as a broken pipe.
        stored.map_err(|error| write_error(name, &error))?;
        summary.map_err(|error| error.explain().with_context("there is no backup"))
    });
    let text = description(&summary.await?, file, cluster.options);
    if is_stream(file) {
        // Standard output holds only the backup. It is complete even if its description cannot be
        // shown.
        let _ = write!(std::io::stderr(), "{text}");
        return Ok(());
    }
    print(&text).map_err(Failure::after_change)
}

/// Verifies a backup by reading it completely, and prints its metadata.
pub(super) async fn check(file: &Path, options: &Options) -> Result<(), Failure> {
    Ok(print(&description(
        &verify(&mut open(file).await?, file).await?,
        file,
        options,
    ))?)
}

/// Verifies the backup, and restores it. With `should_abort`, drops the data of an incomplete
/// restore instead.
pub(super) async fn restore(
    cluster: &Cluster<'_>,
    file: &Path,
    should_abort: bool,
) -> Result<(), Failure> {
    let mut from = open_repeatable(file).await?;
    let summary = verify(&mut from, file).await?;
    let result = match (cluster.table().await?, should_abort) {
        (Some(table), false) => table.restore_with_outcome(&summary, from).await.map(Some),
        (None, false) => cluster
            .admin
            .restore_with_outcome(&summary, from)
            .await
            .map(Some),
        (Some(table), true) => table.abort_restore(&summary).await.map(|()| None),
        (None, true) => cluster.admin.abort_restore(&summary).await.map(|()| None),
    };
    let restored = result.map_err(|error| match error {
        Error::Incomplete { .. } => {
            let advice = "Run the command again, or add --abort to empty the cluster.";
            Failure::after_change(advice.to_owned()).preceded_by([error.to_string()])
        }
        error => error.explain().into(),
    })?;
    if should_abort {
        return cluster.print_done(
            "No restore is in progress. The partitions have no data of this backup, and keep their boundaries.",
        );
    }
    if cluster.options.json {
        let mut json = json_of(&summary, file);
        json["was_loaded"] = json!(restored == Some(Restored::Now));
        return print(&format!("{json}\n")).map_err(Failure::after_change);
    }
    let done = match restored {
        Some(Restored::Earlier) => {
            "Nothing was loaded: this backup was restored earlier, and the writes since then are kept.\n"
        }
        _ => "The backup is restored, and all partitions serve.\n",
    };
    print(&(description(&summary, file, cluster.options) + done)).map_err(Failure::after_change)
}

async fn verify(from: &mut WithProgress<File>, file: &Path) -> Result<Summary, Explanation> {
    let verified = Summary::verify(from).await;
    verified.map_err(|error| error.explain().with_context(name_of(file)))
}

/// Returns a backup's metadata as the output of a command.
fn description(summary: &Summary, file: &Path, options: &Options) -> String {
    if options.json {
        return format!("{}\n", json_of(summary, file));
    }
    format!("{}: {summary}\n", printable_path(file))
}

fn json_of(summary: &Summary, file: &Path) -> Value {
    json!({
        "file": file.display().to_string(),
        "cluster": summary.cluster,
        "service": summary.service,
        "version": summary.version(),
        "taken_at_ms": summary.taken_at.0,
        "is_table": summary.is_table(),
        "is_single_group": summary.is_single_group(),
        "partitions": summary.spans.len(),
        "keys": summary.keys,
        "data_bytes": summary.data_bytes,
        "checksum": format!("{:08x}", summary.checksum),
    })
}
