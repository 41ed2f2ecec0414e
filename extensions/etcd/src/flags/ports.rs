//! [`Port`]: the addresses that a member listens on.

use std::net::SocketAddrV6;

use quorate_etcd::Protocols;
use quorate_program::Explanation;

use super::Flags;
use super::url::{address, is_encrypted, list};

/// All flags that name addresses to listen on.
const LISTEN_FLAGS: [&str; 5] = [
    "listen-client-urls",
    "listen-client-http-urls",
    "listen-metrics-urls",
    "listen-peer-urls",
    "listen-operator-address",
];

/// An address that a member listens on. If the address is listed with both schemes, it accepts both
/// kinds of connections.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Port {
    /// `HOST:PORT`, or `unix://PATH`.
    pub address: String,
    pub accepts_tls: bool,
    pub accepts_plaintext: bool,
    /// The requests that the port serves, if it is for clients.
    pub protocols: Protocols,
}

/// Returns the ports for clients. As in etcd, `--listen-client-http-urls` leaves only gRPC on
/// `--listen-client-urls`.
pub(super) fn for_clients(flags: &Flags) -> Result<Vec<Port>, Explanation> {
    let is_split = flags.given("listen-client-http-urls").is_some();
    let mut ports = Vec::new();
    add(
        &mut ports,
        flags,
        "listen-client-urls",
        if is_split {
            Protocols::Grpc
        } else {
            Protocols::All
        },
    )?;
    for (flag, protocols) in [
        ("listen-client-http-urls", Protocols::Http),
        ("listen-metrics-urls", Protocols::Metrics),
    ] {
        if flags.given(flag).is_some() {
            add(&mut ports, flags, flag, protocols)?;
        }
    }
    Ok(ports)
}

/// Returns the ports for other members.
pub(super) fn for_peers(flags: &Flags) -> Result<Vec<Port>, Explanation> {
    let mut ports = Vec::new();
    add(&mut ports, flags, "listen-peer-urls", Protocols::All)?;
    Ok(ports)
}

/// Adds the addresses that `flag` lists to `ports`. An address that is listed with both schemes
/// becomes a single port.
fn add(
    ports: &mut Vec<Port>,
    flags: &Flags,
    flag: &str,
    protocols: Protocols,
) -> Result<(), Explanation> {
    for url in list(flag, flags.value(flag))? {
        let address = listen_address(&url, flags);
        let accepts_tls = is_encrypted(&url);
        // The system chooses another port for each listener on port 0.
        match ports
            .iter_mut()
            .find(|port| port.address == address && !address.ends_with(":0"))
        {
            Some(port) if port.protocols != protocols => {
                return Err(Explanation::new(format!(
                    "--{flag}: another flag lists {address} too"
                ))
                .with_remedy("choose another port"));
            }
            Some(port) if accepts_tls => port.accepts_tls = true,
            Some(port) => port.accepts_plaintext = true,
            None => ports.push(Port {
                address,
                accepts_tls,
                accepts_plaintext: !accepts_tls,
                protocols,
            }),
        }
    }
    Ok(())
}

/// Returns the address to listen on for `url`. As in etcd, `0.0.0.0` means `[::]`, which serves
/// IPv4 and IPv6. The exception is a port at which any flag lists a specific IPv6 address, because
/// the two sockets would conflict.
fn listen_address(url: &str, flags: &Flags) -> String {
    let given = address(url);
    let is_taken = |port: &str| {
        LISTEN_FLAGS
            .into_iter()
            .flat_map(|flag| list(flag, flags.value(flag)).unwrap_or_default())
            .filter_map(|other| address(&other).parse::<SocketAddrV6>().ok())
            .any(|other| !other.ip().is_unspecified() && port.parse::<u16>() == Ok(other.port()))
    };
    match given.strip_prefix("0.0.0.0:") {
        Some(port) if !is_taken(port) => format!("[::]:{port}"),
        _ => given,
    }
}
