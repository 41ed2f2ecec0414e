//! [`Responder`]: routes and handles HTTP requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use quorate_net::http::{Hosts, SiteRefusal, SiteRule};
use quorate_net::internal::is_loopback;
use quorate_node::Health;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::config::StatusPageConfig;
use crate::metrics;
use crate::password::Authenticator;
use crate::report::Report;
use crate::source::{PartitionsSource, PartitionsState, StatusSource};

/// The HTML page, with its inline style sheet and script.
pub(crate) const PAGE: &str = include_str!("page.html");

/// The page's Content Security Policy, which allows only the inline style sheet and script, by
/// SHA-256. A test verifies the hashes.
pub(crate) const PAGE_POLICY: &str = "default-src 'none'; style-src 'sha256-C2yh41VrAnnGvAUO3AoLo/veNav5Drk5NmQKrh8dKYg='; script-src 'sha256-mhimlroBnOX61KWMeOjVNYz22qVj482Lz87WlM1qe2M='; connect-src 'self'; img-src data:; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// The Content Security Policy of all other responses.
const DATA_POLICY: &str = "default-src 'none'; frame-ancestors 'none'";

pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
const NO_PASSWORD: &str =
    "This page needs its password: with any user name, or as `Authorization: Bearer PASSWORD`.\n";
const ONLY_LOOPBACK: &str = "This page has no password, so other machines get only /health, /ready and /metrics. \
    The member's log says how to give it a password.\n";
pub(crate) const NOT_FOUND: &str = "Not found. There are / /health /ready /metrics /status.json\n";

/// Time for which a readiness result and a health check are cached, so that many clients cause no
/// more work than one client.
const CACHE_TTL: Duration = Duration::from_millis(250);

/// The latency of a linearizable read, or the reason why the node cannot serve the read.
pub(crate) type Readiness = Result<Duration, String>;

/// The request handler that all connections of a page share.
pub(crate) struct Responder {
    source: Arc<dyn StatusSource>,
    partitions: Option<Box<dyn PartitionsSource>>,
    config: StatusPageConfig,
    authenticator: Authenticator,
    cached_readiness: Mutex<Option<(Instant, Readiness)>>,
    cached_host_readiness: Mutex<Option<(Instant, Result<(), String>)>>,
    cached_health: Mutex<Option<(Instant, Health)>>,
}

impl Responder {
    pub(crate) fn new(
        source: Arc<dyn StatusSource>,
        partitions: Option<Box<dyn PartitionsSource>>,
        config: StatusPageConfig,
    ) -> Self {
        Self {
            source,
            partitions,
            config,
            authenticator: Authenticator::default(),
            cached_readiness: Mutex::new(None),
            cached_host_readiness: Mutex::new(None),
            cached_health: Mutex::new(None),
        }
    }

    pub(crate) const fn config(&self) -> &StatusPageConfig {
        &self.config
    }

    pub(crate) async fn respond<B>(
        &self,
        request: &Request<B>,
        from: Option<SocketAddr>,
    ) -> Response<Full<Bytes>> {
        let may_read = match check_request(request, from, &self.config, &self.authenticator) {
            Ok(may_read) => may_read,
            Err(refusal) => return *refusal,
        };
        let path = request.uri().path();
        let unavailable = |cause: &str| unavailable(if may_read { cause } else { "unavailable" });
        match path {
            "/" => {
                let mut page = new_response(StatusCode::OK, "text/html; charset=utf-8", PAGE);
                let policy = HeaderValue::from_static(PAGE_POLICY);
                page.headers_mut()
                    .insert(header::CONTENT_SECURITY_POLICY, policy);
                page
            }
            "/health" => match self.source.status().stopped {
                None => new_response(StatusCode::OK, TEXT, "ok\n"),
                Some(cause) => unavailable(&format!("the node has stopped: {cause}")),
            },
            "/ready" => match self.check_ready().await {
                Ok(()) => new_response(StatusCode::OK, TEXT, "ok\n"),
                Err(reason) => unavailable(&reason),
            },
            "/metrics" => {
                let (health, families, partitions) = tokio::join!(
                    self.health(),
                    self.source.metric_families(),
                    self.partitions()
                );
                let gauges = partitions.iter().flatten().flat_map(|state| &state.gauges);
                let cluster = self.source.cluster();
                let status = self.source.status();
                let text =
                    metrics::render(&cluster, &status, &health, &families, gauges, &self.config);
                new_response(
                    StatusCode::OK,
                    "text/plain; version=0.0.4; charset=utf-8",
                    text,
                )
            }
            "/status.json" => {
                let (health, readiness, latencies) =
                    tokio::join!(self.health(), self.readiness(), self.source.latencies());
                let new = if self.partitions.is_some() {
                    Report::from_health_of_partitions
                } else {
                    Report::from_health
                };
                let mut report = new(&health, &self.source.status(), readiness, &self.config)
                    .with_leader_placement(self.source.leader_placement())
                    .with_latencies(latencies);
                if self.partitions.is_some() {
                    report = report.with_partitions(self.check_ready().await.is_ok());
                }
                match serde_json::to_vec(&report) {
                    Ok(json) => new_response(StatusCode::OK, "application/json", json),
                    Err(error) => new_response(
                        StatusCode::INTERNAL_SERVER_ERROR,
                        TEXT,
                        format!("{error}\n"),
                    ),
                }
            }
            "/partitions.json" => match self.partitions().await {
                Some(Ok(state)) => {
                    new_response(StatusCode::OK, "application/json", state.json.clone())
                }
                Some(Err(reason)) => unavailable(&reason),
                None => new_response(StatusCode::NOT_FOUND, TEXT, NOT_FOUND),
            },
            _ => new_response(StatusCode::NOT_FOUND, TEXT, NOT_FOUND),
        }
    }

    /// Returns the state of the partitions, or `None` on a page without partitions.
    async fn partitions(&self) -> Option<Result<Arc<PartitionsState>, String>> {
        Some(self.partitions.as_ref()?.state().await)
    }

    async fn health(&self) -> Health {
        // Held during the check, so that concurrent requests share it.
        let mut cached_health = self.cached_health.lock().await;
        match &*cached_health {
            Some((at, health)) if at.elapsed() < CACHE_TTL => health.clone(),
            _ => {
                let health = self.source.health().await;
                *cached_health = Some((Instant::now(), health.clone()));
                health
            }
        }
    }

    /// Returns the result of `/ready`. A host with partitions does not depend on the map's quorum.
    async fn check_ready(&self) -> Result<(), String> {
        let Some(partitions) = &self.partitions else {
            return self.readiness().await.map(drop);
        };
        // Held during the check, so that concurrent requests share it.
        let mut cached = self.cached_host_readiness.lock().await;
        if let Some((_, result)) = cached.as_ref().filter(|(at, _)| at.elapsed() < CACHE_TTL) {
            return result.clone();
        }
        let ready_max = self.config.ready_max;
        let result = timeout(ready_max, partitions.check_ready()).await;
        let result =
            result.unwrap_or_else(|_| Err(format!("the host was not ready within {ready_max:?}")));
        *cached = Some((Instant::now(), result.clone()));
        result
    }

    /// Checks readiness with a linearizable read, unless the node is known to be stopped or
    /// leaderless.
    async fn readiness(&self) -> Readiness {
        // Held during the read, so that concurrent requests share it.
        let mut cached_readiness = self.cached_readiness.lock().await;
        let status = self.source.status();
        if let Some(cause) = status.stopped {
            return Err(format!("the node has stopped: {cause}"));
        }
        if let Some(reason) = status.why_no_leader() {
            return Err(reason);
        }
        if let Some((at, readiness)) = &*cached_readiness
            && at.elapsed() < CACHE_TTL
        {
            return readiness.clone();
        }
        let begun = Instant::now();
        let ready_max = self.config.ready_max;
        let readiness = match timeout(ready_max, self.source.read()).await {
            Ok(Ok(())) => Ok(begun.elapsed()),
            Ok(Err(reason)) => Err(reason),
            Err(_) => Err(format!(
                "a linearizable read took longer than {ready_max:?}"
            )),
        };
        *cached_readiness = Some((Instant::now(), readiness.clone()));
        readiness
    }
}

/// Checks the host, the origin, the method and the password of a request. Returns whether the
/// client may learn the cause of a failed probe, or the refusal.
pub(crate) fn check_request<B>(
    request: &Request<B>,
    from: Option<SocketAddr>,
    config: &StatusPageConfig,
    authenticator: &Authenticator,
) -> Result<bool, Box<Response<Full<Bytes>>>> {
    let rule = SiteRule {
        hosts: Hosts::Listed(&config.hosts),
        origins: &[],
        has_tls: config.tls.is_some(),
    };
    if let Err(refusal) = rule.check(request) {
        let remedy = match refusal {
            SiteRefusal::UnknownHost { .. } => {
                "use an IP address or localhost, or allow the name with --http-host or the option `hosts`"
            }
            SiteRefusal::CrossOrigin { .. } => "open the page itself, and let a proxy pass `Host`",
        };
        let reason = format!("{refusal}; {remedy}\n");
        return Err(Box::new(new_response(refusal.status(), TEXT, reason)));
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut refusal =
            new_response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Only GET and HEAD.\n");
        refusal
            .headers_mut()
            .insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        return Err(Box::new(refusal));
    }
    let path = request.uri().path();
    if !from.is_some_and(is_loopback) && config.password.is_none() && !config.insecure {
        if matches!(path, "/health" | "/ready" | "/metrics") {
            return Ok(false);
        }
        return Err(Box::new(new_response(
            StatusCode::FORBIDDEN,
            TEXT,
            ONLY_LOOPBACK,
        )));
    }
    let may_read = authenticator.admits(request, from, config.password.as_ref());
    if !may_read && !matches!(path, "/health" | "/ready") {
        let mut refusal = new_response(StatusCode::UNAUTHORIZED, TEXT, NO_PASSWORD);
        let challenge = HeaderValue::from_static("Basic realm=\"quorate\", charset=\"UTF-8\"");
        refusal
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, challenge);
        return Err(Box::new(refusal));
    }
    Ok(may_read)
}

pub(crate) fn unavailable(reason: &str) -> Response<Full<Bytes>> {
    new_response(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{reason}\n"))
}

/// Returns a response with the content type `kind`, and the headers that forbid caching and use by
/// other sites.
pub(crate) fn new_response(
    status: StatusCode,
    kind: &'static str,
    body: impl Into<Bytes>,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    for (name, value) in [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, DATA_POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (
            header::HeaderName::from_static("cross-origin-resource-policy"),
            "same-origin",
        ),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}
