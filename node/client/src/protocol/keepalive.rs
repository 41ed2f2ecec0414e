//! TCP keepalive, which detects a peer whose machine disappeared without closing the connection.

use std::time::Duration;

use quorate_net::ByteStream;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// The idle time before the first probe.
const PROBE_AFTER: Duration = Duration::from_secs(30);
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
#[cfg(unix)]
const PROBES: u32 = 3;
/// `TCP_USER_TIMEOUT`: the connection is closed when sent data stays unacknowledged for this
/// duration.
#[cfg(any(target_os = "linux", target_os = "android"))]
const USER_TIMEOUT: Duration = Duration::from_secs(60);

/// Enables TCP keepalive, so that the OS closes the connection within 1 minute after the peer's
/// machine has disappeared. For custom listeners: a [`ClientListener`](crate::ClientListener) does
/// this for each of its clients.
pub fn enable_keepalive(stream: &TcpStream) {
    let socket = SockRef::from(stream);
    let probes = TcpKeepalive::new()
        .with_time(PROBE_AFTER)
        .with_interval(PROBE_INTERVAL);
    #[cfg(unix)]
    let probes = probes.with_retries(PROBES);
    // If this fails, the idle timeout `idle_timeout` closes the connection later.
    let _ = socket.set_tcp_keepalive(&probes);
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let _ = socket.set_tcp_user_timeout(Some(USER_TIMEOUT));
}

/// Enables keepalive if `stream` is a TCP stream.
pub(crate) fn enable_keepalive_if_tcp(stream: &ByteStream) {
    if let Some(stream) = stream.as_tcp() {
        enable_keepalive(stream);
    }
}

/// Disables `TCP_USER_TIMEOUT`, so that the peer may stop reading indefinitely. A backup may go to
/// a slow disk or network, and the OS would treat a live peer that does not read as dead.
pub(crate) fn disable_user_timeout(stream: &ByteStream) {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let _ = stream
        .as_tcp()
        .map(|stream| SockRef::from(stream).set_tcp_user_timeout(None));
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let _ = stream;
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn keepalive_detects_dead_peer_within_a_minute() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        enable_keepalive(&stream);
        let socket = SockRef::from(&stream);
        let probing =
            socket.tcp_keepalive_interval().unwrap() * socket.tcp_keepalive_retries().unwrap();
        assert!(socket.keepalive().unwrap());
        assert_eq!(
            socket.tcp_keepalive_time().unwrap() + probing,
            Duration::from_secs(60)
        );
        assert_eq!(
            socket.tcp_user_timeout().unwrap(),
            Some(Duration::from_secs(60))
        );
    }
}
