//! [`Protocols`]: the kinds of requests that a port serves.

use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response, StatusCode};
use tonic::body::Body;

/// The services that a port exposes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PortServices {
    /// The gRPC services and the HTTP endpoints.
    Everything,
    /// Only the HTTP endpoints: health, version and metrics.
    Metrics,
}

/// The kinds of requests that a port serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Protocols {
    /// gRPC and plain HTTP.
    All,
    /// Only gRPC.
    Grpc,
    /// Only plain HTTP.
    Http,
    /// Only the HTTP endpoints for health, version and metrics.
    Metrics,
}

impl From<PortServices> for Protocols {
    fn from(services: PortServices) -> Self {
        match services {
            PortServices::Everything => Self::All,
            PortServices::Metrics => Self::Metrics,
        }
    }
}

impl Protocols {
    pub(super) const fn services(self) -> PortServices {
        if matches!(self, Self::Metrics) {
            PortServices::Metrics
        } else {
            PortServices::Everything
        }
    }

    /// Returns the response to a request that belongs on another port, or `None` if this port
    /// serves the request.
    pub(super) fn refusal<B>(self, request: &Request<B>) -> Option<Response<Body>> {
        match self {
            Self::Grpc if !is_grpc(request) => Some(text(
                StatusCode::NOT_FOUND,
                "this port serves only gRPC; use a URL of --listen-client-http-urls\n",
            )),
            Self::Http if is_grpc(request) => {
                let remedy = "this port serves no gRPC; use a URL of --listen-client-urls";
                Some(tonic::Status::unimplemented(remedy).into_http())
            }
            _ => None,
        }
    }
}

pub(super) fn is_grpc<B>(request: &Request<B>) -> bool {
    request
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Returns true if the request asks only about the process, so that a member can respond while it
/// starts.
pub(super) fn is_about_process<B>(request: &Request<B>) -> bool {
    match request.uri().path() {
        "/metrics"
        | "/version"
        | "/etcdserverpb.Maintenance/Status"
        | "/grpc.health.v1.Health/Check" => true,
        "/health" => request
            .uri()
            .query()
            .is_some_and(|query| query.contains("serializable=true")),
        path => path.starts_with("/livez"),
    }
}

/// Returns the plain HTTP response of a member that has no state to serve, or `None` for a health
/// probe, which reports that by itself.
pub(super) fn unavailable<B>(request: &Request<B>) -> Option<Response<Body>> {
    let path = request.uri().path();
    let status = crate::grpc::status::no_leader();
    let is_probe = path.starts_with("/health") || path.starts_with("/readyz");
    if is_probe {
        return None;
    }
    let message = format!("{}\n", status.message());
    Some(text(StatusCode::SERVICE_UNAVAILABLE, &message))
}

fn text(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(Body::new(text.to_owned()));
    *response.status_mut() = status;
    response
}
