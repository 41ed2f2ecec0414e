//! etcd's plain HTTP endpoints: health probes, version and metrics.

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Response, StatusCode, Uri};

use crate::member::{MemberHandle, VERSION};
use crate::server::metrics;
use crate::server::probes::{self, Check, Query};

/// Handles a request that is not gRPC.
pub(crate) async fn handle(member: &MemberHandle, method: Method, uri: Uri) -> Response<String> {
    if !matches!(method, Method::GET | Method::HEAD) {
        return text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    }
    let path = uri.path().trim_end_matches('/');
    let query = Query(uri.query().unwrap_or_default());
    if let Some(checks) = Check::select(path, query) {
        return checked(probes::run(member, checks, query).await);
    }
    match path {
        "/health" => health(probes::health(member, query).await),
        "/version" => version(),
        "/metrics" => match metrics::render(member).await {
            Some(page) => response_with_type(
                StatusCode::OK,
                "text/plain; version=0.0.4; charset=utf-8",
                page,
            ),
            None => text(StatusCode::SERVICE_UNAVAILABLE, "the member has stopped\n"),
        },
        _ => text(StatusCode::NOT_FOUND, "404 page not found\n"),
    }
}

/// Handles a probe of a member whose node has not started: the member is alive, and not ready.
/// Returns `None` for any other request.
pub(super) fn handle_starting(method: &Method, uri: &Uri) -> Option<Response<String>> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        return None;
    }
    let path = uri.path().trim_end_matches('/');
    let query = Query(uri.query().unwrap_or_default());
    if let Some(checks) = Check::select(path, query) {
        let result = if path.starts_with("/livez") {
            Ok(())
        } else {
            Err("the member is starting".to_owned())
        };
        let results = checks.into_iter().map(|check| (check, result.clone()));
        return Some(checked(probes::report(results, query)));
    }
    match path {
        "/health" if query.is_serializable() => Some(health(Ok(()))),
        "/health" => Some(health(Err(probes::NO_LEADER.to_owned()))),
        "/version" => Some(version()),
        _ => None,
    }
}

fn checked(report: Result<String, String>) -> Response<String> {
    match report {
        Ok(lines) => text(StatusCode::OK, &lines),
        Err(lines) => text(StatusCode::SERVICE_UNAVAILABLE, &lines),
    }
}

fn version() -> Response<String> {
    let own = env!("CARGO_PKG_VERSION");
    let versions = format!(
        r#"{{"etcdserver":"{VERSION}","etcdcluster":"3.6.0","storage":"3.6.0","quorate":"{own}"}}"#
    );
    json(StatusCode::OK, versions)
}

fn health(result: Result<(), String>) -> Response<String> {
    match result {
        Ok(()) => json(
            StatusCode::OK,
            r#"{"health":"true","reason":""}"#.to_owned(),
        ),
        Err(reason) => {
            let body = format!(
                r#"{{"health":"false","reason":{}}}"#,
                serde_json::Value::from(reason)
            );
            json(StatusCode::SERVICE_UNAVAILABLE, body)
        }
    }
}

fn text(status: StatusCode, body: &str) -> Response<String> {
    response_with_type(status, "text/plain; charset=utf-8", body.to_owned())
}

fn json(status: StatusCode, body: String) -> Response<String> {
    response_with_type(status, "application/json", body)
}

fn response_with_type(status: StatusCode, kind: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
