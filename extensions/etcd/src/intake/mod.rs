//! Charges the memory of gRPC calls to the member's [`Budgets`] before the memory is used.
//!
//! The HTTP/2 library buffers whatever a client sends within its flow control windows, which are
//! far larger than the budgets. So no call waits for a budget: a request is read at once into
//! memory that is charged, or it is refused. The services get only complete, uncompressed
//! messages.
//!
//! A *unary* call has one request message here, even if it streams its responses.

mod budgets;
mod charged_body;
mod compression;
mod operations;
mod relay;
mod responses;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::join;
use http_body_util::{BodyExt, Full};
use hyper::http::request::Parts;
use hyper::{Request, Response};
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;
use tonic::body::Body;

use self::budgets::LastingBudget;
pub(crate) use self::budgets::{Budgets, CALL_BYTES, STREAM_WINDOW_BYTES};
pub(crate) use self::charged_body::ChargedBody;
use self::compression::Encoding;
pub(crate) use self::responses::ResponseLimiter;
use crate::config::ServerConfig;
use crate::grpc::framing::{PREFIX_BYTES, message_bytes};

/// Estimated further memory of a stream of renewals, which has a codec for each direction.
const RENEWALS_BYTES: usize = 16 << 10;

/// A call whose own memory is charged, and whose messages are not read yet.
pub(crate) struct AdmittedCall {
    head: Parts,
    body: ChargedBody,
    kind: CallKind,
    encoding: Encoding,
}

/// The kinds of calls, by the budget that they hold.
enum CallKind {
    /// A unary call that ends within the request deadline. It holds the budget for requests.
    Brief,
    /// A unary call that may take long. Once it is received, it holds the budget for lasting calls
    /// instead of the budget for requests.
    Lasting,
    /// A call with a stream of requests, with its budget and its reservation in that budget.
    Streaming(LastingBudget, OwnedSemaphorePermit),
}

impl AdmittedCall {
    /// Charges the memory of a call without its messages.
    ///
    /// # Errors
    /// "Too many requests" if the call's budget has no room, and "unimplemented" for an unknown
    /// compression.
    pub(crate) fn new(call: Request<Body>, budgets: &Budgets) -> Result<Self, Status> {
        let bytes = CALL_BYTES + head_bytes(&call);
        let (mut head, body) = call.into_parts();
        let encoding = Encoding::take(&mut head.headers)?;
        let mut body = ChargedBody::new(body, budgets);
        let streaming = |budget: &LastingBudget, bytes| {
            let permit = budget.reserve(bytes);
            permit.map(|permit| CallKind::Streaming(budget.clone(), permit))
        };
        let kind = match head.uri.path() {
            "/etcdserverpb.Watch/Watch" => streaming(&budgets.watchers, bytes)?,
            "/etcdserverpb.Lease/LeaseKeepAlive" => {
                streaming(&budgets.lasting_calls, bytes + RENEWALS_BYTES)?
            }
            "/etcdserverpb.Auth/Authenticate"
            | "/etcdserverpb.KV/RangeStream"
            | "/etcdserverpb.Maintenance/Snapshot"
            | "/grpc.health.v1.Health/Watch"
            | "/v3electionpb.Election/Campaign"
            | "/v3electionpb.Election/Observe"
            | "/v3lockpb.Lock/Lock" => {
                body.charge_more(bytes)?;
                CallKind::Lasting
            }
            // Health checks must succeed during overload, so only a large message is charged.
            "/etcdserverpb.Maintenance/Status" | "/grpc.health.v1.Health/Check" => CallKind::Brief,
            _ => {
                body.charge_more(bytes)?;
                CallKind::Brief
            }
        };
        Ok(Self {
            head,
            body,
            kind,
            encoding,
        })
    }

    /// Receives the call within the budgets, and passes it to `service`.
    ///
    /// # Errors
    /// If the call is refused. `service` was not called.
    pub(crate) async fn serve<F: Future<Output = Response<Body>>>(
        self,
        budgets: &Budgets,
        config: &ServerConfig,
        service: impl FnOnce(Request<Body>) -> F,
    ) -> Result<Response<Body>, Status> {
        let Self {
            head,
            mut body,
            kind,
            encoding,
        } = self;
        let bytes_max = config.message_bytes_max();
        if let CallKind::Streaming(budget, permit) = kind {
            let messages = relay::spawn(body, budget, encoding, bytes_max);
            let response = service(Request::from_parts(head, messages)).await;
            return Ok(holding(response, permit));
        }
        let mut message = first_message(&mut body, bytes_max).await?;
        if let Some(compressed) = encoding.compressed(&message, bytes_max)? {
            body.charge_buffer(message.len() + compressed.decompressed_bytes())?;
            message = compressed.decompress()?;
        }
        // The service refuses a message that is still marked as compressed, without decoding it.
        if head.uri.path() == "/etcdserverpb.KV/Txn"
            && let Some(([0, ..], transaction)) = message.split_first_chunk::<PREFIX_BYTES>()
        {
            body.charge_more(operations::decoded_bytes(transaction, config, budgets)?)?;
        }
        let mut permit = None;
        if matches!(kind, CallKind::Lasting) {
            permit = Some(budgets.lasting_calls.reserve(body.charged_bytes())?);
            body.release();
        }
        let call = Request::from_parts(head, Body::new(Full::new(message)));
        // Some clients end the request stream in a separate packet, and dropping the stream before
        // its end would reset it.
        let (response, ()) = join(service(call), body.end()).await;
        Ok(match permit {
            Some(permit) => holding(response, permit),
            None => response,
        })
    }
}

/// Returns the estimated memory of the path and the headers of a request.
fn head_bytes<B>(request: &Request<B>) -> usize {
    /// Estimated memory of an entry in a map of headers.
    const HEADER_BYTES: usize = 128;
    let headers = request.headers().iter();
    let headers = headers.map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
    request.uri().path().len() + headers.sum::<usize>()
}

/// Returns the first message with its prefix. The message is incomplete if the body ends early,
/// which the service reports.
async fn first_message(body: &mut ChargedBody, bytes_max: usize) -> Result<Bytes, Status> {
    let mut message = BytesMut::new();
    let mut wanted = PREFIX_BYTES;
    while message.len() < wanted
        && let Some(chunk) = body.next_chunk().await?
    {
        let arrived = Buf::chain(&message[..], &chunk[..]);
        wanted = message_bytes(arrived, bytes_max)?.unwrap_or(PREFIX_BYTES);
        body.reserve(&mut message, wanted)?;
        message.extend_from_slice(&chunk[..chunk.len().min(wanted - message.len())]);
    }
    Ok(message.freeze())
}

/// Returns `response`, which releases `permit` when its body is dropped.
fn holding(response: Response<Body>, permit: OwnedSemaphorePermit) -> Response<Body> {
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _held = &permit;
            frame
        }))
    })
}
