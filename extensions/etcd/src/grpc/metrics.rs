//! [`GrpcMetrics`]: counts and times the calls by method and status code, and counts the clients'
//! traffic.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use hyper::{HeaderMap, Response};
use quorate_lock::lock;
use quorate_node::internal::{Buckets, Exposition, Histogram, MetricValue};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::grpc::methods::methods;
use crate::grpc::traffic::{CountedStream, Traffic};

/// etcd's buckets for the duration of calls, in seconds.
static HANDLING_BUCKETS: Buckets<11> = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];
/// The label `grpc_code` of each status code.
#[rustfmt::skip] // a table
const CODES: [&str; 17] = [
    "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists", "PermissionDenied",
    "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange", "Unimplemented", "Internal", "Unavailable", "DataLoss",
    "Unauthenticated",
];

/// The metrics of all gRPC calls. Unknown methods are not counted, because clients could create
/// unlimited label values with them.
pub(crate) struct GrpcMetrics {
    /// The labels and the counts of each method, by request path.
    methods: BTreeMap<String, (MethodLabels, Arc<Mutex<Counts>>)>,
    traffic: Arc<Traffic>,
}

/// The names and values of the labels that identify a method.
type MethodLabels = [(&'static str, &'static str); 3];

#[derive(Clone)]
struct Counts {
    started: u64,
    /// The number of finished calls, by status code.
    handled: [u64; CODES.len()],
    durations: Histogram<11>,
}

/// Returns the status code in a response's headers. A successful response has its code only in the
/// trailers, so no code means `Ok`.
pub(crate) fn code_of(headers: &HeaderMap) -> Code {
    headers
        .get(Status::GRPC_STATUS)
        .map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
}

impl Default for GrpcMetrics {
    fn default() -> Self {
        let methods = methods().map(|(service, method, kind)| {
            let labels = [
                ("grpc_method", method),
                ("grpc_service", service),
                ("grpc_type", kind),
            ];
            let counts = Counts {
                started: 0,
                handled: [0; CODES.len()],
                durations: Histogram::new(&HANDLING_BUCKETS),
            };
            (
                format!("/{service}/{method}"),
                (labels, Arc::new(Mutex::new(counts))),
            )
        });
        Self {
            methods: methods.collect(),
            traffic: Arc::default(),
        }
    }
}

impl GrpcMetrics {
    /// Counts the start of a call to `path`. Returns `None` if `path` is not a method.
    pub(crate) fn start(&self, path: &str) -> Option<Call> {
        let (_, counts) = self.methods.get(path)?;
        lock(counts).started += 1;
        Some(Call {
            counts: counts.clone(),
            started_at: Instant::now(),
            code: Code::Cancelled,
        })
    }

    /// Returns a client's `stream`, with a count of its bytes.
    pub(crate) fn count_traffic<I>(&self, stream: I) -> CountedStream<I> {
        CountedStream::new(stream, self.traffic.clone())
    }

    /// Appends the metrics. As in etcd, the counters exist from the start, so that Prometheus sees
    /// the first failure as an increase.
    pub(crate) fn render(&self, page: &mut Exposition) {
        let methods: Vec<_> = self
            .methods
            .values()
            .map(|(labels, counts)| (*labels, lock(counts).clone()))
            .collect();
        let help = "Calls that have started.";
        for (labels, counts) in &methods {
            let started = MetricValue::counter(counts.started);
            page.sample("grpc_server_started_total", help, labels, started);
        }
        let help = "Calls that have finished, successfully or not.";
        for ([method, service, kind], counts) in &methods {
            for (code, calls) in CODES.into_iter().zip(counts.handled) {
                let labels = [("grpc_code", code), *method, *service, *kind];
                let handled = MetricValue::counter(calls);
                page.sample("grpc_server_handled_total", help, &labels, handled);
            }
        }
        let help = "Time from the start of a call to the end of its response.";
        for (labels, counts) in methods.iter().filter(|(_, counts)| counts.started > 0) {
            let durations = counts.durations.value();
            page.sample("grpc_server_handling_seconds", help, labels, durations);
        }
        let [received, sent] =
            [&self.traffic.received, &self.traffic.sent].map(|bytes| bytes.load(Ordering::Relaxed));
        page.counter(
            "etcd_network_client_grpc_received_bytes_total",
            "Bytes received from gRPC clients.",
            received,
        );
        page.counter(
            "etcd_network_client_grpc_sent_bytes_total",
            "Bytes sent to gRPC clients.",
            sent,
        );
    }
}

/// A call in progress. It counts as finished when it is dropped, and as cancelled unless it has
/// seen a status.
pub(crate) struct Call {
    counts: Arc<Mutex<Counts>>,
    started_at: Instant,
    code: Code,
}

impl Call {
    /// Returns `response`, which finishes the call once its status is sent.
    pub(crate) fn finish_with(mut self, response: Response<Body>) -> Response<Body> {
        if response.headers().contains_key(Status::GRPC_STATUS) {
            self.code = code_of(response.headers());
            return response;
        }
        response.map(|body| {
            Body::new(CallBody {
                body,
                call: Some(self),
            })
        })
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut counts = lock(&self.counts);
        counts.handled[self.code as usize] += 1;
        counts.durations.record(self.started_at.elapsed());
    }
}

/// The body of a response, which finishes its call with the status in the trailers.
struct CallBody {
    body: Body,
    call: Option<Call>,
}

impl HttpBody for CallBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let code = match &frame {
            Some(Ok(frame)) => frame.trailers_ref().map(code_of),
            Some(Err(status)) => Some(status.code()),
            None => Some(Code::Ok),
        };
        if let Some(code) = code
            && let Some(mut call) = self.call.take()
        {
            call.code = code;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
