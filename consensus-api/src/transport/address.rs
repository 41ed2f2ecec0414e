//! [`Address`]: parsing and display of `host:port`.

use core::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::fmt;
use std::str::FromStr;

use thiserror::Error;

/// The maximum length of a DNS host name, in bytes.
const HOST_BYTES_MAX: usize = 253;
/// The description of the expected format, for error messages.
const EXPECTED_FORMAT: &str =
    "write host:port, such as 10.0.0.1:7000, [::1]:7000 or node-1.example:7000";

/// The address of a listener: a host and a port. The host is a name or an IP address; parsing
/// resolves nothing.
///
/// ```
/// use quorate::transport::{Address, AddressError};
/// let address: Address = "node-1.example:7000".parse()?;
/// assert_eq!((address.host(), address.port()), ("node-1.example", 7000));
/// // A `tcp://` prefix, a trailing slash and surrounding spaces are ignored.
/// assert_eq!("tcp://node-1.example:7000/ ".parse(), Ok(address));
/// // The error for an invalid address shows the expected format.
/// let refused = "node-1.example".parse::<Address>().unwrap_err();
/// assert!(refused.to_string().contains("it has no port; write node-1.example:PORT"));
/// # Ok::<(), AddressError>(())
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Address {
    host: String,
    port: u16,
}

/// The error for a string that is not a valid [`Address`]. The message names the problem and the
/// expected format.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{text:?} is no address: {problem}")]
pub struct AddressError {
    text: String,
    problem: String,
}

impl Address {
    /// Returns the host: a name, an IPv4 address, or an IPv6 address without brackets. A link-local
    /// address includes its interface.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port. Port 0 lets the operating system choose a port to listen on, and cannot be
    /// dialled.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the host, if it is an IP address.
    pub fn ip(&self) -> Option<IpAddr> {
        let ip = self.host.split_once('%').map_or(&*self.host, |(ip, _)| ip);
        ip.parse().ok()
    }

    /// Parses an address to connect to. Unlike [`FromStr`], this function rejects port 0.
    ///
    /// # Errors
    /// Returns an [`AddressError`] if `text` is not a valid address or has port 0.
    pub fn to_dial(text: &str) -> Result<Self, AddressError> {
        let address: Self = text.parse()?;
        if address.port == 0 {
            let problem = format!(
                "port 0 cannot be dialled; write the port that {} listens on",
                address.host
            );
            return Err(AddressError {
                text: text.to_owned(),
                problem,
            });
        }
        Ok(address)
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let parsed = parse(text.trim()).map(|(host, port)| Self { host, port });
        parsed.map_err(|problem| AddressError {
            text: text.to_owned(),
            problem,
        })
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        let host = match address {
            // A link-local address needs its interface.
            SocketAddr::V6(address) if address.scope_id() != 0 => {
                format!("{}%{}", address.ip(), address.scope_id())
            }
            address => address.ip().to_string(),
        };
        Self {
            host,
            port: address.port(),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        // The system resolves an interface given by name, but only without brackets.
        let is_looked_up = host
            .split_once('%')
            .is_some_and(|(_, interface)| interface.parse::<u32>().is_err());
        if host.contains(':') && !is_looked_up {
            write!(f, "[{host}]:{port}")
        } else {
            write!(f, "{host}:{port}")
        }
    }
}

/// Splits `text` into host and port. The error names the problem and the remedy. It proposes no port
/// for the user's host, because the address may be that of any listener.
fn parse(text: &str) -> Result<(String, u16), String> {
    let bare = without_scheme(text)?;
    let bare = bare.strip_suffix('/').unwrap_or(bare);
    if bare.is_empty() {
        return Err(format!("it is empty; {EXPECTED_FORMAT}"));
    }
    if let Some(invalid) = bare.chars().find(|c| !is_allowed(*c)) {
        return Err(match invalid {
            ',' | ';' => {
                format!("it looks like a list; give each address separately, and {EXPECTED_FORMAT}")
            }
            '=' => {
                format!(
                    "{invalid:?} is not allowed in it; give the part behind it, and {EXPECTED_FORMAT}"
                )
            }
            _ => format!("{invalid:?} is not allowed in it; {EXPECTED_FORMAT}"),
        });
    }
    if let Some(inner) = bare.strip_prefix('[') {
        return parse_bracketed(inner);
    }
    let Some((host, port)) = bare.rsplit_once(':') else {
        return Err(match bare.parse::<u16>() {
            Ok(port) => format!(
                "it has no host; write HOST:{port}, or 0.0.0.0:{port} to listen on all of this machine"
            ),
            Err(_) => format!("it has no port; write {bare}:PORT"),
        });
    };
    if host.is_empty() {
        return Err(format!(
            "it has no host; write HOST:{port}, or 0.0.0.0:{port} to listen on all of this machine"
        ));
    }
    if host.contains(':') {
        // An IPv6 address and a port without brackets are accepted if they are unambiguous.
        let Some(host) = ipv6(host) else {
            return Err(if ipv6(bare).is_some() {
                format!(
                    "an IPv6 address needs brackets, and a port behind them; write [{bare}]:PORT"
                )
            } else {
                format!("it has more than one colon; {EXPECTED_FORMAT}")
            });
        };
        let port = parse_port(&format!("[{host}]"), port)?;
        return Ok((host, port));
    }
    if host.len() > HOST_BYTES_MAX {
        return Err(format!(
            "its host is longer than {HOST_BYTES_MAX} bytes; {EXPECTED_FORMAT}"
        ));
    }
    Ok((host.to_owned(), parse_port(host, port)?))
}

/// Strips an optional `tcp://` prefix, and rejects any other scheme.
fn without_scheme(text: &str) -> Result<&str, String> {
    match text.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("tcp") => Ok(rest),
        Some((scheme, rest)) => Err(format!(
            "{scheme:?} is not the protocol there; write {}",
            rest.trim_end_matches('/')
        )),
        None => Ok(text),
    }
}

/// Returns whether `c` may occur in an address. Names from a hosts file may contain underscores and
/// non-ASCII letters.
fn is_allowed(c: char) -> bool {
    c.is_alphanumeric()
        || !c.is_ascii() && !c.is_whitespace() && !c.is_control()
        || "-._:[]%".contains(c)
}

/// Parses what follows the opening bracket of an IPv6 address.
fn parse_bracketed(inner: &str) -> Result<(String, u16), String> {
    let Some((host, rest)) = inner.split_once(']') else {
        return Err(
            "its bracket is not closed; write [IPv6 address]:port, such as [::1]:7000".to_owned(),
        );
    };
    let Some(port) = rest.strip_prefix(':') else {
        return Err(format!("it has no port; write [{host}]:PORT"));
    };
    let port = parse_port(&format!("[{host}]"), port)?;
    let wrong = || "brackets are for an IPv6 address; write any other host without them".to_owned();
    Ok((ipv6(host).ok_or_else(wrong)?, port))
}

/// Returns the canonical text of an IPv6 address. A link-local address includes its interface, by
/// number or by name.
fn ipv6(text: &str) -> Option<String> {
    let (ip, interface) = text.split_once('%').unwrap_or((text, "0"));
    let ip: Ipv6Addr = ip.parse().ok()?;
    match interface.parse() {
        Ok(0_u32) => Some(ip.to_string()),
        Ok(number) => Some(format!("{ip}%{number}")),
        Err(_) if interface.is_empty() || interface.contains(['%', ':', '[', ']']) => None,
        Err(_) => Some(format!("{ip}%{interface}")),
    }
}

fn parse_port(host: &str, port: &str) -> Result<u16, String> {
    port.parse().map_err(|_| match port {
        "" => format!("it has no port; write {host}:PORT"),
        _ => format!("its port is no number from 1 to 65535; write {host}:PORT"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_valid_address_succeeds() {
        for (written, canonical) in [
            ("127.0.0.1:7000", "127.0.0.1:7000"),
            (" node_1.example:7000\n", "node_1.example:7000"),
            ("tcp://10.0.0.1:7000", "10.0.0.1:7000"),
            ("TCP://a:1/", "a:1"),
            ("a:65535", "a:65535"),
            ("a:0", "a:0"),
            ("[::1]:7000", "[::1]:7000"),
            ("[0:0::1]:7000", "[::1]:7000"),
            ("[fe80::1%2]:7000", "[fe80::1%2]:7000"),
            ("::1:7000", "[::1]:7000"),
            ("fe80::1%2:7000", "[fe80::1%2]:7000"),
            // The system resolves an interface's name only without brackets.
            ("fe80::1%eth0:7000", "fe80::1%eth0:7000"),
            ("[fe80::1%eth0]:7000", "fe80::1%eth0:7000"),
            ("xn--bcher-kva.example:1", "xn--bcher-kva.example:1"),
            ("bücher.example:1", "bücher.example:1"),
            ("node-1.example.:1", "node-1.example.:1"),
        ] {
            let address: Address = written.parse().unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(address.to_string(), canonical);
            assert_eq!(
                address.to_string().parse(),
                Ok(address),
                "the displayed address parses to the same address"
            );
        }
    }

    #[test]
    fn parse_invalid_address_reports_expected_format() {
        for (written, remedy) in [
            ("", "it is empty; write host:port"),
            ("tcp://", "it is empty; write host:port"),
            ("127.0.0.1", "it has no port; write 127.0.0.1:PORT"),
            ("a:", "it has no port; write a:PORT"),
            (
                ":7000",
                "it has no host; write HOST:7000, or 0.0.0.0:7000 to listen",
            ),
            (
                "7000",
                "it has no host; write HOST:7000, or 0.0.0.0:7000 to listen",
            ),
            (
                "a:65536",
                "its port is no number from 1 to 65535; write a:PORT",
            ),
            ("a:http", "its port is no number from 1 to 65535"),
            (
                "http://a:80/",
                "\"http\" is not the protocol there; write a:80",
            ),
            ("a:7000/x", "'/' is not allowed in it"),
            ("a b:7000", "' ' is not allowed in it"),
            (
                "a:7000,2=b:7000",
                "it looks like a list; give each address separately",
            ),
            (
                "2=b:7000",
                "'=' is not allowed in it; give the part behind it",
            ),
            ("me@b:7000", "'@' is not allowed in it"),
            ("fe80::1", "write [fe80::1]:PORT"),
            ("::1", "write [::1]:PORT"),
            ("[::1]", "it has no port; write [::1]:PORT"),
            ("[::1:7000", "its bracket is not closed"),
            ("[::1]:", "it has no port; write [::1]:PORT"),
            ("[fe80::1%]:7000", "brackets are for an IPv6 address"),
            ("[fe80::1%a%b]:7000", "brackets are for an IPv6 address"),
            ("fe80::1%:7000", "it has more than one colon"),
            (
                "fe80::1%eth0",
                "an IPv6 address needs brackets, and a port behind them",
            ),
            ("[node-1]:7000", "brackets are for an IPv6 address"),
            ("a:b:7000", "it has more than one colon"),
        ] {
            let refused = written.parse::<Address>().unwrap_err().to_string();
            assert!(refused.contains(remedy), "{refused}");
            assert!(
                refused.starts_with(&format!("{written:?} is no address: ")),
                "{refused}"
            );
        }
        let nowhere = Address::to_dial("a:0").unwrap_err().to_string();
        assert!(
            nowhere.contains("port 0 cannot be dialled; write the port that a listens on"),
            "{nowhere}"
        );
    }

    #[test]
    fn ip_of_numeric_host_is_some() {
        let ip = |text: &str| text.parse::<Address>().unwrap().ip();
        assert_eq!(ip("127.0.0.1:1"), Some([127, 0, 0, 1].into()));
        assert_eq!(ip("[::1]:1"), Some(Ipv6Addr::LOCALHOST.into()));
        assert_eq!(ip("[fe80::1%eth0]:1"), "fe80::1".parse().ok());
        assert_eq!(ip("localhost:1"), None);
    }
}
