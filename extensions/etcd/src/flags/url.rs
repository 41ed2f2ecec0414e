//! Parses and normalizes the URLs in flags.

use quorate::transport::Address;

/// Parses a list of URLs, and normalizes each.
///
/// # Errors
/// A message that names the flag and the URL.
pub(super) fn list(flag: &str, text: &str) -> Result<Vec<String>, String> {
    let urls = program::list::split(text);
    let is_listener = flag.starts_with("listen-");
    let urls =
        urls.iter().map(|url| normalize(url, is_listener).map_err(|problem| format!("--{flag}: {problem}")));
    let urls: Vec<String> = urls.collect::<Result<_, _>>()?;
    if urls.is_empty() {
        return Err(format!("--{flag} names no URL; write http://HOST:PORT"));
    }
    Ok(urls)
}

/// Normalizes a URL. All members must agree on the result, because they derive member IDs from it. Only a listener may be a port alone.
fn normalize(url: &str, is_listener: bool) -> Result<String, String> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let scheme = match &*scheme.to_ascii_lowercase() {
        "http" | "tcp" => "http",
        "https" => "https",
        "unix" | "unixs" => return Err(format!("{url}: give a host and a port instead of a file")),
        _ => return Err(format!("{url}: write http://HOST:PORT")),
    };
    let address = match rest.parse::<Address>() {
        Ok(address) => address.to_string(),
        Err(_) if is_listener => program::address::listen(rest)?,
        Err(_) => program::address::advertised(rest)?,
    };
    Ok(format!("{scheme}://{}", address.to_ascii_lowercase()))
}

/// Returns the host and port of a normalized URL.
pub(super) fn address(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address)
}

pub(super) fn is_encrypted(url: &str) -> bool {
    url.starts_with("https:")
}
