//! [`Pipeline`]: executes the in-flight commands of a connection concurrently, and in order.
//!
//! A client may send many commands before it reads a reply. The commands must take effect in the
//! order in which they were sent, but should not wait for each other:
//!
//! * **A write is proposed at once.** A node keeps the proposals of a handle in order.
//! * **A query behind a pending write is also proposed.** The log orders the query, so the query
//!   need not wait.
//! * **Other queries are batched** into a single read. Later commands are held back until the read
//!   completes. Otherwise a query could see a write that was sent after it.
//! * **WATCH and a [`ReadModifyWrite`](crate::protocol::read_modify_write::ReadModifyWrite) run
//!   exclusively.** Their read must see all earlier commands, so they wait for those commands.
//!   Later commands wait for them.
//! * **KEYS, SCAN and DBSIZE also run exclusively.** They may be slow, so they [stay out of the
//!   log](super::query). A transaction with KEYS or SCAN runs exclusively too, because its reply is
//!   [charged](super::long_reply) first.
//!
//! Replies are sent in the order of the commands.

use std::collections::VecDeque;
use std::future::Future;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use quorate::machine::Index;
use quorate::{Error, Node};

use crate::clock::wall_time;
use crate::protocol::admin;
use crate::protocol::read_level::Level;
use crate::protocol::read_modify_write::read_values;
use crate::protocol::reply::{Protocol, Reply};
use crate::protocol::reply_format::ReplyFormat;
use crate::protocol::request::Request;
use crate::protocol::transaction::{Queue, QueuedReply, TransactionControl, exec_reply};
use crate::server::backlog::{Backlog, ReplyCharge};
use crate::server::info_keyspace::with_keyspace;
use crate::server::long_reply::{lists_keys, transact_charged};
use crate::server::query::read_range;
use crate::state::command::{Command, Query, Response, Step};
use crate::state::store::{Store, Undecided};

/// The in-flight commands of a connection.
pub(crate) struct Pipeline {
    node: Node<Store>,
    backlog: Arc<Backlog>,
    /// The charge for the first reply, until all its parts are encoded.
    charge: Option<ReplyCharge>,
    /// The stack of the parts that remain of a reply that is partly encoded. It precedes `slots`.
    unencoded: Vec<Reply>,
    /// The commands in order, except for `batch`, which follows them.
    slots: VecDeque<Slot>,
    /// Number of `slots` that are pending proposals.
    proposals: usize,
    batch: ReadBatch,
    /// The watched keys of the next transaction, with their versions.
    watched: Vec<Watched>,
    /// The read level of the connection.
    pub level: Level,
    /// The log index of the last acknowledged write.
    written: Index,
}

/// The conversion of a proposal's response to a reply.
enum Conversion {
    Single(ReplyFormat),
    /// A reply with an element for each queued command.
    Exec(Vec<QueuedReply>),
}

/// Capacity to which the stack of unencoded parts shrinks after a large reply.
const PARTS_KEPT: usize = 64;
/// Maximum number of watched keys per connection.
const WATCHED_MAX: usize = 1024;

/// A key and its version when it was first watched.
type Watched = (Bytes, Option<u64>);

/// A command's position in the order of replies.
enum Slot {
    Ready(Reply),
    Proposed(PendingResult<(Index, Response)>, Conversion),
    /// An ADMIN or INFO command that waits for the node.
    Deferred(Pin<Box<dyn Future<Output = Reply> + Send>>),
}

/// The queries that share a single read.
enum ReadBatch {
    /// Queries, possibly none, that have not been sent to the node yet.
    Collecting(Vec<BatchedQuery>),
    Reading {
        count: usize,
        read: PendingResult<BatchResult>,
    },
    /// A WATCH, a read-modify-write or a range query, which like a read holds back later commands.
    Exclusive(PendingResult<ExclusiveResult>),
}

type BatchedQuery = (Query, ReplyFormat);

/// The result of the read for a batch of queries.
enum BatchResult {
    /// The reply to each query.
    Replies(Vec<Reply>),
    /// All queries, which must go through the log because the expiry of a key is undecided: the key
    /// has expired by the wall clock, but not yet by log time.
    Undecided(Vec<BatchedQuery>),
}

/// The result of a command that runs exclusively.
struct ExclusiveResult {
    /// The log index of the command's write, or 0 if it wrote nothing.
    written: Index,
    reply: Reply,
    /// The keys that a WATCH adds to the watched keys.
    watched: Vec<Watched>,
    charge: Option<ReplyCharge>,
}

impl ExclusiveResult {
    const fn new(written: Index, reply: Reply, charge: Option<ReplyCharge>) -> Self {
        Self {
            written,
            reply,
            watched: Vec::new(),
            charge,
        }
    }
}

type PendingResult<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

impl Pipeline {
    pub(crate) fn new(node: Node<Store>, backlog: Arc<Backlog>) -> Self {
        Self {
            node,
            backlog,
            charge: None,
            unencoded: Vec::new(),
            slots: VecDeque::new(),
            proposals: 0,
            batch: ReadBatch::Collecting(Vec::new()),
            watched: Vec::new(),
            level: Level::default(),
            written: Index::ZERO,
        }
    }

    /// Returns the number of commands in flight.
    pub(crate) fn len(&self) -> usize {
        let batch = match &self.batch {
            ReadBatch::Collecting(queries) => queries.len(),
            ReadBatch::Reading { count, .. } => *count,
            ReadBatch::Exclusive(_) => 1,
        };
        usize::from(!self.unencoded.is_empty()) + self.slots.len() + batch
    }

    /// Returns the total size of the watched keys.
    pub(crate) fn watched_bytes(&self) -> usize {
        self.watched.iter().map(|(key, _)| key.len()).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Starts `request`, or returns it if it must wait for earlier commands.
    pub(crate) fn try_start(
        &mut self,
        cx: &mut Context<'_>,
        request: Request,
    ) -> Result<(), Request> {
        let ReadBatch::Collecting(batch) = &mut self.batch else {
            return Err(request);
        };
        match request {
            Request::Query(query, ReplyFormat::Plain) if query.visits_range() => {
                if !batch.is_empty() || !self.slots.is_empty() {
                    return Err(Request::Query(query, ReplyFormat::Plain));
                }
                self.start_range_query(query);
            }
            Request::Query(query, reply_format) if self.proposals > 0 => {
                self.propose(
                    cx,
                    Step::Query(query).into(),
                    Conversion::Single(reply_format),
                );
            }
            Request::Query(query, reply_format) => batch.push((query, reply_format)),
            Request::Step(step) if batch.is_empty() => {
                self.propose(cx, step.into(), Conversion::Single(ReplyFormat::Plain));
            }
            Request::Composed(composed) if batch.is_empty() => {
                let conversion = Conversion::Single(composed.reply_format);
                self.propose(cx, composed.into(), conversion);
            }
            Request::ReadModifyWrite(update) if batch.is_empty() && self.slots.is_empty() => {
                let result = update.execute(self.node.clone());
                self.batch = ReadBatch::Exclusive(Box::pin(async {
                    let (written, reply) = result.await?;
                    Ok(ExclusiveResult::new(written, reply, None))
                }));
            }
            Request::Ready(reply) | Request::Rejected(reply) if batch.is_empty() => {
                self.slots.push_back(Slot::Ready(reply));
            }
            Request::TransactionControl(TransactionControl::Watch(keys))
                if batch.is_empty() && self.slots.is_empty() =>
            {
                self.batch = ReadBatch::Exclusive(Box::pin(watch(self.node.clone(), keys)));
            }
            Request::TransactionControl(TransactionControl::Unwatch) if batch.is_empty() => {
                self.watched.clear();
                self.slots.push_back(Slot::Ready(Reply::OK));
            }
            Request::Abort(reply) if batch.is_empty() => {
                self.watched.clear();
                self.slots.push_back(Slot::Ready(reply));
            }
            Request::Execute(queue) if lists_keys(&queue.steps) => {
                if !batch.is_empty() || !self.slots.is_empty() {
                    return Err(Request::Execute(queue));
                }
                self.start_listing_transaction(queue);
            }
            Request::Execute(Queue {
                steps,
                queued_replies,
                ..
            }) if batch.is_empty() => {
                let watched = take(&mut self.watched);
                self.propose(
                    cx,
                    Command::Transaction { watched, steps },
                    Conversion::Exec(queued_replies),
                );
            }
            Request::Admin(request) if batch.is_empty() => {
                let future = Box::pin(admin::execute(self.node.clone(), request));
                self.slots.push_back(Slot::Deferred(future));
            }
            held_back => return Err(held_back),
        }
        Ok(())
    }

    fn start_range_query(&mut self, query: Query) {
        let node = self.node.clone();
        let backlog = self.backlog.clone();
        let level = self.level.of_node(self.written);
        self.batch = ReadBatch::Exclusive(Box::pin(async move {
            let (reply, charge) = read_range(&node, level, query, &backlog).await?;
            Ok(ExclusiveResult::new(Index::ZERO, reply, charge))
        }));
    }

    /// Starts a transaction that lists keys.
    fn start_listing_transaction(&mut self, queue: Queue) {
        let node = self.node.clone();
        let backlog = self.backlog.clone();
        let command = Command::Transaction {
            watched: take(&mut self.watched),
            steps: queue.steps,
        };
        self.batch = ReadBatch::Exclusive(Box::pin(async move {
            let (written, response, charge) = transact_charged(&node, command, &backlog).await?;
            let reply = exec_reply(queue.queued_replies, response, wall_time());
            Ok(ExclusiveResult::new(written, reply, Some(charge)))
        }));
    }

    /// Starts the read for the collected queries.
    pub(crate) fn send_batch(&mut self) {
        if let ReadBatch::Collecting(queries) = &mut self.batch
            && !queries.is_empty()
        {
            let count = queries.len();
            let queries = take(queries);
            let level = self.level.of_node(self.written);
            let read = Box::pin(
                self.node
                    .read_at(level, move |store| evaluate_batch(store, queries)),
            );
            self.batch = ReadBatch::Reading { count, read };
        }
    }

    /// Queues the reply to INFO: `text`, followed by the keyspace section. The pipeline must be
    /// empty.
    pub(crate) fn push_info(&mut self, text: Bytes) {
        self.slots.push_back(Slot::Deferred(Box::pin(with_keyspace(
            self.node.clone(),
            text,
        ))));
    }

    /// Appends the completed replies to `out`, in order, until `out` holds at least `bytes_max`
    /// bytes.
    pub(crate) fn collect_replies(
        &mut self,
        cx: &mut Context<'_>,
        protocol: Protocol,
        out: &mut BytesMut,
        bytes_max: usize,
    ) {
        while out.len() < bytes_max && self.poll_first(cx).is_ready() {
            if let Some(part) = self.unencoded.pop() {
                part.write_start(protocol, out, bytes_max, &mut self.unencoded);
            } else if let Some(Slot::Ready(reply)) = self.slots.pop_front() {
                reply.write_start(protocol, out, bytes_max, &mut self.unencoded);
            }
            if self.unencoded.is_empty() {
                self.charge = None;
            }
        }
        if self.unencoded.is_empty() {
            self.unencoded.shrink_to(PARTS_KEPT);
        }
    }

    /// Polls the oldest command. Returns `Ready` when its reply is available.
    pub(crate) fn poll_first(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.unencoded.is_empty() {
            return Poll::Ready(());
        }
        if self.slots.is_empty() {
            ready!(self.poll_batch(cx));
        }
        let Some(first) = self.slots.front_mut() else {
            return Poll::Pending;
        };
        let (future, conversion) = match first {
            Slot::Ready(_) => return Poll::Ready(()),
            Slot::Deferred(future) => {
                let reply = ready!(future.as_mut().poll(cx));
                *first = Slot::Ready(reply);
                return Poll::Ready(());
            }
            Slot::Proposed(future, conversion) => (future, conversion),
        };
        let result = ready!(future.as_mut().poll(cx));
        let reply = reply_to(result, take(conversion), &mut self.written, &self.node);
        *first = Slot::Ready(reply);
        self.proposals -= 1;
        Poll::Ready(())
    }

    /// Polls the batch. Returns `Ready` when the batch has moved to `slots`: as replies, or as
    /// proposals if the log must decide.
    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (count, read) = match &mut self.batch {
            ReadBatch::Collecting(_) => return Poll::Pending,
            ReadBatch::Exclusive(future) => {
                let reply = match ready!(future.as_mut().poll(cx)) {
                    Ok(done) if self.watched.len() + done.watched.len() > WATCHED_MAX => {
                        Reply::error(format!("ERR at most {WATCHED_MAX} keys can be watched"))
                    }
                    Ok(done) => {
                        self.written = done.written.max(self.written);
                        // A key that is watched already keeps its older version.
                        for (key, version) in done.watched {
                            if self.watched.iter().all(|(watched, _)| *watched != key) {
                                // A slice would keep the whole input buffer in memory.
                                self.watched.push((Bytes::copy_from_slice(&key), version));
                            }
                        }
                        self.charge = done.charge;
                        done.reply
                    }
                    Err(error) => Reply::of_node(error, &self.node.status()),
                };
                self.batch = ReadBatch::Collecting(Vec::new());
                self.slots.push_back(Slot::Ready(reply));
                return Poll::Ready(());
            }
            ReadBatch::Reading { count, read } => (count, read),
        };
        let count = *count;
        let outcome = ready!(read.as_mut().poll(cx));
        self.batch = ReadBatch::Collecting(Vec::new());
        match outcome {
            Ok(BatchResult::Replies(replies)) => {
                self.slots.extend(replies.into_iter().map(Slot::Ready));
            }
            Ok(BatchResult::Undecided(undecided)) => {
                for (query, reply_format) in undecided {
                    self.propose(
                        cx,
                        Step::Query(query).into(),
                        Conversion::Single(reply_format),
                    );
                }
            }
            Err(error) => {
                let reply = Reply::of_node(error, &self.node.status());
                self.slots
                    .extend((0..count).map(|_| Slot::Ready(reply.clone())));
            }
        }
        Poll::Ready(())
    }

    /// Proposes `command` and polls the proposal once. A node without free capacity queues a
    /// proposal only at its first poll, so polling here keeps the proposals in the order of the
    /// commands.
    fn propose(&mut self, cx: &mut Context<'_>, command: Command, conversion: Conversion) {
        let mut future: PendingResult<_> = Box::pin(self.node.propose_indexed(command));
        self.slots.push_back(match future.as_mut().poll(cx) {
            Poll::Ready(result) => {
                Slot::Ready(reply_to(result, conversion, &mut self.written, &self.node))
            }
            Poll::Pending => {
                self.proposals += 1;
                Slot::Proposed(future, conversion)
            }
        });
    }
}

impl Default for Conversion {
    fn default() -> Self {
        Self::Single(ReplyFormat::Plain)
    }
}

/// Converts the result of a proposal to a reply, and raises `written` to the proposal's log index.
fn reply_to(
    result: Result<(Index, Response), Error>,
    conversion: Conversion,
    written: &mut Index,
    node: &Node<Store>,
) -> Reply {
    match result {
        Ok((index, response)) => {
            *written = index.max(*written);
            match conversion {
                Conversion::Single(ReplyFormat::Plain) => response.into(),
                Conversion::Single(reply_format) => reply_format.reply(response, wall_time()),
                Conversion::Exec(queued_replies) => {
                    exec_reply(queued_replies, response, wall_time())
                }
            }
        }
        Err(error) => Reply::of_node(error, &node.status()),
    }
}

/// Executes WATCH: reads the current version of each key.
async fn watch(node: Node<Store>, keys: Vec<Bytes>) -> Result<ExclusiveResult, Error> {
    let found = read_values(&node, keys).await?.into_iter();
    let versions = found.map(|(key, value)| (key, value.map(|value| value.version)));
    Ok(ExclusiveResult {
        written: Index::ZERO,
        reply: Reply::OK,
        watched: versions.collect(),
        charge: None,
    })
}

/// Evaluates a batch on a single state. Returns all queries if any query is undecided.
fn evaluate_batch(store: &Store, queries: Vec<BatchedQuery>) -> BatchResult {
    let now = wall_time();
    let time = now.max(store.time);
    let reply = |(query, reply_format): &BatchedQuery| {
        Ok(reply_format.reply(store.evaluate(query, now)?, time))
    };
    let replies: Result<_, Undecided> = queries.iter().map(reply).collect();
    match replies {
        Ok(replies) => BatchResult::Replies(replies),
        Err(Undecided) => BatchResult::Undecided(queries),
    }
}
