//! The commands `backup` and `restore`: write a backup to a file or a stream, verify it, and send
//! it to the nodes of a new cluster.

use std::io::{IsTerminal, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::future::{join, join_all};
use indicatif::{ProgressBar, ProgressStyle};
use quorate::Error;
use quorate::admin::AdminClient;
use quorate::backup::BackupInfo;
use quorate::internal::{path_word, program_name, shell_word};
use quorate_durable::internal::{PIECE_BYTES, store_paced};
use quorate_program::signals::interruption;
use quorate_program::{Explain, Explanation};
use serde_json::{Value, json};
use tokio::fs::File;
use tokio::io::{self, AsyncRead, AsyncSeek, AsyncSeekExt, AsyncWrite, ReadBuf, duplex};
use tokio::time::sleep;

use crate::console::print;
use crate::failure::Failure;
use crate::options::Options;
use crate::target;
use crate::text::{printable, printable_path};

/// Returns whether `file` stands for standard input or standard output.
pub(crate) fn is_stream(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// Returns the name of a backup that is read, for messages.
pub(crate) fn name_of(file: &Path) -> String {
    if is_stream(file) {
        "standard input".to_owned()
    } else {
        file.display().to_string()
    }
}

/// Opens standard input or standard output as a file, which has no line buffer. Refuses a terminal.
fn open_stream(stream: impl AsFd + IsTerminal, remedy: &str) -> Result<File, Explanation> {
    if stream.is_terminal() {
        return Err(
            Explanation::new("a backup is binary, and `-` stands for a terminal here")
                .with_remedy(format!("{remedy}, or name a file")),
        );
    }
    let duplicate = stream
        .as_fd()
        .try_clone_to_owned()
        .map_err(|error| format!("`-` cannot be opened: {error}"))?;
    Ok(File::from_std(duplicate.into()))
}

/// Takes a backup, and writes it to `file`. With `is_local`, the backup holds the local state of a
/// node, and needs no leader.
pub(crate) async fn write(
    admin: &AdminClient,
    file: &Path,
    overwrite: bool,
    is_local: bool,
    options: &Options,
) -> Result<(), Failure> {
    let info = store(file, overwrite, async |out, name: &str| {
        receive(admin, is_local, out, name).await
    })
    .await?;
    let text = description(&info, file, options.group, options);
    if is_stream(file) {
        // Standard output holds only the backup. It is complete even if its description cannot be
        // shown.
        let _ = write!(std::io::stderr(), "{text}");
        return Ok(());
    }
    print(&text).map_err(Failure::after_change)
}

/// Calls `fill` with standard output if `file` is `-`. Otherwise calls `fill` with a temporary file
/// beside `file`, and renames that file once `fill` has completed and synced it. `fill` also
/// receives the output's name for messages.
pub(crate) async fn store<T>(
    file: &Path,
    overwrite: bool,
    fill: impl AsyncFnOnce(File, &str) -> Result<T, Explanation>,
) -> Result<T, Explanation> {
    if is_stream(file) {
        return fill(
            open_stream(std::io::stdout(), "redirect standard output")?,
            "standard output",
        )
        .await;
    }
    let destination = target::resolve(file, overwrite)?;
    let name = file.display().to_string();
    let write_error = |error| write_error(&name, &error);
    // Install the signal handlers before creating the file, which an interruption would otherwise
    // leave behind.
    let interrupted = interruption()?;
    let (temporary_file, temporary_path) =
        target::create_temporary(&destination).map_err(write_error)?;
    let writing = fill(File::from_std(temporary_file), &name);
    let info = tokio::select! {
        info = writing => info?,
        () = interrupted => return Err(Explanation::new("interrupted").with_outcome("there is no backup")),
    };
    // Check again: a file may have appeared at the destination meanwhile.
    let destination = target::resolve(file, overwrite)?;
    temporary_path
        .persist(&destination)
        .map_err(|error| write_error(error.error))?;
    // The backup is in place even if the directory's permissions do not allow the sync.
    let _ = tokio::task::spawn_blocking(move || quorate_durable::sync_name(&destination)).await;
    Ok(info)
}

/// Takes a backup, and writes it to `out`, which messages call `name`.
async fn receive(
    admin: &AdminClient,
    is_local: bool,
    out: File,
    name: &str,
) -> Result<BackupInfo, Explanation> {
    let bar = spinner("the node takes a snapshot");
    let (to, from) = duplex(PIECE_BYTES);
    let to = WithProgress {
        inner: to,
        bar: bar.clone(),
    };
    let on_start = |info: &BackupInfo| {
        bar.set_style(bytes_style());
        bar.set_length(info.state_bytes);
        bar.reset();
    };
    let (info, stored) = join(
        admin.backup_with(to, is_local, on_start),
        store_paced(from, out),
    )
    .await;
    // Report a disk error first, because the client sees it only as a broken pipe.
    stored.map_err(|error| write_error(name, &error))?;
    info.map_err(|error| match error {
        Error::NoLeader { removed: None, .. } if !is_local => error.explain().with_remedy(
            "try again; --local backs up without a leader, and may lack the last writes",
        ),
        error => error.explain(),
    })
}

pub(crate) fn write_error(name: &str, error: &io::Error) -> String {
    format!("the backup cannot be written to {name}: {error}")
}

/// Verifies a backup file by reading it completely, and prints its metadata.
pub(crate) async fn check(file: &Path, options: &Options) -> Result<(), Explanation> {
    let info = read(&mut open(file).await?, file).await?;
    Ok(print(&description(&info, file, None, options))?)
}

/// Reads the whole backup `from`, verifies it, and returns its metadata.
async fn read(from: &mut WithProgress<File>, file: &Path) -> Result<BackupInfo, Explanation> {
    BackupInfo::read(from)
        .await
        .map_err(|error| error.explain().with_context(name_of(file)))
}

/// Opens a backup for reading. `-` is standard input.
pub(crate) async fn open(file: &Path) -> Result<WithProgress<File>, Explanation> {
    let read_error = |error| format!("{} cannot be read: {error}", name_of(file));
    let inner = if is_stream(file) {
        open_stream(std::io::stdin(), "redirect standard input")?
    } else {
        File::open(file).await.map_err(read_error)?
    };
    let metadata = inner.metadata().await.map_err(read_error)?;
    let bar = if metadata.is_file() {
        bar(metadata.len())
    } else {
        spinner("the backup is read")
    };
    Ok(WithProgress { inner, bar })
}

/// Opens a backup so that it can be read several times. Standard input and pipes are first copied
/// to a temporary file without a name.
pub(crate) async fn open_repeatable(file: &Path) -> Result<WithProgress<File>, Explanation> {
    let mut from = open(file).await?;
    if !is_stream(file) && file.is_file() {
        return Ok(from);
    }
    let copied = async {
        let mut inner = File::from_std(tempfile::tempfile()?);
        let bytes = io::copy(&mut from, &mut inner).await?;
        inner.rewind().await?;
        io::Result::Ok(WithProgress {
            inner,
            bar: bar(bytes),
        })
    };
    copied.await.map_err(|error| {
        let directory = std::env::temp_dir();
        Explanation::new(format!(
            "{} cannot be copied to {}: {error}",
            name_of(file),
            directory.display()
        ))
        .with_remedy("name another directory in TMPDIR")
    })
}

/// Sends the backup to each of `nodes`, which must be waiting for a restore.
pub(crate) async fn restore(
    nodes: &[(&str, AdminClient)],
    file: &Path,
    options: &Options,
) -> Result<(), Failure> {
    // Open the file once: a newer backup may replace it meanwhile, and all nodes need the same
    // backup.
    let mut from = open_repeatable(file).await?;
    // Verify the backup before sending anything.
    let info = read(&mut from, file).await?;
    check_that_all_wait(nodes, file).await?;
    let mut remaining = nodes;
    while let [(endpoint, node), others @ ..] = remaining {
        if let Err(failure) = send(&mut from, node).await {
            let restored = &nodes[..nodes.len() - remaining.len()];
            let problem = failure
                .explanation
                .clone()
                .with_context(format!("node at {endpoint}"));
            if restored.is_empty() {
                return Err(Failure {
                    explanation: problem,
                    ..failure
                });
            }
            let restored = join_endpoints(restored);
            let retry_command = restore_command(file, &join_endpoints(remaining));
            return Err(Failure::after_change(format!(
                "These nodes have restored the backup, and keep it: {restored}. Once the node at {endpoint} waits for a backup again: {retry_command}"
            ))
            .preceded_by([problem.to_string()]));
        }
        if !options.json {
            print(&format!(
                "The node at {} has restored the backup.\n",
                printable(endpoint)
            ))
            .map_err(Failure::after_change)?;
        }
        remaining = others;
    }
    print(&description(&info, file, None, options)).map_err(Failure::after_change)
}

/// Sends the whole backup `from` to `node`, which restores it.
async fn send(from: &mut WithProgress<File>, node: &AdminClient) -> Result<(), Failure> {
    from.rewind()
        .await
        .map_err(|error| format!("the backup cannot be read again: {error}"))?;
    node.restore(from).await.map_err(Failure::of_change)
}

/// Checks that every node waits for a backup, so that no node restores while another cannot.
/// Retries while new nodes open their ports.
async fn check_that_all_wait(nodes: &[(&str, AdminClient)], file: &Path) -> Result<(), Failure> {
    let bar = spinner("the nodes open their ports");
    let deadline = Instant::now() + STARTUP_TIMEOUT;
    let responses = nodes.iter().map(async |(_, node)| {
        loop {
            match node.awaits_backup().await {
                Err(error) if error.is_unreachable() && Instant::now() < deadline => {
                    sleep(TICK).await;
                }
                response => return response,
            }
        }
    });
    let responses = join_all(responses).await;
    bar.finish_and_clear();
    let mut waiting = Vec::new();
    let mut running = Vec::new();
    let mut problems = Vec::new();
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
            waiting => format!(
                "continue with the others: {}",
                restore_command(file, &waiting.join(","))
            ),
        };
        problems.push(format!(
            "these nodes run already: {}. If they have restored this backup, {advice}. If not, name nodes that wait for a backup",
            running.join(",")
        ));
    }
    if problems.is_empty() {
        return Ok(());
    }
    problems.push(
        "The backup was sent to no node. To restore it without a waiting service: --new-cluster NAME --into EMPTY-DIRECTORY".to_owned(),
    );
    Err(Failure::of_lines(problems))
}

fn join_endpoints(nodes: &[(&str, AdminClient)]) -> String {
    nodes
        .iter()
        .map(|(endpoint, _)| *endpoint)
        .collect::<Vec<_>>()
        .join(",")
}

fn restore_command(file: &Path, endpoints: &str) -> String {
    format!(
        "{} restore {} --endpoint {}",
        program_name(),
        path_word(file),
        shell_word(endpoints)
    )
}

/// Returns a backup's metadata as the output of a command. `group` is that of `--group`.
fn description(info: &BackupInfo, file: &Path, group: Option<u32>, options: &Options) -> String {
    match (options.json, group) {
        (false, None) => text(info, file),
        (false, Some(_)) => options.text_in_group(&text(info, file)),
        (true, None) => format!("{}\n", json(info, file)),
        (true, Some(_)) => format!("{}\n", options.json_in_group(json(info, file))),
    }
}

/// Returns a backup's metadata as lines of text.
pub(crate) fn text(info: &BackupInfo, file: &Path) -> String {
    format!("{}: {info}\n", printable_path(file))
}

/// Returns a backup's metadata as a JSON object.
pub(crate) fn json(info: &BackupInfo, file: &Path) -> Value {
    let BackupInfo {
        cluster,
        engine,
        service,
        index,
        log_time,
        taken_at,
        state_bytes,
        checksum,
        ..
    } = info;
    json!({
        "file": file.display().to_string(),
        "cluster": cluster.as_str(),
        "source_group": info.group.map(|group| group.0),
        "is_local": info.is_local,
        "engine": engine,
        "service": service,
        "index": index.0,
        "log_time_ms": log_time.0,
        "taken_at_ms": taken_at.0,
        "state_bytes": state_bytes,
        "checksum": format!("{checksum:08x}"),
    })
}

/// Interval between spinner updates, and between retries to reach a node.
const TICK: Duration = Duration::from_millis(100);
/// Timeout for a newly started node to open its port.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn spinner(message: &'static str) -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_message(message);
    bar.enable_steady_tick(TICK);
    bar
}

/// Awaits `work`, and meanwhile shows `message` on the terminal.
pub(crate) async fn with_spinner<T>(message: &'static str, work: impl Future<Output = T>) -> T {
    // Dropping this value clears the spinner, also if the future is cancelled.
    let _shown = WithProgress {
        inner: (),
        bar: spinner(message),
    };
    work.await
}

fn bar(bytes: u64) -> ProgressBar {
    ProgressBar::new(bytes).with_style(bytes_style())
}

fn bytes_style() -> ProgressStyle {
    let style = ProgressStyle::with_template(
        "{wide_bar} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left",
    );
    style.unwrap_or_else(|_| ProgressStyle::default_bar())
}

/// A reader or writer that counts its bytes on a progress bar.
pub(crate) struct WithProgress<T> {
    inner: T,
    bar: ProgressBar,
}

#[cfg(feature = "partitions")]
impl<T> WithProgress<T> {
    /// Counts the bytes of a stream whose length is unknown.
    pub(crate) fn counting(inner: T) -> Self {
        let style = ProgressStyle::with_template("{spinner} {bytes}, {bytes_per_sec}");
        Self {
            inner,
            bar: spinner("").with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner())),
        }
    }
}

impl<T: AsyncSeek + Unpin> AsyncSeek for WithProgress<T> {
    fn start_seek(self: Pin<&mut Self>, position: io::SeekFrom) -> io::Result<()> {
        let this = self.get_mut();
        this.bar.reset();
        Pin::new(&mut this.inner).start_seek(position)
    }

    fn poll_complete(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Pin::new(&mut self.get_mut().inner).poll_complete(cx)
    }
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
        let this = self.get_mut();
        let before = bytes.filled().len();
        let read = Pin::new(&mut this.inner).poll_read(cx, bytes);
        this.bar.inc((bytes.filled().len() - before) as u64);
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WithProgress<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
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
