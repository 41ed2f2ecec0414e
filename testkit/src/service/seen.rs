//! [`Seen`]: the latest commands whose responses have reached a client.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use quorate_consensus_api::Payload;

use crate::Random;

/// Maximum number of commands that a generator sees. The clients send as many in a few seconds.
const COMMANDS_MAX: usize = 100;

/// A command and its response. Both stay encoded, because the programs of an upgrade may have
/// different types.
#[derive(Clone)]
struct Exchange {
    /// The number of the request, which its retries share.
    request: u64,
    command: Bytes,
    response: Bytes,
}

/// The latest acknowledged requests of all clients, newest first.
#[derive(Clone, Default)]
pub struct Exchanges(VecDeque<Exchange>);

impl Exchanges {
    /// Adds a request, unless another attempt of the request has been acknowledged.
    pub fn record(&mut self, request: u64, command: Bytes, response: Bytes) {
        if self.0.iter().any(|known| known.request == request) {
            return;
        }
        self.0.truncate(COMMANDS_MAX - 1);
        self.0.push_front(Exchange {
            request,
            command,
            response,
        });
    }

    /// Returns the view of a program with the commands `C` and the responses `R`.
    pub fn seen<C, R>(&self) -> Seen<C, R> {
        Seen {
            exchanges: self.clone(),
            types: PhantomData,
        }
    }
}

/// The last 100 commands of type `C` whose responses of type `R` have reached a client. A generator
/// takes IDs from these responses.
///
/// Commands of timers and commands whose responses were lost are absent. A response may be outdated:
/// an upload that has begun may have expired since. In an upgrade, a program does not see what it
/// cannot decode.
pub struct Seen<C, R> {
    exchanges: Exchanges,
    types: PhantomData<fn() -> (C, R)>,
}

impl<C: Payload, R: Payload> Seen<C, R> {
    /// Returns the commands with their responses, the last response first.
    pub fn iter(&self) -> impl Iterator<Item = (C, R)> {
        self.exchanges.0.iter().filter_map(Self::decode)
    }

    /// Returns a random command with its response, or `None` if there is none.
    pub fn pick(&self, random: &mut Random) -> Option<(C, R)> {
        let all = &self.exchanges.0;
        let first = random.below(all.len() as u64) as usize;
        let mut candidates = all.range(first..).chain(all.range(..first));
        candidates.find_map(Self::decode)
    }

    fn decode(exchange: &Exchange) -> Option<(C, R)> {
        let command = C::decode(exchange.command.clone()).ok()?;
        let response = R::decode(exchange.response.clone()).ok()?;
        Some((command, response))
    }
}

/// No responses, to call a generator outside a simulation.
impl<C, R> Default for Seen<C, R> {
    fn default() -> Self {
        Exchanges::default().seen()
    }
}

impl<C, R> fmt::Debug for Seen<C, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seen")
            .field("commands", &self.exchanges.0.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records each request with its number as command and response.
    fn exchanges(requests: impl IntoIterator<Item = u8>) -> Exchanges {
        let mut exchanges = Exchanges::default();
        for request in requests {
            let bytes = Bytes::from(vec![request]);
            exchanges.record(request.into(), bytes.clone(), bytes);
        }
        exchanges
    }

    #[test]
    fn seen_has_last_requests_once_and_newest_first() {
        let seen = exchanges((0..150).chain([140])).seen::<u8, u8>();
        let commands = seen.iter().map(|(command, _)| command);
        assert!(commands.eq((50..150).rev()));
    }

    #[test]
    fn seen_skips_responses_that_do_not_decode() {
        let seen = exchanges(1..10).seen::<u8, bool>();
        assert!(seen.iter().eq([(1, true)]));
        let random = &mut Random::new(0);
        assert!((0..20).all(|_| seen.pick(random) == Some((1, true))));
        assert_eq!(Seen::<u8, u8>::default().pick(random), None);
    }
}
