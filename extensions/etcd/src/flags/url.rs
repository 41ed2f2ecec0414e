//! Parses, normalizes and compares the URLs in flags.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::transport::Address;
use quorate_program::Explanation;
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, timeout_at};

/// The start of the address of a Unix socket.
const UNIX: &str = "unix://";
/// Backoff after a name could not be resolved.
const RESOLUTION_BACKOFF: Duration = Duration::from_secs(1);

/// Parses a list of URLs, and normalizes each.
///
/// # Errors
/// A message that names the flag and the URL.
pub(super) fn list(flag: &str, text: &str) -> Result<Vec<String>, Explanation> {
    let urls = quorate_program::list::split(text);
    let is_listener = flag.starts_with("listen-");
    let urls = urls
        .iter()
        .map(|url| normalize(url, is_listener).map_err(|problem| format!("--{flag}: {problem}")));
    let urls: Vec<String> = urls.collect::<Result<_, _>>()?;
    if urls.is_empty() {
        return Err(Explanation::new(format!("--{flag} names no URL"))
            .with_remedy("write http://HOST:PORT"));
    }
    Ok(urls)
}

/// Normalizes a URL. All members must agree on the result, because they derive member IDs from it.
/// Only a listener may be a port alone.
fn normalize(url: &str, is_listener: bool) -> Result<String, String> {
    // `unix:2379` is a host and a port.
    if let Some((scheme, path)) = url
        .split_once(':')
        .filter(|(_, rest)| rest.parse::<u16>().is_err())
        && let scheme @ ("unix" | "unixs") = &*scheme.to_ascii_lowercase()
    {
        return match path.strip_prefix("//").unwrap_or(path) {
            "" => Err(format!("{url}: write unix:///PATH")),
            path => Ok(format!("{scheme}://{path}")),
        };
    }
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let scheme = match &*scheme.to_ascii_lowercase() {
        "http" | "tcp" => "http",
        "https" => "https",
        _ => return Err(format!("{url}: write http://HOST:PORT")),
    };
    let address = match rest.parse::<Address>() {
        Ok(address) => address.to_string(),
        Err(_) if is_listener => quorate_program::address::listen(rest)?,
        Err(_) => quorate_program::address::advertised(rest)?,
    };
    Ok(format!("{scheme}://{}", address.to_ascii_lowercase()))
}

/// Returns the address in a normalized URL: `HOST:PORT`, or `unix://PATH`.
pub(super) fn address(url: &str) -> String {
    match url.split_once("://") {
        Some(("unix" | "unixs", path)) => format!("{UNIX}{path}"),
        Some((_, address)) => address.to_owned(),
        None => url.to_owned(),
    }
}

/// Returns the address in a peer URL of any spelling, or `None` if the URL is invalid.
pub fn dialled_address(url: &str) -> Option<String> {
    normalize(url, false).ok().map(|url| address(&url))
}

/// Returns the path in the address of a Unix socket, or `None` for any other address.
pub fn socket_path(address: &str) -> Option<&str> {
    address.strip_prefix(UNIX)
}

/// Returns the host that a certificate must name for an address or a normalized URL. A Unix socket
/// is on `localhost`.
pub fn host(url: &str) -> &str {
    let (scheme, address) = url.split_once("://").unwrap_or(("", url));
    match address.rsplit_once(':') {
        Some((host, _)) if !scheme.starts_with("unix") => host.trim_matches(['[', ']']),
        _ => "localhost",
    }
}

pub(super) fn is_encrypted(url: &str) -> bool {
    url.starts_with("https:") || url.starts_with("unixs:")
}

/// Returns whether two lists of normalized URLs differ at most in their order and their hosts.
pub(super) fn has_same_ports(ours: &[String], theirs: &[String]) -> bool {
    let without_hosts = |urls: &[String]| {
        let mut urls: Vec<_> = urls.iter().map(|url| with_host(url, "")).collect();
        urls.sort_unstable();
        urls
    };
    without_hosts(ours) == without_hosts(theirs)
}

/// Returns whether each URL of either list shares an address with a URL of the other list.
///
/// # Errors
/// A message with a name that was not resolved within `wait_max`.
pub(super) async fn has_same_addresses(
    ours: &[String],
    theirs: &[String],
    wait_max: Duration,
) -> Result<bool, String> {
    let deadline = Instant::now() + wait_max;
    let ours = resolve_all(ours, deadline).await?;
    let theirs = resolve_all(theirs, deadline).await?;
    let covers = |all: &[BTreeSet<String>], others: &[BTreeSet<String>]| {
        let is_covered = |other| all.iter().any(|urls| !urls.is_disjoint(other));
        others.iter().all(is_covered)
    };
    Ok(covers(&ours, &theirs) && covers(&theirs, &ours))
}

async fn resolve_all(urls: &[String], deadline: Instant) -> Result<Vec<BTreeSet<String>>, String> {
    let mut resolved = Vec::new();
    for url in urls {
        let found = timeout_at(deadline, resolve(url)).await;
        resolved.push(found.map_err(|_| format!("{} cannot be resolved", host(url)))?);
    }
    Ok(resolved)
}

/// Returns `url` with each address of its host. Retries, because the name of a pod appears in DNS
/// only after the pod has started.
async fn resolve(url: &str) -> BTreeSet<String> {
    loop {
        if let Ok(found) = lookup_host((host(url), 0)).await {
            return found
                .map(|it| with_host(url, &it.ip().to_string()))
                .collect();
        }
        sleep(RESOLUTION_BACKOFF).await;
    }
}

/// Replaces the host of a normalized URL, unless it is that of a Unix socket.
fn with_host(url: &str, host: &str) -> String {
    match url.split_once("://").zip(url.rsplit_once(':')) {
        Some(((scheme @ ("http" | "https"), _), (_, port))) => format!("{scheme}://{host}:{port}"),
        _ => url.to_owned(),
    }
}
