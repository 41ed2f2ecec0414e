//! The commands `backup` and `restore`: write a backup to a file, verify it, and send it to the nodes of a new cluster.

use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::future::{join, join_all};
use indicatif::{ProgressBar, ProgressStyle};
use quorate::Error;
use quorate::admin::AdminClient;
use quorate::backup::BackupInfo;
use serde_json::json;
use tokio::fs::File;
use tokio::io::{self, AsyncRead, AsyncSeekExt, AsyncWrite, ReadBuf, duplex};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use crate::failure::Failure;
use crate::options::Options;
use crate::paced;
use crate::print;
use crate::target;
use crate::text::printable;

/// Writes a backup to a temporary file beside `file`, and renames it once the backup is complete and synced.
pub(crate) async fn write(
    admin: &AdminClient,
    file: &Path,
    overwrite: bool,
    is_local: bool,
    options: &Options,
) -> Result<(), Failure> {
    let destination = target::resolve(file, overwrite)?;
    let write_error =
        |error: io::Error| format!("the backup cannot be written to {}: {error}", file.display());
    // Install the signal handlers before creating the file, which an interruption would otherwise leave behind.
    let interrupted =
        interruption().map_err(|error| format!("the signal handlers cannot be installed: {error}"))?;
    let (temporary_file, temporary_path) = target::create_temporary(&destination).map_err(write_error)?;
    let bar = spinner("the node takes a snapshot");
    let (to, from) = duplex(paced::PIECE_BYTES);
    let to = WithProgress { inner: to, bar: bar.clone() };
    let on_start = |info: &BackupInfo| {
        bar.set_style(bytes_style());
        bar.set_length(info.state_bytes);
        bar.reset();
    };
    let writing = async {
        let storing = paced::store(from, File::from_std(temporary_file));
        let (info, stored) = join(admin.backup_with(to, is_local, on_start), storing).await;
        // Report a disk error first, because the client sees it only as a broken pipe.
        stored.map_err(write_error)?;
        info.map_err(|error| match error {
            Error::NoLeader { removed: None, .. } if !is_local => {
                format!("{error}; --local backs up without a leader, and may lack the last writes")
            }
            error => error.to_string(),
        })
    };
    let info = tokio::select! {
        info = writing => info?,
        () = interrupted => return Err("interrupted; there is no backup".to_owned().into()),
    };
    // Check again: a file may have appeared at the destination meanwhile.
    let destination = target::resolve(file, overwrite)?;
    temporary_path.persist(&destination).map_err(|error| write_error(error.error))?;
    if let Ok(directory) = File::open(target::directory(&destination)).await {
        // Makes the rename durable, if the file system and the directory's permissions allow it. The backup is in place in any case.
        let _ = directory.sync_all().await;
    }
    show(&info, file, options.group, options).map_err(Failure::after_change)
}

/// Returns a future that resolves on SIGINT, SIGTERM or SIGHUP. From this call on, those signals no longer kill the process.
pub(crate) fn interruption() -> io::Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

/// Verifies a backup file by reading it completely, and prints its metadata.
pub(crate) async fn check(file: &Path, options: &Options) -> Result<(), String> {
    show(&read(&mut open(file).await?, file).await?, file, None, options)
}

async fn read(from: &mut WithProgress<File>, file: &Path) -> Result<BackupInfo, String> {
    BackupInfo::read(from).await.map_err(|error| format!("{}: {error}", file.display()))
}

async fn open(file: &Path) -> Result<WithProgress<File>, String> {
    let read_error = |error| format!("{} cannot be read: {error}", file.display());
    let inner = File::open(file).await.map_err(read_error)?;
    let bytes = inner.metadata().await.map_err(read_error)?.len();
    Ok(WithProgress { inner, bar: bar(bytes) })
}

/// Sends the backup to each of `nodes`, which must be waiting for a restore.
pub(crate) async fn restore(
    nodes: &[(&str, AdminClient)],
    file: &Path,
    options: &Options,
) -> Result<(), Failure> {
    // Open the file once: a newer backup may replace it meanwhile, and all nodes need the same backup.
    let mut from = open(file).await?;
    // Verify the backup before sending anything.
    let info = read(&mut from, file).await?;
    check_that_all_wait(nodes, file).await?;
    let mut remaining = nodes;
    while let [(endpoint, node), others @ ..] = remaining {
        if let Err(failure) = send(&mut from, node).await {
            let restored = &nodes[..nodes.len() - remaining.len()];
            let problem = format!("node at {endpoint}: {}", failure.text);
            if restored.is_empty() {
                return Err(Failure { text: problem, ..failure });
            }
            let (restored, retry_command) =
                (join_endpoints(restored), restore_command(file, &join_endpoints(remaining)));
            return Err(Failure::after_change(format!(
                "{problem}\nThese have begun with the backup, and keep it: {restored}. Once the node at {endpoint} waits for a backup again: {retry_command}"
            )));
        }
        if !options.json {
            print(&format!("The node at {} has begun with the backup.\n", printable(endpoint)))
                .map_err(Failure::after_change)?;
        }
        remaining = others;
    }
    show(&info, file, None, options).map_err(Failure::after_change)
}

async fn send(from: &mut WithProgress<File>, node: &AdminClient) -> Result<(), Failure> {
    from.inner.rewind().await.map_err(|error| format!("the backup cannot be read again: {error}"))?;
    from.bar.reset();
    node.restore(from).await.map_err(Failure::of_change)
}

/// Checks that every node waits for a backup, so that no node restores while another cannot. Retries while new nodes open their ports.
async fn check_that_all_wait(nodes: &[(&str, AdminClient)], file: &Path) -> Result<(), String> {
    let (bar, deadline) = (spinner("the nodes open their ports"), Instant::now() + STARTUP_TIMEOUT);
    let responses = nodes.iter().map(async |(_, node)| {
        loop {
            match node.awaits_backup().await {
                Err(error) if error.is_unreachable() && Instant::now() < deadline => sleep(TICK).await,
                response => return response,
            }
        }
    });
    let responses = join_all(responses).await;
    bar.finish_and_clear();
    let (mut waiting, mut running, mut problems) = (Vec::new(), Vec::new(), Vec::new());
    for ((endpoint, _), response) in nodes.iter().zip(responses) {
        match response {
            Ok(true) => waiting.push(*endpoint),
            Ok(false) => running.push(*endpoint),
            Err(error) if error.is_unreachable() => problems.push(format!(
                "node at {endpoint}: {error}; start the service there for a restore, with an empty log, so that it waits for the backup"
            )),
            Err(error) => problems.push(format!("node at {endpoint}: {error}")),
        }
    }
    if !running.is_empty() {
        let advice = match &waiting[..] {
            [] => "they need no other backup".to_owned(),
            waiting => format!("continue with the others: {}", restore_command(file, &waiting.join(","))),
        };
        problems.push(format!(
            "these nodes run already: {}. If they have begun with this backup, {advice}. If not, name nodes that wait for a backup",
            running.join(",")
        ));
    }
    if problems.is_empty() {
        return Ok(());
    }
    problems.push("The backup was sent to no node.".to_owned());
    Err(problems.join("\n"))
}

fn join_endpoints(nodes: &[(&str, AdminClient)]) -> String {
    nodes.iter().map(|(endpoint, _)| *endpoint).collect::<Vec<_>>().join(",")
}

fn restore_command(file: &Path, endpoints: &str) -> String {
    format!("quorate restore {} --endpoint {endpoints}", file.display())
}

/// Prints a backup's metadata. A backup does not record its group, so `group` is known only when the backup is taken.
fn show(info: &BackupInfo, file: &Path, group: Option<u32>, options: &Options) -> Result<(), String> {
    let file = file.display().to_string();
    if !options.json {
        let lines: Vec<_> = info.to_string().lines().map(printable).collect();
        let text = format!("{}: {}\n", printable(&file), lines.join("\n"));
        return print(&if group.is_some() { options.text_in_group(&text) } else { text });
    }
    let BackupInfo { cluster, engine, service, index, log_time, taken_at, state_bytes, checksum, .. } = info;
    let json = json!({
        "file": file,
        "cluster": cluster.as_str(),
        "engine": engine,
        "service": service,
        "index": index.0,
        "log_time_ms": log_time.0,
        "taken_at_ms": taken_at.0,
        "state_bytes": state_bytes,
        "checksum": format!("{checksum:08x}"),
    });
    print(&format!("{}\n", if group.is_some() { options.json_in_group(json) } else { json }))
}

/// Interval between spinner updates, and between retries to reach a node.
const TICK: Duration = Duration::from_millis(100);
/// Timeout for a newly started node to open its port.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

fn spinner(message: &'static str) -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_message(message);
    bar.enable_steady_tick(TICK);
    bar
}

fn bar(bytes: u64) -> ProgressBar {
    ProgressBar::new(bytes).with_style(bytes_style())
}

fn bytes_style() -> ProgressStyle {
    let style =
        ProgressStyle::with_template("{wide_bar} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left");
    style.unwrap_or_else(|_| ProgressStyle::default_bar())
}

/// A reader or writer that counts its bytes on a progress bar.
struct WithProgress<T> {
    inner: T,
    bar: ProgressBar,
}

impl<T> Drop for WithProgress<T> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WithProgress<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), bytes.filled().len());
        let read = Pin::new(&mut this.inner).poll_read(cx, bytes);
        this.bar.inc((bytes.filled().len() - before) as u64);
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WithProgress<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.inner).poll_write(cx, bytes);
        if let Poll::Ready(Ok(written)) = &written {
            this.bar.inc(*written as u64);
        }
        written
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}
