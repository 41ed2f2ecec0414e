//! Routes the reads that are ready. A barrier completes on the driver, a read of a state on disk
//! runs on a pool, and the worker runs the rest.
//!
//! A *barrier* is a read that only returns the applied index.

use std::path::Path;
use std::sync::Arc;

use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{Engine, Error, Failure, SnapshotStorage, Time};
use quorate_replica::internal::{AnyApplier, AnyDatabase, catch_panic};
use tokio::sync::mpsc;

use crate::disk::snapshots::{CopyPools, DiskSnapshots, TakeView, View};
use crate::disk::usage::{StateFiles, UsageMonitor};
use crate::driver::Driver;
use crate::driver::read_queue::Turn;
use crate::handle::completion::BatchTimer;
use crate::handle::request::Request;
use crate::handle::ticket::{ReadFn, ReadTicket};
use crate::metrics::RequestKind;
use crate::pool::Pool;

/// The database of a state on disk, and the threads that read it.
pub(crate) struct DiskReads {
    database: Arc<dyn AnyDatabase>,
    pool: Arc<Pool>,
    usage: UsageMonitor,
    /// Each running read, export and digest holds a clone of this sender.
    running: mpsc::Sender<()>,
    /// Closes once all clones of `running` are dropped. Nothing is ever sent.
    finished: mpsc::Receiver<()>,
}

impl DiskReads {
    pub(crate) fn new(database: Arc<dyn AnyDatabase>, pool: Arc<Pool>) -> Self {
        let (running, finished) = mpsc::channel(1);
        Self {
            usage: UsageMonitor::new(database.directory().into(), |root| StateFiles::of([root])),
            database,
            pool,
            running,
            finished,
        }
    }

    /// Adds the disk space of the database to `findings`.
    pub(super) fn check_health(&self, findings: &mut Findings) {
        self.usage.check_health(findings, |files| {
            self.database.export_bytes(files.database_bytes)
        });
    }

    /// Returns the snapshots for transfers and backups. They take their views through `requests`,
    /// and do not keep the node alive.
    pub(crate) fn snapshots(
        &self,
        checkpoints: Arc<dyn SnapshotStorage>,
        requests: mpsc::WeakUnboundedSender<Request>,
        pools: CopyPools,
    ) -> DiskSnapshots {
        let running = self.running();
        let request_view: TakeView = Box::new(move || {
            let running = running.clone();
            let (read, receiver) = ReadFn::on_applier(|applier| take_view(applier, running));
            // If the node has stopped, the request is dropped, which closes the receiver.
            if let Some(requests) = requests.upgrade() {
                let _ = requests.send(Request::OnApplier(read));
            }
            Box::pin(async move {
                let view = receiver.await.map_err(|_| STOPPED.to_owned())?;
                view.receive()
                    .map_err(|error| error.to_string())?
                    .map_err(|failure| failure.0)
            })
        });
        DiskSnapshots::new(checkpoints, self.database.directory(), pools, request_view)
    }

    /// Returns a sender that delays the node's end for as long as it is upgraded.
    pub(crate) fn running(&self) -> mpsc::WeakSender<()> {
        self.running.downgrade()
    }

    /// Runs the read of `turn` on the pool. Until then, the job neither keeps the database open nor
    /// delays a shutdown, because it may wait for the reads of other groups.
    fn run(&self, turn: Turn, mut timer: BatchTimer) {
        let database = Arc::downgrade(&self.database);
        let running = self.running();
        self.pool.run(move || {
            // A shutdown waits for `running`, and then expects a closed database. So `running` is
            // dropped last.
            let Some(_running) = running.upgrade() else {
                return;
            };
            if let Some(read) = turn.take()
                && let Some(database) = database.upgrade()
            {
                read.run_on(&*database.view(), timer.alone());
            }
        });
    }

    /// Waits for the reads, exports and digests in progress, because they keep the database open.
    pub(crate) async fn end(self) {
        let Self {
            running,
            mut finished,
            ..
        } = self;
        drop(running);
        finished.recv().await;
    }
}

const STOPPED: &str = "the node has stopped";

/// Takes a view of the database between two transactions. Its export holds `running`.
fn take_view(applier: &AnyApplier, running: mpsc::WeakSender<()>) -> Result<View, Failure> {
    let database = applier
        .database()
        .ok_or_else(|| Failure("the state is not on disk".to_owned()))?;
    let (mark, prefix) = applier.snapshot_of(()).into_prefix()?;
    let export = catch_panic(|| database.export())?;
    let export = Box::new(move |directory: &Path| {
        let _running = running
            .upgrade()
            .ok_or_else(|| Failure(STOPPED.to_owned()))?;
        export(directory)
    });
    Ok(View {
        mark,
        prefix,
        export,
    })
}

impl<E: Engine> Driver<E> {
    /// Takes the reads that do not need the worker out of the replica's outputs. The remaining
    /// reads keep their deadlines.
    pub(super) fn route_reads(&mut self) {
        if let Some(refusal) = self.replica.refusal() {
            self.refuse_reads(&refusal);
        }
        let applied = self.replica.applied_index();
        let is_inline = self.worker.is_inline();
        let reads = &mut self.replica.direct_outputs().reads;
        if is_inline
            && self.disk_reads.is_none()
            && !reads
                .iter()
                .any(|ticket| matches!(ticket.read, ReadFn::Barrier(_)))
        {
            return; // the common case
        }
        let new_timer = || BatchTimer::new(&self.metrics.latencies, RequestKind::Read);
        let mut barriers = new_timer();
        let tickets = std::mem::take(reads);
        for (left, ticket) in (0..tickets.len()).rev().zip(tickets) {
            match (&ticket.read, &self.disk_reads) {
                (ReadFn::Barrier(_), _) => ticket.pass_barrier(applied, barriers.before(left)),
                (ReadFn::State(_), Some(disk)) => {
                    if let Some(turn) = self.deadlines.share_with_pool(ticket) {
                        disk.run(turn, new_timer());
                    }
                }
                _ if !is_inline && ticket.deadline < Time::MAX => {
                    reads.extend(self.deadlines.share_with_worker(ticket));
                }
                _ => reads.push(ticket),
            }
        }
    }

    /// Fails the reads that depend on the state. The node's own barriers still pass, so that an
    /// operator can list and change the members.
    #[cold]
    fn refuse_reads(&mut self, refusal: &Error) {
        let needs_state = |ticket: &mut ReadTicket| match ticket.read {
            ReadFn::State(_) => true,
            ReadFn::Barrier(_) => !ticket.is_internal(),
            ReadFn::Applier(_) => false,
        };
        let out = self.replica.direct_outputs();
        let mut timer = BatchTimer::new(&self.metrics.latencies, RequestKind::Read);
        for ticket in out.reads.extract_if(.., needs_state) {
            self.metrics.failed(refusal);
            ticket.fail(refusal.clone(), timer.alone());
        }
    }
}
