//! [`SiteRule`]: keeps the web pages of other sites away from an HTTP port.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

use hyper::header::{HOST, HeaderValue, ORIGIN};
use hyper::{Method, Request, StatusCode, Version};

/// Maximum number of characters of a header that a refusal repeats.
const SHOWN_CHARS_MAX: usize = 100;

/// The rule for `Origin` and `Host` that all HTTP ports share.
///
/// A browser lets any page send requests to any port, also on loopback and with the user's
/// certificate, but marks them as cross-origin. With DNS rebinding, a page avoids that mark by
/// pointing its own name at the port. That name is then in `Host`.
#[derive(Clone, Copy, Debug)]
pub struct SiteRule<'a> {
    /// The names under which the port may be requested.
    pub hosts: Hosts<'a>,
    /// The other origins whose pages may use the port. The entry `*` allows all origins.
    pub origins: &'a [String],
    /// Whether the connection uses TLS.
    pub has_tls: bool,
}

/// The host names that a [`SiteRule`] allows.
#[derive(Clone, Copy, Debug)]
pub enum Hosts<'a> {
    /// IP addresses, `localhost` and these names, which have no port.
    Listed(&'a [String]),
    /// All names. This is safe if a page gains nothing from DNS rebinding: the server's certificate
    /// must match the name, the request needs a credential, or the response has no user data.
    Any,
}

/// The reason why a [`SiteRule`] refuses a request. The port adds the remedy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SiteRefusal {
    /// The request names a host that is not allowed.
    UnknownHost {
        /// The start of the host. It is empty if the request names no host.
        host: String,
    },
    /// A page of another origin has sent the request.
    CrossOrigin {
        /// The start of the page's origin, if the browser has sent it.
        origin: Option<String>,
        /// The start of the host that the request names.
        host: String,
    },
}

impl SiteRule<'_> {
    /// Checks the host and the origin of `request`.
    ///
    /// # Errors
    /// If the request may come from a web page of another site.
    pub fn check<B>(&self, request: &Request<B>) -> Result<(), SiteRefusal> {
        if let Hosts::Listed(names) = self.hosts
            && let Some(host) = unknown_host(request, names)
        {
            return Err(SiteRefusal::UnknownHost { host: shown(host) });
        }
        if self.is_cross_origin(request) {
            let origin = request.headers().get(ORIGIN);
            return Err(SiteRefusal::CrossOrigin {
                origin: origin.map(|origin| shown(origin.as_bytes())),
                host: shown(hosts(request).next().unwrap_or_default()),
            });
        }
        Ok(())
    }

    fn is_cross_origin<B>(&self, request: &Request<B>) -> bool {
        let headers = request.headers();
        let origins = || headers.get_all(ORIGIN).iter();
        let is_listed = |origin| lists_origin(self.origins, origin);
        // Pages cannot set this header, and it stays correct behind a proxy that replaces `Host`.
        // Browsers send it only over HTTPS and to loopback.
        match headers.get("sec-fetch-site").map(HeaderValue::as_bytes) {
            Some(b"same-origin") => false,
            Some(b"same-site" | b"cross-site") if headers.contains_key(ORIGIN) => {
                !origins().all(is_listed)
            }
            Some(b"same-site" | b"cross-site") => !follows_link(request),
            _ => !origins().all(|origin| is_listed(origin) || self.is_own(origin, request)),
        }
    }

    fn is_own<B>(&self, origin: &HeaderValue, request: &Request<B>) -> bool {
        let origin = origin.as_bytes();
        // A proxy may have removed TLS, so a port without TLS accepts both schemes.
        let plain = origin.strip_prefix(b"http://").filter(|_| !self.has_tls);
        let authority = origin.strip_prefix(b"https://").or(plain);
        authority
            .zip(hosts(request).next())
            .is_some_and(|(authority, host)| authority.eq_ignore_ascii_case(host))
    }
}

impl SiteRefusal {
    /// Returns the status of the response.
    pub const fn status(&self) -> StatusCode {
        match self {
            Self::UnknownHost { .. } => StatusCode::MISDIRECTED_REQUEST,
            Self::CrossOrigin { .. } => StatusCode::FORBIDDEN,
        }
    }
}

impl fmt::Display for SiteRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownHost { host } => write!(f, "the host {host:?} is not allowed"),
            Self::CrossOrigin { origin: None, .. } => {
                f.write_str("the request comes from a web page of another origin")
            }
            Self::CrossOrigin {
                origin: Some(origin),
                host,
            } => write!(
                f,
                "the request for the host {host:?} comes from a web page of the origin {origin:?}"
            ),
        }
    }
}

/// Returns whether `origins` has `origin` or the entry `*`.
pub fn lists_origin(origins: &[String], origin: &HeaderValue) -> bool {
    origins.iter().any(|listed| {
        let listed = listed.trim_end_matches('/');
        listed == "*" || listed.as_bytes().eq_ignore_ascii_case(origin.as_bytes())
    })
}

/// Returns whether the browser opens the response as a page, which the linking page cannot read.
fn follows_link<B>(request: &Request<B>) -> bool {
    let destination = request.headers().get("sec-fetch-dest");
    request.method() == Method::GET && destination.is_some_and(|it| it == "document")
}

/// Returns the hosts that `request` names, with their ports. HTTP/2 has the host in the URI.
fn hosts<B>(request: &Request<B>) -> impl Iterator<Item = &[u8]> {
    let authority = request.uri().authority().map(|it| it.as_str().as_bytes());
    let headers = request.headers().get_all(HOST).iter();
    authority
        .into_iter()
        .chain(headers.map(HeaderValue::as_bytes))
}

/// Returns the first host of `request` that is not allowed.
fn unknown_host<'a, B>(request: &'a Request<B>, names: &[String]) -> Option<&'a [u8]> {
    // Browsers always name a host. HTTP/1.0, which some load balancers use, does not require that.
    if hosts(request).next().is_none() && request.version() != Version::HTTP_10 {
        return Some(b"");
    }
    hosts(request).find(|host| !str::from_utf8(host).is_ok_and(|host| is_allowed(host, names)))
}

fn is_allowed(host: &str, names: &[String]) -> bool {
    if let Some((address, _port)) = host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return address.parse::<Ipv6Addr>().is_ok();
    }
    let name = host.split_once(':').map_or(host, |(name, _port)| name);
    let name = name.strip_suffix('.').unwrap_or(name);
    let names = names.iter().map(|it| it.strip_suffix('.').unwrap_or(it));
    let mut names = names.chain(["localhost"]);
    name.parse::<Ipv4Addr>().is_ok() || names.any(|known| known.eq_ignore_ascii_case(name))
}

fn shown(header: &[u8]) -> String {
    let text = String::from_utf8_lossy(header);
    text.chars().take(SHOWN_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a request such as `POST /; host: localhost`.
    fn check(rule: SiteRule<'_>, text: &str) -> Result<(), SiteRefusal> {
        let mut parts = text.split("; ");
        let (method, uri) = parts.next().unwrap().split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in parts.map(|header| header.split_once(": ").unwrap()) {
            request = request.header(name, value);
        }
        rule.check(&request.body(()).unwrap())
    }

    fn status(rule: SiteRule<'_>, text: &str) -> u16 {
        check(rule, text).map_or_else(|refusal| refusal.status().as_u16(), |()| 200)
    }

    const ANY_HOST: SiteRule<'_> = SiteRule {
        hosts: Hosts::Any,
        origins: &[],
        has_tls: false,
    };

    #[test]
    fn host_must_be_address_localhost_or_listed() {
        let names = ["a.test".to_owned(), "b.test.".to_owned()];
        let rule = SiteRule {
            hosts: Hosts::Listed(&names),
            ..ANY_HOST
        };
        for (request, expected) in [
            ("GET /; host: 10.0.0.1:80", 200),
            ("GET /; host: [::1]:80", 200),
            ("GET /; host: LOCALHOST", 200),
            ("GET /; host: A.test.:80", 200),
            ("GET /; host: b.test", 200),
            ("GET http://a.test/", 200),
            ("GET /", 421),
            ("GET /; host: c.test", 421),
            ("GET /; host: localhost.c.test", 421),
            ("GET /; host: a.test; host: c.test", 421),
            ("GET http://c.test/; host: a.test", 421),
            ("GET /; host: c.test; sec-fetch-site: same-origin", 421),
        ] {
            assert_eq!(status(rule, request), expected, "{request}");
            assert_eq!(status(ANY_HOST, request), 200, "{request}");
        }
    }

    #[test]
    fn origin_must_be_own_or_listed() {
        let origins = ["https://Listed.test/".to_owned()];
        let rule = SiteRule {
            origins: &origins,
            ..ANY_HOST
        };
        for (headers, expected) in [
            ("origin: http://a.test:80", 200),
            ("origin: https://a.test:80", 200),
            ("origin: https://listed.test", 200),
            (
                "origin: https://listed.test; sec-fetch-site: cross-site",
                200,
            ),
            (
                "origin: https://proxy.test; sec-fetch-site: same-origin",
                200,
            ),
            ("sec-fetch-mode: cors", 200),
            ("origin: http://a.test:81", 403),
            ("origin: http://listed.test", 403),
            ("origin: null", 403),
            ("origin: http://a.test:80; origin: http://b.test", 403),
            ("origin: http://a.test:80; sec-fetch-site: cross-site", 403),
            ("origin: http://b.test; sec-fetch-site: none", 403),
            ("sec-fetch-site: cross-site; sec-fetch-dest: document", 403),
        ] {
            let request = format!("POST /; host: a.test:80; {headers}");
            assert_eq!(status(rule, &request), expected, "{headers}");
        }
    }

    #[test]
    fn port_with_tls_refuses_own_page_without_tls() {
        let rule = SiteRule {
            has_tls: true,
            ..ANY_HOST
        };
        let request = |scheme| format!("POST https://a.test/; origin: {scheme}://a.test");
        assert_eq!(status(rule, &request("https")), 200);
        assert_eq!(status(rule, &request("http")), 403);
    }

    #[test]
    fn other_site_may_link_but_not_embed() {
        for site in ["same-site", "cross-site"] {
            for (destination, expected) in [("document", 200), ("iframe", 403), ("script", 403)] {
                let request =
                    format!("GET /; sec-fetch-site: {site}; sec-fetch-dest: {destination}");
                assert_eq!(status(ANY_HOST, &request), expected, "{request}");
            }
        }
    }

    #[test]
    fn refusal_shows_start_of_host_and_origin() {
        let request = format!("POST /; host: a.test; origin: http://{}", "b".repeat(9000));
        let message = check(ANY_HOST, &request).unwrap_err().to_string();
        assert!(message.contains("\"a.test\"") && message.contains("\"http://bbb"));
        assert!(message.len() < 200, "{message}");
    }
}
