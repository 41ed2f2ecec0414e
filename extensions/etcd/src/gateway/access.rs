//! The checks that precede a call: the host and the origin, the client certificate, and
//! cross-origin resource sharing (CORS).

use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    HeaderValue, ORIGIN,
};
use hyper::{HeaderMap, Request, Response, StatusCode};
use quorate_net::http::{Hosts, SiteRefusal, SiteRule, lists_origin};
use tonic::body::Body;

use crate::config::ServerConfig;
use crate::gateway::response;
use crate::member::MemberHandle;

/// The error for a client certificate with a common name: etcd's text, followed by the remedy.
const COMMON_NAME: &str = "CommonName of client sending a request against gateway will be ignored and not used as expected\n\
    Use a client certificate without a common name, and log in with /v3/auth/authenticate.\n";

/// The properties of a client's connection that decide whether it may use the gateway.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    /// Whether the connection uses TLS.
    pub(crate) is_encrypted: bool,
    /// Whether the client certificate has a common name, which would identify a user in a gRPC
    /// call.
    pub(crate) has_user: bool,
}

/// Returns the response that rejects the request, if the client's certificate may not use the
/// gateway.
pub(super) fn refusal(member: &MemberHandle, client: Client) -> Option<Response<Body>> {
    // A browser presents its certificate on behalf of any web page, so a certificate must not
    // identify a user here.
    let is_refused = client.has_user && member.accounts().is_enabled();
    is_refused.then(|| text(StatusCode::BAD_REQUEST, COMMON_NAME.to_owned()))
}

/// Returns the response that rejects a request of any protocol, if it may come from a web page of
/// another site. `is_call` is false for probes and metrics, which have no user data.
pub(crate) fn site_refusal<B>(
    member: &MemberHandle,
    is_encrypted: bool,
    is_call: bool,
    request: &Request<B>,
) -> Option<Response<Body>> {
    let hosts = if is_call && !is_encrypted {
        hosts_without_tls(member)
    } else {
        Hosts::Any
    };
    let rule = SiteRule {
        hosts,
        origins: &member.config().cors_origins,
        has_tls: is_encrypted,
    };
    let refusal = rule.check(request).err()?;
    let remedy = match refusal {
        SiteRefusal::UnknownHost { .. } => {
            "add it to --host-whitelist, or use an IP address or TLS"
        }
        SiteRefusal::CrossOrigin { .. } => "add that origin to --cors, or let a proxy pass `Host`",
    };
    Some(text(refusal.status(), format!("{refusal}; {remedy}\n")))
}

fn hosts_without_tls(member: &MemberHandle) -> Hosts<'_> {
    let config = member.config();
    match config.host_whitelist.as_slice() {
        [] if member.accounts().is_enabled() => Hosts::Any,
        [] => Hosts::Listed(&config.own_hosts),
        listed if allows_all(listed) => Hosts::Any,
        listed => Hosts::Listed(listed),
    }
}

fn text(status: StatusCode, text: String) -> Response<Body> {
    response(status, "text/plain; charset=utf-8", Body::new(text))
}

fn allows_all(list: &[String]) -> bool {
    list.iter().any(|entry| entry == "*")
}

/// Returns the CORS headers of the response to a request with `headers`. They are empty if the
/// request's origin is not listed.
pub(super) fn cors_headers(config: &ServerConfig, headers: &HeaderMap) -> HeaderMap {
    let origin = if allows_all(&config.cors_origins) {
        Some(HeaderValue::from_static("*"))
    } else {
        headers
            .get(ORIGIN)
            .filter(|origin| lists_origin(&config.cors_origins, origin))
            .cloned()
    };
    let Some(origin) = origin else {
        return HeaderMap::new();
    };
    HeaderMap::from_iter([
        (ACCESS_CONTROL_ALLOW_ORIGIN, origin),
        (
            ACCESS_CONTROL_ALLOW_METHODS,
            HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"),
        ),
        (
            ACCESS_CONTROL_ALLOW_HEADERS,
            HeaderValue::from_static("accept, content-type, authorization"),
        ),
    ])
}
