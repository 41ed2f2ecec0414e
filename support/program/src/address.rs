//! Parsers for network addresses. They return `host:port`, and resolve nothing.
//!
//! The prefixes `tcp://` and `http://` are ignored. `https://` is rejected, because it would
//! promise encryption that only a flag enables.

use quorate_consensus_api::Address;

/// Parses an address to listen on. A port alone, such as `7000`, `:7000` or `*:7000`, means all
/// IPv4 interfaces.
pub fn listen(text: &str) -> Result<String, String> {
    let text = without_http(text);
    let without_wildcard = match text.strip_prefix('*') {
        Some(rest) if rest.starts_with(':') => rest,
        _ => text,
    };
    let address = with_host(without_wildcard, "0.0.0.0");
    address
        .parse::<Address>()
        .map(|address| address.to_string())
        .map_err(|error| error.to_string())
}

/// Parses an address as [`listen`] does, but returns a port alone as `:PORT`. For a port whose host
/// depends on its credential; [`complete`] adds that host.
pub fn listen_or_port(text: &str) -> Result<String, String> {
    match port_alone(without_http(text)) {
        Some(port) => Ok(format!(":{port}")),
        None => listen(text),
    }
}

/// Adds the host to a port alone: all IPv4 interfaces if the port `serves_others`, and otherwise
/// loopback. Any other address stays as it is.
pub fn complete(address: &str, serves_others: bool) -> String {
    with_host(
        address,
        if serves_others {
            "0.0.0.0"
        } else {
            "127.0.0.1"
        },
    )
}

/// Parses an address to connect to. A port alone, such as `6401` or `:6401`, means this machine.
pub fn connect(text: &str) -> Result<String, String> {
    advertised(&with_host(without_http(text), "127.0.0.1"))
}

/// Parses an address that other machines connect to. It needs a host, because a port alone would
/// mean a different machine to each of them.
pub fn advertised(text: &str) -> Result<String, String> {
    let text = without_http(text);
    if let Some(port) = port_alone(text) {
        return Err(format!(
            "{text:?} has no host; write HOST:{port}, as the other machines reach it"
        ));
    }
    Address::to_dial(text)
        .map(|address| address.to_string())
        .map_err(|error| error.to_string())
}

/// Parses an address as [`connect`] does, but returns an invalid address unchanged.
///
/// For lists of members, in which an invalid address must not keep a program from using the others.
/// The connection reports the fault.
pub fn connect_or_verbatim(text: &str) -> String {
    connect(text).unwrap_or_else(|_| text.trim().to_owned())
}

fn without_http(text: &str) -> &str {
    let text = text.trim();
    match text.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
        _ => text,
    }
}

/// Returns the port if `text` has a port and no host, such as `7000` or `:7000`.
fn port_alone(text: &str) -> Option<u16> {
    let text = text
        .strip_prefix("tcp://")
        .unwrap_or(text)
        .trim_end_matches('/');
    text.strip_prefix(':').unwrap_or(text).parse().ok()
}

/// Adds `host` to a port alone.
fn with_host(text: &str, host: &str) -> String {
    port_alone(text).map_or_else(|| text.to_owned(), |port| format!("{host}:{port}"))
}
