//! Parses and normalizes the URLs in flags.

use quorate::transport::Address;

/// Parses a comma-separated list of URLs, and normalizes each.
///
/// # Errors
/// A message that names the flag and the URL.
pub(super) fn list(flag: &str, text: &str) -> Result<Vec<String>, String> {
    let urls = text.split(',').map(str::trim).filter(|url| !url.is_empty());
    let urls = urls.map(|url| normalize(url).map_err(|problem| format!("--{flag}: {problem}")));
    let urls: Vec<String> = urls.collect::<Result<_, _>>()?;
    if urls.is_empty() {
        return Err(format!("--{flag} names no URL; write http://HOST:PORT"));
    }
    Ok(urls)
}

/// Normalizes a URL. All members must agree on the result, because they derive member IDs from it.
fn normalize(url: &str) -> Result<String, String> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let scheme = scheme.to_ascii_lowercase();
    match &*scheme {
        "http" | "https" => {}
        "unix" | "unixs" => return Err(format!("{url}: give a host and a port instead of a file")),
        _ => return Err(format!("{url}: write http://HOST:PORT")),
    }
    let address: Address = rest.parse().map_err(|error| format!("{error}"))?;
    Ok(format!("{scheme}://{}", address.to_string().to_ascii_lowercase()))
}

/// Returns the host and port of a normalized URL.
pub(super) fn address(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address)
}

pub(super) fn is_encrypted(url: &str) -> bool {
    url.starts_with("https:")
}
