//! etcd's plain HTTP endpoints: health probes, version and metrics.

use std::fmt::Write;

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Response, StatusCode, Uri};
use quorate::ReadLevel;
use quorate::health::ProblemKind;
use quorate::runtime::Role;

use crate::member::availability::has_leader;
use crate::member::{LOCAL, Member, VERSION};

/// Handles a request that is not gRPC.
pub(crate) async fn handle(member: &Member, method: Method, uri: Uri) -> Response<String> {
    if !matches!(method, Method::GET | Method::HEAD) {
        return text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    }
    let query = uri.query().unwrap_or_default();
    let has_parameter =
        |word: &str| query.split('&').any(|part| part == word || part.starts_with(&format!("{word}=")));
    match uri.path().trim_end_matches('/') {
        "/health" => health(member, query.split('&').any(|part| part == "serializable=true")).await,
        "/livez" => check(member, &[("serializable_read", LOCAL)], has_parameter("verbose")).await,
        "/readyz" => {
            let checks = [("serializable_read", LOCAL), ("linearizable_read", ReadLevel::Linearizable)];
            check(member, &checks, has_parameter("verbose")).await
        }
        "/version" => {
            let versions = format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"3.6.0","storage":"3.6.0"}}"#);
            json(StatusCode::OK, versions)
        }
        "/metrics" => metrics(member).await,
        _ => text(StatusCode::NOT_FOUND, "404 page not found\n"),
    }
}

async fn health(member: &Member, is_local: bool) -> Response<String> {
    let level = if is_local { LOCAL } else { ReadLevel::Linearizable };
    let mut result = member.read(level, |_| ()).await.map_err(|status| status.message().to_owned());
    // A local check serves as a liveness probe, and a restart does not free space.
    if !is_local && let Ok(report) = member.node().health_report().await {
        result = report.problem(ProblemKind::DiskFull).map_or(result, |problem| Err(problem.to_string()));
    }
    match result {
        Ok(()) => json(StatusCode::OK, r#"{"health":"true","reason":""}"#.to_owned()),
        Err(reason) => {
            let body = format!(r#"{{"health":"false","reason":{reason:?}}}"#);
            json(StatusCode::SERVICE_UNAVAILABLE, body)
        }
    }
}

/// Handles `/livez` and `/readyz`: performs each named read, and reports the results in etcd's format.
async fn check(member: &Member, checks: &[(&str, ReadLevel)], is_verbose: bool) -> Response<String> {
    let (mut lines, mut failed) = (String::new(), false);
    for (name, level) in checks {
        let line = match member.read(*level, |_| ()).await {
            Ok(()) => format!("[+]{name} ok"),
            Err(status) => {
                failed = true;
                format!("[-]{name} failed: {}", status.message())
            }
        };
        let _ = writeln!(lines, "{line}");
    }
    match (failed, is_verbose) {
        (true, _) => text(StatusCode::SERVICE_UNAVAILABLE, &lines),
        (false, true) => text(StatusCode::OK, &format!("{lines}ok\n")),
        (false, false) => text(StatusCode::OK, "ok\n"),
    }
}

/// Renders the metrics under etcd's names, and the gauges of the health model.
async fn metrics(member: &Member) -> Response<String> {
    let Ok(contents) = member.contents(LOCAL).await else {
        return text(StatusCode::SERVICE_UNAVAILABLE, "the member has stopped\n");
    };
    let status = member.status().borrow().clone();
    let live_bytes = contents.live_bytes();
    let families = [
        ("etcd_server_has_leader", u64::from(has_leader(&status))),
        ("etcd_server_is_leader", u64::from(status.role == Role::Leader)),
        ("etcd_server_is_learner", u64::from(!status.membership.is_voter(status.node))),
        ("etcd_server_proposals_committed_total", status.commit.0),
        ("etcd_server_proposals_applied_total", status.applied.0),
        ("etcd_mvcc_db_total_size_in_bytes", live_bytes + contents.history_bytes()),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", live_bytes),
        ("etcd_debugging_mvcc_current_revision", contents.revision().0),
        ("etcd_debugging_mvcc_compact_revision", contents.compacted().0),
    ];
    let mut all = String::new();
    for (name, value) in families {
        let _ = writeln!(all, "# TYPE {name} gauge\n{name} {value}");
    }
    let _ = writeln!(
        all,
        "# TYPE etcd_server_version gauge\netcd_server_version{{server_version=\"{VERSION}\"}} 1"
    );
    for gauge in member.node().health().await.gauges() {
        let _ = writeln!(all, "# HELP {0} {1}\n# TYPE {0} gauge", gauge.name, gauge.help);
        for (labels, value) in gauge.samples {
            let labels: Vec<String> =
                labels.iter().map(|(name, value)| format!("{name}=\"{value}\"")).collect();
            let _ = writeln!(all, "{}{{{}}} {value}", gauge.name, labels.join(","));
        }
    }
    member.grpc_metrics().render(&mut all);
    text(StatusCode::OK, &all)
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
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
