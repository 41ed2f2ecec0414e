//! An upper bound for the throughput in this harness: only clients, channels and tasks, without a protocol, a log or a state machine.
//! A leader task forwards commands to 2 follower tasks, and responds after the first acknowledgement.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use super::Cluster;
use crate::Failure;

/// A request to write `count` copies of a command, with the channel for its response.
struct Request {
    command: Bytes,
    count: usize,
    done: oneshot::Sender<()>,
}

type Frame = Arc<[Bytes]>;

/// The handle of a leader task and its 2 follower tasks.
#[derive(Clone)]
pub struct Tasks(mpsc::UnboundedSender<Request>);

/// Maximum number of requests in one batch.
const BATCH_MAX: usize = 4096;

/// Runs the leader: sends each batch of requests to both followers, and responds after the first acknowledgement.
async fn lead(
    mut incoming: mpsc::UnboundedReceiver<Request>,
    mut acks: mpsc::UnboundedReceiver<u64>,
    followers: [mpsc::UnboundedSender<Frame>; 2],
) {
    let (mut requests, mut waiting, mut sent) = (Vec::new(), Vec::new(), 0);
    while incoming.recv_many(&mut requests, BATCH_MAX).await > 0 {
        let mut commands = Vec::new();
        for Request { command, count, done } in requests.drain(..) {
            commands.extend(std::iter::repeat_n(command, count));
            waiting.push(done);
        }
        let frame = Frame::from(commands);
        sent += 1;
        // A send cannot fail, because the followers outlive this task.
        followers.iter().for_each(|follower| drop(follower.send(frame.clone())));
        while acks.recv().await.is_some_and(|ack| ack < sent) {}
        for done in waiting.drain(..) {
            // The waiting client may be gone.
            let _ = done.send(());
        }
    }
}

impl Tasks {
    async fn ask(&self, command: Bytes, count: usize) -> Result<(), Failure> {
        let (done, response) = oneshot::channel();
        self.0.send(Request { command, count, done }).map_err(|_| "the leader is gone")?;
        Ok(response.await?)
    }
}

impl Cluster for Tasks {
    async fn start(_log_entries_max: usize) -> Result<Self, Failure> {
        let (requests, incoming) = mpsc::unbounded_channel();
        let (acknowledge, acks) = mpsc::unbounded_channel();
        let followers = [(); 2].map(|()| {
            let (frames, mut queue) = mpsc::unbounded_channel::<Frame>();
            let acknowledge = acknowledge.clone();
            tokio::spawn(async move {
                let mut received = 0;
                while queue.recv().await.is_some() {
                    received += 1;
                    if acknowledge.send(received).is_err() {
                        break;
                    }
                }
            });
            frames
        });
        tokio::spawn(lead(incoming, acks, followers));
        Ok(Self(requests))
    }

    async fn write(&self, command: Bytes) -> Result<(), Failure> {
        self.ask(command, 1).await
    }

    async fn write_many(&self, command: Bytes, count: usize) -> Result<(), Failure> {
        self.ask(command, count).await
    }

    async fn stop(self) -> Result<(), Failure> {
        Ok(())
    }
}
