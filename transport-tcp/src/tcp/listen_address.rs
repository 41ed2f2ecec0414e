//! Derives the address to listen on from the address that peers dial.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use quorate_consensus_api::Address;
use quorate_net::{Resolver, SystemResolver};
use tracing::warn;

/// Returns the addresses to listen on if peers dial `own_address`. `others` are the peers'
/// addresses.
pub(crate) async fn resolve(
    own_address: &Address,
    others: impl Iterator<Item = &str>,
) -> io::Result<Vec<SocketAddr>> {
    let found = SystemResolver.resolve(&own_address.to_string()).await?;
    let has_remote_peers = others
        .filter_map(|other| other.parse().ok())
        .any(|other| is_remote(&other, own_address));
    Ok(reachable(own_address, found, has_remote_peers))
}

/// Returns the address to advertise to peers. `None` if peers could not use `own_address`: a
/// wildcard, or a loopback address with remote peers.
pub(crate) fn advertised<'a>(
    own_address: &str,
    mut others: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let own_address = Address::to_dial(own_address).ok()?;
    let is_wildcard = own_address.ip().is_some_and(|ip| ip.is_unspecified());
    let is_loopback = match own_address.ip() {
        Some(ip) => ip.is_loopback(),
        None => is_local(own_address.host()),
    };
    let is_remote_peer = |other: &str| {
        other
            .parse()
            .is_ok_and(|other| is_remote(&other, &own_address))
    };
    if is_wildcard || (is_loopback && others.any(is_remote_peer)) {
        return None;
    }
    Some(own_address.to_string())
}

/// Returns `found`, or the wildcard address if the name `own_address` resolves only to loopback
/// although peers are remote. A machine's own name may resolve that way: Debian and its derivatives
/// use `127.0.1.1`.
fn reachable(
    own_address: &Address,
    found: Vec<SocketAddr>,
    has_remote_peers: bool,
) -> Vec<SocketAddr> {
    let is_unreachable =
        has_remote_peers && !found.is_empty() && found.iter().all(|at| at.ip().is_loopback());
    if !is_unreachable {
        return found;
    }
    if own_address.ip().is_some() || is_local(own_address.host()) {
        warn!(address = %own_address, "listens where no other machine can connect, but some peers are on other machines; give the address that they dial");
        return found;
    }
    let all = if found.iter().any(SocketAddr::is_ipv4) {
        IpAddr::from(Ipv4Addr::UNSPECIFIED)
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    warn!(
        address = %own_address, leads_to = %found[0].ip(), listens_on = %all,
        "the address leads to this machine's loopback interface, where no peer can connect: listens on all interfaces instead; correct the hosts file, or listen on an address of your choice (`Tcp::listen`)"
    );
    vec![SocketAddr::new(all, own_address.port())]
}

/// Returns whether a peer is on another machine, judging by its address.
fn is_remote(other: &Address, own_address: &Address) -> bool {
    match other.ip() {
        Some(ip) => !ip.is_loopback() && !ip.is_unspecified(),
        None => !is_local(other.host()) && other.host() != own_address.host(),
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

    /// Returns the listen addresses of a node whose address `own_address` resolves to `found`, with
    /// a peer at `other`.
    fn listen_addresses(own_address: &str, found: &[&str], other: &str) -> Vec<String> {
        let own_address = own_address.parse().unwrap();
        let other = other.parse().unwrap();
        let found = found.iter().map(|at| at.parse().unwrap()).collect();
        reachable(&own_address, found, is_remote(&other, &own_address))
            .iter()
            .map(SocketAddr::to_string)
            .collect()
    }

    #[test]
    fn machine_local_address_is_not_advertised_to_remote_peers() {
        let advertised = |own_address, other| advertised(own_address, [other].into_iter());
        for own_address in ["node-1:7000", "10.0.0.1:7000", "[fd00::1]:7000"] {
            assert_eq!(
                advertised(own_address, "node-2:7000").as_deref(),
                Some(own_address)
            );
        }
        assert_eq!(
            advertised("tcp://node-1:7000/", "node-2:7000").as_deref(),
            Some("node-1:7000")
        );
        for own_address in ["localhost:7001", "127.0.0.1:7001", "[::1]:7001"] {
            assert_eq!(
                advertised(own_address, "127.0.0.1:7002").as_deref(),
                Some(own_address),
                "all are on one machine"
            );
            assert_eq!(advertised(own_address, "node-2:7000"), None);
        }
        for own_address in ["0.0.0.0:7000", "[::]:7000", "node-1:0", "node-1"] {
            assert_eq!(advertised(own_address, "127.0.0.1:7002"), None);
        }
    }

    #[test]
    fn name_resolving_to_loopback_listens_on_all_interfaces() {
        assert_eq!(
            listen_addresses("node-1:7000", &["127.0.1.1:7000"], "node-2:7000"),
            ["0.0.0.0:7000"]
        );
        assert_eq!(
            listen_addresses(
                "node-1:7000",
                &["[::1]:7000", "127.0.1.1:7000"],
                "10.0.0.2:7000"
            ),
            ["0.0.0.0:7000"]
        );
        assert_eq!(
            listen_addresses("node-1:7000", &["[::1]:7000"], "node-2:7000"),
            ["[::]:7000"]
        );
        // All members on one machine, or on one network.
        for other in [
            "127.0.0.1:7001",
            "localhost:7001",
            "node-1:7001",
            "[::1]:7001",
        ] {
            assert_eq!(
                listen_addresses("node-1:7000", &["127.0.1.1:7000"], other),
                ["127.0.1.1:7000"]
            );
        }
        assert_eq!(
            listen_addresses("node-1:7000", &["10.0.0.1:7000"], "node-2:7000"),
            ["10.0.0.1:7000"]
        );
        // An explicit loopback address is respected: there may be a proxy in between.
        assert_eq!(
            listen_addresses("127.0.0.1:7000", &["127.0.0.1:7000"], "node-2:7000"),
            ["127.0.0.1:7000"]
        );
        assert_eq!(
            listen_addresses("localhost:7000", &["127.0.0.1:7000"], "node-2:7000"),
            ["127.0.0.1:7000"]
        );
    }
}
