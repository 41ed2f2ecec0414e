//! Atomic batches: several commands that are proposed in one entry, and complete together.

use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Commands, DecodeBudget, Error, Payload, PayloadError, StateMachine};

use crate::handle::request::Request;
use crate::handle::{Encoded, Node};

impl<S: StateMachine, D> Node<S, D> {
    /// Proposes several commands that must be applied atomically. They share an entry, so every
    /// node applies all of them in order with no other command between them, or none of them. The
    /// responses have the same order. A follower forwards the batch to the leader.
    ///
    /// A batch is also cheaper than separate calls of [`propose`](Self::propose), because it is a
    /// single request. Its size limit is the larger of
    /// [`NodeConfig::entry_bytes_max`](crate::NodeConfig::entry_bytes_max) and
    /// [`NodeConfig::command_bytes_max`](crate::NodeConfig::command_bytes_max), which is 8 MiB by
    /// default. Each command counts 4 bytes more than its length. Use several batches for more
    /// data.
    ///
    /// As with `propose`, this call queues the batch, in call order. Dropping the future cancels
    /// the batch only while it waits for the request budget. An empty batch completes at once with
    /// no responses.
    ///
    /// ```no_run
    /// # use quorate_consensus_api::{Error, StateMachine};
    /// # use quorate_node::Node;
    /// # async fn add_up<S: StateMachine<Command = u64, Response = u64>>(node: Node<S>) -> Result<(), Error> {
    /// let totals = node.propose_batch([5, 7, 9]).await?;
    /// assert_eq!(totals.len(), 3);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The [`Error`] says whether the commands may have been applied. Either all of them were
    /// applied, or none.
    pub fn propose_batch<I>(
        &self,
        commands: I,
    ) -> impl Future<Output = Result<Vec<S::Response>, Error>> + Send + use<S, D, I>
    where
        I: IntoIterator<Item = S::Command>,
    {
        let submitted = self.encode_batch(commands).map(|(count, commands)| {
            let request = move |commands, bytes| {
                Request::propose_batch::<S::Response>(count, commands, bytes)
            };
            (count > 0).then(|| self.submit(Ok(commands), request, |(_, responses)| responses))
        });
        async move {
            match submitted? {
                Some(responses) => responses.await,
                None => Ok(Vec::new()),
            }
        }
    }

    /// Returns the number of commands, and their encoding as the body of an entry.
    fn encode_batch(
        &self,
        commands: impl IntoIterator<Item = S::Command>,
    ) -> Result<(u32, Encoded), Error> {
        let refused = |reason: String| Error::Refused { reason };
        let mut count = 0;
        let mut version = 0;
        let mut body = BytesMut::new();
        let command_bytes_max = self.command_bytes_max();
        let batch_bytes_max = self.shared().batch_bytes_max;
        let commands = commands.into_iter();
        let expected = commands.size_hint().0;
        for command in commands {
            let bytes = push(&mut body, &command, expected, batch_bytes_max)
                .map_err(|error| refused(error.0))?;
            let too_large = |bytes, bytes_max| Err(Error::TooLarge { bytes, bytes_max });
            if bytes > command_bytes_max {
                return too_large(bytes, command_bytes_max);
            }
            if body.len() > batch_bytes_max {
                return too_large(body.len(), batch_bytes_max);
            }
            count += 1;
            version = version.max(S::version_needed(&command));
        }
        let commands = trimmed(body);
        // The commands share a budget, because a state machine may hold all of them at once.
        let budget = DecodeBudget::new(commands.len());
        // A committed command that does not decode would stop every node that applies it.
        for command in Commands::new(count, commands.clone()) {
            let decoded = command.map_err(|error| error.to_string());
            let decoded = decoded.and_then(|bytes| {
                S::Command::decode_limited(bytes, &budget).map_err(|error| error.to_string())
            });
            decoded.map_err(|error| match budget.exceeded() {
                Some(_) => refused(format!("the batch exceeds a limit: {error}")),
                None => refused(format!("a command does not decode again: {error}")),
            })?;
        }
        Ok((
            count,
            Encoded {
                bytes: commands,
                version,
            },
        ))
    }
}

/// Appends a command, and returns its length. For the first command, reserves capacity for
/// `expected` commands of the same size.
fn push(
    body: &mut BytesMut,
    command: &impl Payload,
    expected: usize,
    bytes_max: usize,
) -> Result<usize, PayloadError> {
    if !body.is_empty() {
        return Commands::push_payload(body, command);
    }
    // Take the buffer out, because the user's encoder may itself propose a batch.
    let mut first = FIRST_COMMAND.take();
    let pushed = Commands::push_payload(&mut first, command);
    body.reserve(
        first
            .len()
            .saturating_mul(expected)
            .min(bytes_max)
            .max(first.len()),
    );
    body.extend_from_slice(&first);
    if first.capacity() <= FIRST_BYTES_MAX {
        first.clear();
        FIRST_COMMAND.set(first);
    }
    pushed
}

/// Freezes `body`, and copies it if it has much unused capacity. The bytes stay in the cache, and
/// no budget counts unused capacity.
fn trimmed(body: BytesMut) -> Bytes {
    let unused = body.capacity() - body.len();
    if unused > body.len() / 4 {
        Bytes::copy_from_slice(&body)
    } else {
        body.freeze()
    }
}

/// Maximum capacity in bytes of the thread-local buffer that is kept for reuse.
const FIRST_BYTES_MAX: usize = 32 << 10;

thread_local! {
    /// Scratch buffer for the first command of a batch, whose size determines the batch's capacity.
    static FIRST_COMMAND: Cell<BytesMut> = Cell::new(BytesMut::new());
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Raw;

    use super::*;

    /// An iterator's size hint may be too low, or wrong.
    #[test]
    fn push_wrong_size_hint_yields_same_body() {
        let commands = [&b"one"[..], b"", b"three"];
        let mut plain = BytesMut::new();
        commands
            .iter()
            .for_each(|command| Commands::push(&mut plain, command).unwrap());
        for (expected, bytes_max) in [(0, 100), (3, 100), (usize::MAX, 100), (3, 0)] {
            let mut body = BytesMut::new();
            for command in commands {
                let pushed = push(
                    &mut body,
                    &Raw(Bytes::from_static(command)),
                    expected,
                    bytes_max,
                )
                .unwrap();
                assert_eq!(pushed, command.len());
            }
            assert_eq!(trimmed(body), plain);
        }
    }
}
