//! [`Pipeline`]: the commands of one connection that are under way, and the rule that keeps them in order.
//!
//! A client may send many commands before it reads an answer. They have to take effect in the order in which it sent
//! them, and none should wait for the one before:
//!
//! * **Changes are proposed as they come.** A node keeps the proposals of one handle in order.
//! * **A query behind a change is proposed too.** So it has its place in the log, and waits for nothing.
//! * **Queries on their own make a burst:** one read answers all of them, from one state. While a burst is
//!   under way, what follows is held back: a query might otherwise see a change that was sent after it.
//!
//! * **A watch is a read of versions,** which has to see everything that was sent before it, and waits for that. So does a
//!   [`Revision`], whose change follows from what it reads; and what comes behind it waits for its end.
//!
//! Answers leave in the order of the commands, whichever is ready first.

use std::collections::VecDeque;
use std::future::Future;
use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use quorate::{Error, Index, Node};

use crate::admin::carry_out;
use crate::clock::wall_time;
use crate::command::{Command, Query, Response, Step};
use crate::info::with_keyspace;
use crate::level::Level;
use crate::reply::{Protocol, Reply};
use crate::request::Request;
use crate::revision::look;
use crate::store::{Store, Undecided};
use crate::transaction::{Boundary, Part, Queue, framed};
use crate::wording::Wording;

/// What is under way on one connection.
pub struct Pipeline {
    node: Node<Store>,
    /// The commands in order, except for the burst, which follows them.
    slots: VecDeque<Slot>,
    /// How many of the slots are proposals.
    proposals: usize,
    burst: Burst,
    /// The keys that the next transaction depends on, with their versions.
    watched: Vec<Watched>,
    /// What queries must have seen.
    pub level: Level,
    /// The newest change that was answered.
    written: Index,
}

/// How the store's answer is sent to the client.
enum Telling {
    Worded(Wording),
    /// A transaction: an answer for each of its words.
    Framed(Vec<Part>),
}

/// Keys that one connection may watch.
const WATCHED_MAX: usize = 1024;

/// A key and its version when it was first watched.
type Watched = (Bytes, Option<u64>);

/// The place of one command in the order of answers.
enum Slot {
    Answered(Reply),
    Proposed(Awaited<(Index, Response)>, Telling),
    /// The cluster was asked something.
    Administered(Pin<Box<dyn Future<Output = Reply> + Send>>),
}

/// Queries to be answered by one read.
enum Burst {
    /// None, or some that wait for more to join them.
    Gathering(Vec<Question>),
    Reading {
        count: usize,
        read: Awaited<Outcome>,
    },
    /// A WATCH or a [`Revision`](crate::revision::Revision), which is no burst but has its place: where its change is in the log,
    /// its answer, and what is watched from now on.
    Alone(Awaited<(Index, Reply, Vec<Watched>)>),
}

type Question = (Query, Wording);

/// All queries of a burst answered; or all of them handed back, because the log's time has to decide.
type Outcome = Result<Vec<Reply>, Vec<Question>>;

type Awaited<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

impl Pipeline {
    pub fn new(node: Node<Store>) -> Self {
        Self {
            node,
            slots: VecDeque::new(),
            proposals: 0,
            burst: Burst::Gathering(Vec::new()),
            watched: Vec::new(),
            level: Level::default(),
            written: Index::ZERO,
        }
    }

    /// How many commands are under way.
    pub fn len(&self) -> usize {
        let burst = match &self.burst {
            Burst::Gathering(queries) => queries.len(),
            Burst::Reading { count, .. } => *count,
            Burst::Alone(_) => 1,
        };
        self.slots.len() + burst
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Takes up a command, or gives it back if it has to wait for those before it.
    pub fn offer(&mut self, cx: &mut Context<'_>, request: Request) -> Result<(), Request> {
        let Burst::Gathering(burst) = &mut self.burst else { return Err(request) };
        match request {
            Request::Query(query, wording) if self.proposals > 0 => {
                self.propose(cx, Step::Query(query).into(), Telling::Worded(wording));
            }
            Request::Query(query, wording) => burst.push((query, wording)),
            Request::Step(step) if burst.is_empty() => {
                self.propose(cx, step.into(), Telling::Worded(Wording::Plain));
            }
            Request::Composed(composed) if burst.is_empty() => {
                let telling = Telling::Worded(composed.wording);
                self.propose(cx, composed.into(), telling);
            }
            Request::Revision(revision) if burst.is_empty() && self.slots.is_empty() => {
                let revised = revision.carry_out(self.node.clone());
                self.burst = Burst::Alone(Box::pin(async {
                    revised.await.map(|(index, reply)| (index, reply, Vec::new()))
                }));
            }
            Request::Answered(reply) | Request::Rejected(reply) if burst.is_empty() => {
                self.slots.push_back(Slot::Answered(reply));
            }
            Request::Boundary(Boundary::Watch(keys)) if burst.is_empty() && self.slots.is_empty() => {
                self.burst = Burst::Alone(Box::pin(watch(self.node.clone(), keys)));
            }
            Request::Boundary(Boundary::Unwatch) if burst.is_empty() => {
                self.watched.clear();
                self.slots.push_back(Slot::Answered(Reply::OK));
            }
            Request::Abandon(reply) if burst.is_empty() => {
                self.watched.clear();
                self.slots.push_back(Slot::Answered(reply));
            }
            Request::Execute(Queue { steps, frame, .. }) if burst.is_empty() => {
                let watched = take(&mut self.watched);
                self.propose(cx, Command::Transaction { watched, steps }, Telling::Framed(frame));
            }
            Request::Admin(admin) if burst.is_empty() => {
                let answer = Box::pin(carry_out(self.node.clone(), admin));
                self.slots.push_back(Slot::Administered(answer));
            }
            held_back => return Err(held_back),
        }
        Ok(())
    }

    /// Sends off the queries that have gathered.
    pub fn send_burst(&mut self) {
        if let Burst::Gathering(queries) = &mut self.burst
            && !queries.is_empty()
        {
            let (count, queries) = (queries.len(), take(queries));
            let level = self.level.of_node(self.written);
            let read = Box::pin(self.node.read_at(level, move |store| answer(store, queries)));
            self.burst = Burst::Reading { count, read };
        }
    }

    /// Takes up what INFO says, to tell it with the keyspace. Nothing may be under way.
    pub fn inform(&mut self, text: Bytes) {
        self.slots.push_back(Slot::Administered(Box::pin(with_keyspace(self.node.clone(), text))));
    }

    /// Appends the answers that are ready to `out`, in order, until it holds `bytes_max`.
    pub fn gather(&mut self, cx: &mut Context<'_>, protocol: Protocol, out: &mut BytesMut, bytes_max: usize) {
        while out.len() < bytes_max && self.poll_first(cx).is_ready() {
            if let Some(Slot::Answered(reply)) = self.slots.pop_front() {
                reply.write(protocol, out);
            }
        }
    }

    /// Ready once the first command is answered.
    pub fn poll_first(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.slots.is_empty() {
            ready!(self.poll_burst(cx));
        }
        let Some(first) = self.slots.front_mut() else { return Poll::Pending };
        let (answer, telling) = match first {
            Slot::Answered(_) => return Poll::Ready(()),
            Slot::Administered(answer) => {
                let reply = ready!(answer.as_mut().poll(cx));
                *first = Slot::Answered(reply);
                return Poll::Ready(());
            }
            Slot::Proposed(answer, telling) => (answer, telling),
        };
        let answered = ready!(answer.as_mut().poll(cx));
        let reply = reply_to(answered, take(telling), &mut self.written, &self.node);
        *first = Slot::Answered(reply);
        self.proposals -= 1;
        Poll::Ready(())
    }

    /// Ready with the answers to the burst in their slots; or with proposals there, if it is left to the log.
    fn poll_burst(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (count, read) = match &mut self.burst {
            Burst::Gathering(_) => return Poll::Pending,
            Burst::Alone(answer) => {
                let reply = match ready!(answer.as_mut().poll(cx)) {
                    Ok((_, _, versions)) if self.watched.len() + versions.len() > WATCHED_MAX => {
                        Reply::error(format!("ERR at most {WATCHED_MAX} keys can be watched"))
                    }
                    Ok((index, reply, versions)) => {
                        self.written = index.max(self.written);
                        // A key that is watched already keeps its older version.
                        for (key, version) in versions {
                            if self.watched.iter().all(|(watched, _)| *watched != key) {
                                self.watched.push((key, version));
                            }
                        }
                        reply
                    }
                    Err(error) => Reply::of_node(error, &self.node.status()),
                };
                self.burst = Burst::Gathering(Vec::new());
                self.slots.push_back(Slot::Answered(reply));
                return Poll::Ready(());
            }
            Burst::Reading { count, read } => (count, read),
        };
        let (count, outcome) = (*count, ready!(read.as_mut().poll(cx)));
        self.burst = Burst::Gathering(Vec::new());
        match outcome {
            Ok(Ok(replies)) => self.slots.extend(replies.into_iter().map(Slot::Answered)),
            Ok(Err(undecided)) => {
                for (query, wording) in undecided {
                    self.propose(cx, Step::Query(query).into(), Telling::Worded(wording));
                }
            }
            Err(error) => {
                let reply = Reply::of_node(error, &self.node.status());
                self.slots.extend((0..count).map(|_| Slot::Answered(reply.clone())));
            }
        }
        Poll::Ready(())
    }

    /// Hands a command over to the node. That is done by the call; if the node has no room at the moment, by the first
    /// poll. So the order of commands is the order of proposals.
    fn propose(&mut self, cx: &mut Context<'_>, command: Command, telling: Telling) {
        let mut answer: Awaited<_> = Box::pin(self.node.propose_indexed(command));
        self.slots.push_back(match answer.as_mut().poll(cx) {
            Poll::Ready(result) => Slot::Answered(reply_to(result, telling, &mut self.written, &self.node)),
            Poll::Pending => {
                self.proposals += 1;
                Slot::Proposed(answer, telling)
            }
        });
    }
}

impl Default for Telling {
    fn default() -> Self {
        Self::Worded(Wording::Plain)
    }
}

fn reply_to(
    result: Result<(Index, Response), Error>,
    telling: Telling,
    written: &mut Index,
    node: &Node<Store>,
) -> Reply {
    match result {
        Ok((index, response)) => {
            *written = index.max(*written);
            match telling {
                Telling::Worded(Wording::Plain) => response.into(),
                Telling::Worded(wording) => wording.reply(response, wall_time()),
                Telling::Framed(frame) => framed(frame, response, wall_time()),
            }
        }
        Err(error) => Reply::of_node(error, &node.status()),
    }
}

async fn watch(node: Node<Store>, keys: Vec<Bytes>) -> Result<(Index, Reply, Vec<Watched>), Error> {
    let found = look(&node, keys).await?.into_iter();
    let versions = found.map(|(key, value)| (key, value.map(|value| value.version)));
    Ok((Index::ZERO, Reply::OK, versions.collect()))
}

/// Answers a burst from one state, or hands all of it back.
fn answer(store: &Store, questions: Vec<Question>) -> Outcome {
    let now = wall_time();
    let time = now.max(store.time);
    let reply = |(query, wording): &Question| Ok(wording.reply(store.answer(query, now)?, time));
    let replies: Result<_, Undecided> = questions.iter().map(reply).collect();
    replies.map_err(|Undecided| questions)
}
