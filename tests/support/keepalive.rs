//! Checks that a server has enabled TCP keepalive, which detects a client whose machine has failed.

use std::net::SocketAddr;

/// The timer code in `/proc/net/tcp` for a socket whose only timer is the keepalive timer.
const KEEPALIVE: &str = "02";

/// Returns true if the server's socket of this connection has a keepalive timer. Both ends must
/// have a local IPv4 address.
pub fn is_probed(server: SocketAddr, client: SocketAddr) -> bool {
    let sockets = std::fs::read_to_string("/proc/net/tcp").expect("Linux has /proc/net/tcp");
    sockets.lines().skip(1).any(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let port = |field: usize| u16::from_str_radix(fields[field].rsplit(':').next()?, 16).ok();
        let is_this_connection = (port(1), port(2)) == (Some(server.port()), Some(client.port()));
        is_this_connection && fields[5].starts_with(KEEPALIVE)
    })
}
