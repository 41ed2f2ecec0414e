//! Derives the address to listen on from the address that peers dial.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use consensus_api::Address;
use tracing::warn;

use crate::resolver::{Resolver, System};

/// Returns the addresses to listen on if peers dial `own`. `others` are the peers' addresses.
pub(crate) async fn resolve(
    own: &Address,
    others: impl Iterator<Item = &str>,
) -> io::Result<Vec<SocketAddr>> {
    let found = System.resolve(&own.to_string()).await?;
    let are_elsewhere = others.filter_map(|other| other.parse().ok()).any(|other| is_elsewhere(&other, own));
    Ok(reachable(own, found, are_elsewhere))
}

/// Returns the address to advertise to peers. `None` if peers could not use `own`: a wildcard, or a loopback address with remote peers.
pub(crate) fn advertised<'a>(own: &str, mut others: impl Iterator<Item = &'a str>) -> Option<String> {
    let own = Address::to_dial(own).ok()?;
    let is_everywhere = own.ip().is_some_and(|ip| ip.is_unspecified());
    let is_here = own.ip().map_or_else(|| is_local(own.host()), |ip| ip.is_loopback());
    let is_elsewhere = |other: &str| other.parse().is_ok_and(|other| is_elsewhere(&other, &own));
    (!(is_everywhere || is_here && others.any(is_elsewhere))).then(|| own.to_string())
}

/// Returns `found`, or the wildcard address if the name `own` resolves only to loopback although peers are remote. A machine's own name may
/// resolve that way: Debian and its derivatives use `127.0.1.1`.
fn reachable(own: &Address, found: Vec<SocketAddr>, others_are_elsewhere: bool) -> Vec<SocketAddr> {
    let is_cut_off =
        others_are_elsewhere && !found.is_empty() && found.iter().all(|at| at.ip().is_loopback());
    if !is_cut_off {
        return found;
    }
    if own.ip().is_some() || is_local(own.host()) {
        warn!(address = %own, "listens where no other machine can connect, and there are peers on others; give the address that they dial");
        return found;
    }
    let all = if found.iter().any(SocketAddr::is_ipv4) {
        IpAddr::from(Ipv4Addr::UNSPECIFIED)
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    warn!(
        address = %own, leads_to = %found[0].ip(), listens_on = %all,
        "the address leads to this machine's loopback interface, where no peer can connect: listens on all interfaces instead; correct the hosts file, or listen on an address of your choice (`Tcp::listen`)"
    );
    vec![SocketAddr::new(all, own.port())]
}

/// Returns whether a peer is on another machine, judging by its address.
fn is_elsewhere(other: &Address, own: &Address) -> bool {
    match other.ip() {
        Some(ip) => !ip.is_loopback() && !ip.is_unspecified(),
        None => !is_local(other.host()) && other.host() != own.host(),
    }
}

/// Returns whether `host` always means the local machine (RFC 6761).
fn is_local(host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    host == "localhost" || host.ends_with(".localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the listen addresses of a node whose address `own` resolves to `found`, with a peer at `other`.
    fn listens(own: &str, found: &[&str], other: &str) -> Vec<String> {
        let (own, other) = (own.parse().unwrap(), other.parse().unwrap());
        let found = found.iter().map(|at| at.parse().unwrap()).collect();
        reachable(&own, found, is_elsewhere(&other, &own)).iter().map(SocketAddr::to_string).collect()
    }

    #[test]
    fn machine_local_address_is_not_advertised_to_remote_peers() {
        let advertised = |own, other| advertised(own, [other].into_iter());
        for own in ["node-1:7000", "10.0.0.1:7000", "[fd00::1]:7000"] {
            assert_eq!(advertised(own, "node-2:7000").as_deref(), Some(own));
        }
        assert_eq!(advertised("tcp://node-1:7000/", "node-2:7000").as_deref(), Some("node-1:7000"));
        for own in ["localhost:7001", "127.0.0.1:7001", "[::1]:7001"] {
            assert_eq!(advertised(own, "127.0.0.1:7002").as_deref(), Some(own), "all are on one machine");
            assert_eq!(advertised(own, "node-2:7000"), None);
        }
        for own in ["0.0.0.0:7000", "[::]:7000", "node-1:0", "node-1"] {
            assert_eq!(advertised(own, "127.0.0.1:7002"), None);
        }
    }

    #[test]
    fn name_resolving_to_loopback_listens_on_all_interfaces() {
        assert_eq!(listens("node-1:7000", &["127.0.1.1:7000"], "node-2:7000"), ["0.0.0.0:7000"]);
        assert_eq!(
            listens("node-1:7000", &["[::1]:7000", "127.0.1.1:7000"], "10.0.0.2:7000"),
            ["0.0.0.0:7000"]
        );
        assert_eq!(listens("node-1:7000", &["[::1]:7000"], "node-2:7000"), ["[::]:7000"]);
        // All members on one machine, or on one network.
        for other in ["127.0.0.1:7001", "localhost:7001", "node-1:7001", "[::1]:7001"] {
            assert_eq!(listens("node-1:7000", &["127.0.1.1:7000"], other), ["127.0.1.1:7000"]);
        }
        assert_eq!(listens("node-1:7000", &["10.0.0.1:7000"], "node-2:7000"), ["10.0.0.1:7000"]);
        // An explicit loopback address is respected: there may be a proxy in between.
        assert_eq!(listens("127.0.0.1:7000", &["127.0.0.1:7000"], "node-2:7000"), ["127.0.0.1:7000"]);
        assert_eq!(listens("localhost:7000", &["127.0.0.1:7000"], "node-2:7000"), ["127.0.0.1:7000"]);
    }
}
