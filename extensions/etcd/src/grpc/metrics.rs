//! [`GrpcMetrics`]: counts the handled calls by method and status code.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Mutex, PoisonError};

use hyper::HeaderMap;
use tonic::{Code, Status};

/// The streaming methods. They are not reported, because their final status is unknown when the call is counted.
const STREAMS: [&str; 5] = ["RangeStream", "Watch", "LeaseKeepAlive", "Snapshot", "Observe"];

/// The number of calls, by request path and status code.
#[derive(Default)]
pub(crate) struct GrpcMetrics(Mutex<BTreeMap<String, BTreeMap<i32, u64>>>);

/// Returns the status code in a response's headers. A successful response has its code only in the trailers, so no code means `Ok`.
pub(crate) fn code_of(headers: &HeaderMap) -> Code {
    headers.get(Status::GRPC_STATUS).map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
}

impl GrpcMetrics {
    /// Counts a call. Ignores unknown methods, because clients could create unlimited label values with them.
    pub(crate) fn record(&self, path: &str, code: Code) {
        if code == Code::Unimplemented {
            return;
        }
        let mut paths = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match paths.get_mut(path) {
            Some(codes) => *codes.entry(code.into()).or_default() += 1,
            None => drop(paths.insert(path.to_owned(), [(code.into(), 1)].into())),
        }
    }

    /// Appends etcd's metric `grpc_server_handled_total` in Prometheus' text format.
    pub(crate) fn render(&self, out: &mut String) {
        out.push_str("# TYPE grpc_server_handled_total counter\n");
        for (path, codes) in &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
            for (code, calls) in codes.iter().filter(|_| !STREAMS.contains(&method)) {
                let code = match Code::from(*code) {
                    Code::Ok => "OK".to_owned(),
                    Code::Cancelled => "Canceled".to_owned(),
                    other => format!("{other:?}"),
                };
                let labels = format!(r#"grpc_code="{code}",grpc_method="{method}",grpc_service="{service}""#);
                let _ = writeln!(out, r#"grpc_server_handled_total{{{labels},grpc_type="unary"}} {calls}"#);
            }
        }
    }
}
