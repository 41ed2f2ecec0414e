//! The load on a [member](crate::member), and the record of its acknowledged writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate::{Error, Node};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;

use crate::Failure;
use crate::clusters::PAYLOAD_BYTES;
use crate::load::{OpenLoop, closed_loop};
use crate::write_set::{WriteId, WriteSet};

/// The load of a measurement.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Load {
    /// A closed loop with this number of clients, which retry failed writes.
    Clients(usize),
    /// An open loop with this number of writes per second.
    Rate(u32),
}

/// The result of a measurement at one member.
#[derive(Serialize, Deserialize)]
pub struct Figures {
    /// Acknowledged writes per second.
    pub per_second: f64,
    /// The median latency.
    pub p50_ms: f64,
    /// The 99th percentile of the latency.
    pub p99_ms: f64,
    /// The error of a failed write, if any write failed or got no response.
    pub error: Option<String>,
}

/// The results of the writes so far.
struct Record {
    acknowledged: WriteSet,
    /// The highest number of an acknowledged write, plus 1.
    acknowledged_end: u64,
    last_acknowledged_at: Instant,
    /// The longest time between two acknowledgements.
    longest_gap: Duration,
    error: Option<String>,
}

/// Sends writes to a node, and records their results.
struct Writer {
    node: Node<WriteSet>,
    next_number: AtomicU64,
    record: watch::Sender<Record>,
}

impl Writer {
    async fn write(self: Arc<Self>) -> Result<(), Error> {
        let write = WriteId {
            member: self.node.id().0,
            number: self.next_number.fetch_add(1, Relaxed),
        };
        let result = self.node.propose(write.command(PAYLOAD_BYTES)).await;
        self.record.send_modify(|record| match &result {
            Ok(()) => {
                let now = Instant::now();
                record.acknowledged.insert(write);
                record.acknowledged_end = record.acknowledged_end.max(write.number + 1);
                record.longest_gap = record.longest_gap.max(now - record.last_acknowledged_at);
                record.last_acknowledged_at = now;
            }
            Err(error) => record.error = Some(error.to_string()),
        });
        result
    }

    /// Repeats a write until it succeeds, or the node has stopped.
    async fn write_with_retries(self: Arc<Self>) -> Result<(), Error> {
        while let Err(error) = self.clone().write().await {
            if self.node.status().stopped.is_some() {
                return Err(error);
            }
            yield_now().await;
        }
        Ok(())
    }

    /// Waits for the acknowledgement of a write that is sent after this call.
    async fn wait_for_new_write(&self) -> Result<(), Failure> {
        let number = self.next_number.load(Relaxed);
        let mut record = self.record.subscribe();
        record.wait_for(|it| it.acknowledged_end > number).await?;
        Ok(())
    }
}

/// The clients in the process of a member.
pub(crate) struct Clients {
    writer: Arc<Writer>,
    /// The open loop that runs between `start` and `finish`.
    background: JoinSet<()>,
}

impl Clients {
    pub(crate) fn new(node: Node<WriteSet>) -> Self {
        let record = Record {
            acknowledged: WriteSet::default(),
            acknowledged_end: 0,
            last_acknowledged_at: Instant::now(),
            longest_gap: Duration::ZERO,
            error: None,
        };
        let writer = Writer {
            node,
            next_number: AtomicU64::new(0),
            record: watch::Sender::new(record),
        };
        Self {
            writer: Arc::new(writer),
            background: JoinSet::new(),
        }
    }

    pub(crate) fn acknowledged(&self) -> WriteSet {
        self.writer.record.borrow().acknowledged.clone()
    }

    pub(crate) async fn write_once(&self) -> Result<(), Error> {
        self.writer.clone().write_with_retries().await
    }

    /// Runs `load` for `time`, after a warm-up of a fifth of `time`.
    pub(crate) async fn measure(&self, load: Load, time: Duration) -> Result<Figures, Failure> {
        self.writer.record.send_modify(|it| it.error = None);
        let error = || self.writer.record.borrow().error.clone();
        let writer = self.writer.clone();
        match load {
            Load::Clients(clients) => {
                let write = move |_| writer.clone().write_with_retries();
                let outcome = closed_loop(clients, time, 1, write).await?;
                Ok(Figures {
                    per_second: outcome.per_second,
                    p50_ms: outcome.latency.ms_at(0.5),
                    p99_ms: outcome.latency.ms_at(0.99),
                    error: error(),
                })
            }
            Load::Rate(rate) => {
                let write = move || writer.clone().write();
                let step = OpenLoop::new(time).run(rate, write).await?;
                let timeouts = (step.timeouts > 0).then(|| "a write got no response".to_owned());
                Ok(Figures {
                    per_second: step.achieved_per_second,
                    p50_ms: step.p50_ms,
                    p99_ms: step.p99_ms,
                    error: error().or(timeouts),
                })
            }
        }
    }

    /// Starts an open loop, and returns after `warm_up`.
    pub(crate) async fn start(&mut self, rate: u32, warm_up: Duration) -> Result<(), Failure> {
        let writer = self.writer.clone();
        self.background.spawn(async move {
            let load = OpenLoop::new(Duration::from_hours(24));
            // If the loop ends early, the wait for a new write times out.
            if let Err(error) = load.run(rate, move || writer.clone().write()).await {
                eprintln!("the open loop has failed: {error}");
            }
        });
        sleep(warm_up).await;
        self.writer.wait_for_new_write().await?;
        let record = &self.writer.record;
        record.send_modify(|it| it.longest_gap = Duration::ZERO);
        Ok(())
    }

    /// Ends the open loop `time` after a new write has succeeded. Returns the longest time between
    /// two acknowledgements since `start`.
    pub(crate) async fn finish(&mut self, time: Duration) -> Result<Duration, Failure> {
        self.writer.wait_for_new_write().await?;
        sleep(time).await;
        // A gap that has begun meanwhile counts in full.
        self.writer.wait_for_new_write().await?;
        self.background.shutdown().await;
        Ok(self.writer.record.borrow().longest_gap)
    }
}
