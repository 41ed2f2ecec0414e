//! The checks that precede a call: the host whitelist, the client certificate, and cross-origin
//! resource sharing (CORS).

use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST,
    HeaderValue, ORIGIN,
};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Request, Response, StatusCode};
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

/// Returns the response that rejects the request, if the client may not use the gateway.
pub(super) fn refusal(
    member: &MemberHandle,
    client: Client,
    request: &Request<Body>,
) -> Option<Response<Body>> {
    let text = |status, text: String| {
        Some(response(
            status,
            "text/plain; charset=utf-8",
            Body::new(text),
        ))
    };
    if client.has_user && member.accounts().is_enabled() {
        // A browser presents its certificate on behalf of any web page, so a certificate must not
        // identify a user here.
        return text(StatusCode::BAD_REQUEST, COMMON_NAME.to_owned());
    }
    // The whitelist prevents DNS rebinding. With TLS, the server's certificate prevents it.
    let whitelist = &member.config().host_whitelist;
    if client.is_encrypted || allows_all(whitelist) {
        return None;
    }
    let host = host(request).unwrap_or_default();
    if whitelist
        .iter()
        .any(|allowed| allowed.eq_ignore_ascii_case(&host))
    {
        return None;
    }
    let reason =
        format!("the host {host:?} is not allowed: add it to --host-whitelist, or use TLS\n");
    text(StatusCode::MISDIRECTED_REQUEST, reason)
}

/// Returns the host that the request is addressed to, without the port and the brackets of an IPv6
/// address.
fn host(request: &Request<Body>) -> Option<String> {
    let from_header = || Authority::try_from(request.headers().get(HOST)?.as_bytes()).ok();
    let authority = request.uri().authority().cloned().or_else(from_header)?;
    Some(authority.host().trim_matches(['[', ']']).to_owned())
}

fn allows_all(list: &[String]) -> bool {
    list.is_empty() || list.iter().any(|entry| entry == "*")
}

/// Returns the CORS headers of the response to a request with `headers`. They are empty if the
/// request's origin is not allowed.
pub(super) fn cors_headers(config: &ServerConfig, headers: &HeaderMap) -> HeaderMap {
    let origin = if allows_all(&config.cors_origins) {
        Some(HeaderValue::from_static("*"))
    } else {
        headers
            .get(ORIGIN)
            .filter(|origin| config.cors_origins.iter().any(|allowed| allowed == *origin))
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
