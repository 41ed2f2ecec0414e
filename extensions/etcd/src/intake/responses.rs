//! [`ResponseLimiter`]: limits the encoded responses that clients have not read yet.
//!
//! The services encode a chunk of a response when its body is polled, and the HTTP/2 library polls
//! a body even if the client cannot receive. While the budget for responses is exhausted, each
//! connection may have only one further chunk in memory. So no response is lost, and a client that
//! does not read delays only its own connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use quorate_net::internal::{ResponseBudget, ResponsePermit};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

use crate::intake::budgets::Budgets;
use crate::intake::charged_body::UNCHARGED_BYTES;

/// Interval at which a body that waits for its connection's turn checks the budget again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The right of a connection to have a chunk in memory beyond the budget.
type Turn = OwnedMutexGuard<()>;

/// The limiter of a connection's responses.
#[derive(Clone)]
pub(crate) struct ResponseLimiter {
    budget: ResponseBudget,
    turns: Arc<Mutex<()>>,
}

impl ResponseLimiter {
    pub(crate) fn new(budgets: &Budgets) -> Self {
        Self {
            budget: budgets.responses.clone(),
            turns: Arc::default(),
        }
    }

    /// Returns `body`, which is polled only while there is room for a further chunk.
    pub(crate) fn limit(self, body: Body) -> Body {
        Body::new(LimitedBody {
            body,
            limiter: self,
            waiting: None,
        })
    }

    /// Waits for the connection's turn, or returns `None` once the budget has room.
    async fn wait(self) -> Option<Turn> {
        while !self.budget.has_room() {
            if let Ok(turn) = timeout(RECHECK_INTERVAL, self.turns.clone().lock_owned()).await {
                return Some(turn);
            }
        }
        None
    }

    /// Returns `chunk`, which holds its share of the budget, or the `turn`, until it is sent.
    fn charge(&self, chunk: Bytes, turn: Option<Turn>) -> Bytes {
        if chunk.len() <= UNCHARGED_BYTES {
            return chunk;
        }
        let permit = self.budget.reserve(chunk.len());
        Bytes::from_owner(ChargedChunk {
            _turn: turn.filter(|_| permit.is_none()),
            _permit: permit,
            chunk,
        })
    }
}

/// A chunk of a response, with the reservations that are released when the chunk is dropped.
struct ChargedChunk {
    chunk: Bytes,
    _permit: Option<ResponsePermit>,
    _turn: Option<Turn>,
}

impl AsRef<[u8]> for ChargedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.chunk
    }
}

/// The body of a response, whose chunks are charged.
struct LimitedBody {
    body: Body,
    limiter: ResponseLimiter,
    waiting: Option<BoxFuture<'static, Option<Turn>>>,
}

impl HttpBody for LimitedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let mut turn = None;
        if !this.limiter.budget.has_room() {
            let wait = || this.limiter.clone().wait().boxed();
            turn = ready!(this.waiting.get_or_insert_with(wait).poll_unpin(cx));
        }
        this.waiting = None;
        Pin::new(&mut this.body)
            .poll_frame(cx)
            .map_ok(|frame| frame.map_data(|chunk| this.limiter.charge(chunk, turn)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
