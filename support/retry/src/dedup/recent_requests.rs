//! [`RecentRequests`]: the requests that one sender has made recently, with their responses.

use std::collections::BTreeMap;

/// Number of oldest requests among which an eviction looks for a request that has ended. It bounds
/// the time of an eviction.
const EVICTION_CANDIDATES_MAX: usize = 256;

/// The requests of one incarnation of a sender, by number, with their cached responses `R`.
///
/// Requests may arrive in any order. A number is admitted at most once, even after its eviction.
/// The record holds up to `REQUESTS_MAX` requests and `RESPONSE_BYTES_MAX` bytes of responses.
#[derive(Debug)]
pub struct RecentRequests<
    R,
    const REQUESTS_MAX: usize,
    const RESPONSE_BYTES_MAX: usize = { usize::MAX },
> {
    requests: BTreeMap<u64, Admitted<R>>,
    /// A request up to this number that is not in `requests` may have been admitted.
    forgotten_upto: Option<u64>,
    /// The total size of the cached responses.
    response_bytes: usize,
}

/// The progress of an admitted request.
#[derive(Debug)]
enum Admitted<R> {
    InProgress,
    Cached {
        response: R,
        bytes: usize,
    },
    /// The request has ended, and its response did not fit into the cache.
    Uncached,
}

/// What a receiver knows about a request that has arrived.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RequestState<R> {
    /// The request has arrived for the first time. Only in this state may it be executed.
    New,
    /// The request was admitted earlier, and has no response yet.
    InProgress,
    /// The request has ended with this response.
    Ended(R),
    /// The request may have been admitted earlier, and its response is not cached.
    Forgotten,
}

impl<R, const REQUESTS_MAX: usize, const RESPONSE_BYTES_MAX: usize> Default
    for RecentRequests<R, REQUESTS_MAX, RESPONSE_BYTES_MAX>
{
    fn default() -> Self {
        Self {
            requests: BTreeMap::new(),
            forgotten_upto: None,
            response_bytes: 0,
        }
    }
}

impl<R: Clone, const REQUESTS_MAX: usize, const RESPONSE_BYTES_MAX: usize>
    RecentRequests<R, REQUESTS_MAX, RESPONSE_BYTES_MAX>
{
    /// Returns the state of the request `number`. A new request is in progress afterwards.
    pub fn admit(&mut self, number: u64) -> RequestState<R> {
        match self.requests.get(&number) {
            Some(Admitted::InProgress) => RequestState::InProgress,
            Some(Admitted::Cached { response, .. }) => RequestState::Ended(response.clone()),
            Some(Admitted::Uncached) => RequestState::Forgotten,
            None if Some(number) <= self.forgotten_upto => RequestState::Forgotten,
            None => {
                self.requests.insert(number, Admitted::InProgress);
                if self.requests.len() > REQUESTS_MAX {
                    self.evict();
                }
                RequestState::New
            }
        }
    }

    /// Ends an admitted request, and caches its response of `bytes` bytes if that fits. Does
    /// nothing if the request was never admitted, or was evicted.
    pub fn end(&mut self, number: u64, response: R, bytes: usize) {
        let Some(request) = self.requests.get_mut(&number) else {
            return;
        };
        self.response_bytes -= request.response_bytes();
        if bytes <= RESPONSE_BYTES_MAX - self.response_bytes {
            self.response_bytes += bytes;
            *request = Admitted::Cached { response, bytes };
        } else {
            *request = Admitted::Uncached;
        }
    }

    /// Forgets all requests below `number`, because the sender no longer waits for them.
    pub fn forget_below(&mut self, number: u64) {
        self.forgotten_upto = self.forgotten_upto.max(number.checked_sub(1));
        while let Some(oldest) = self.requests.first_entry()
            && *oldest.key() < number
        {
            self.response_bytes -= oldest.remove().response_bytes();
        }
    }

    /// Evicts an old request. Prefers a request that has ended, because the response of any other
    /// request is still to be sent.
    fn evict(&mut self) {
        let mut candidates = self.requests.iter().take(EVICTION_CANDIDATES_MAX);
        let ended = candidates.find(|(_, request)| !matches!(request, Admitted::InProgress));
        let Some((&number, request)) = ended.or(self.requests.first_key_value()) else {
            return;
        };
        self.response_bytes -= request.response_bytes();
        self.requests.remove(&number);
        self.forgotten_upto = self.forgotten_upto.max(Some(number));
    }
}

impl<R> Admitted<R> {
    const fn response_bytes(&self) -> usize {
        match self {
            Self::Cached { bytes, .. } => *bytes,
            Self::InProgress | Self::Uncached => 0,
        }
    }
}
