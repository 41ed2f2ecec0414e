//! Binds the sockets of all ports.
//!
//! `[::]` serves IPv4 too, whatever the system's default is, and only IPv4 on a system without IPv6.
//! A name is bound at the first of its addresses that works.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpSocket, ToSocketAddrs, UdpSocket, lookup_host};

/// Maximum number of connections that the system queues for a port.
const BACKLOG_MAX: u32 = 4096;

/// A TCP address that is bound, but refuses connections until [`listen`](Self::listen) is called.
#[derive(Debug)]
pub struct ReservedPort(TcpSocket);

impl ReservedPort {
    /// Binds `address`.
    pub async fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        Self::bind_with(address, |_| Ok(())).await
    }

    /// Binds `address`, after `configure` has set further options of the socket.
    pub async fn bind_with(
        address: impl ToSocketAddrs,
        configure: impl Fn(&TcpSocket) -> io::Result<()>,
    ) -> io::Result<Self> {
        let bind = |socket: Socket, address| {
            let socket = TcpSocket::from_std_stream(socket.into());
            // Lets a restarted process bind while old connections are in TIME_WAIT. On Windows, the
            // option would let it take a port that is in use.
            socket.set_reuseaddr(cfg!(unix))?;
            configure(&socket)?;
            socket.bind(address)?;
            Ok(Self(socket))
        };
        bind_first(address, Type::STREAM, bind).await
    }

    /// Starts to accept connections. Fails if another listener has taken the address meanwhile.
    pub fn listen(self) -> io::Result<TcpListener> {
        self.0.listen(BACKLOG_MAX)
    }
}

/// Listens on a TCP address. `[::]` serves IPv4 and IPv6, or IPv4 on a system without IPv6.
pub async fn listen(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    ReservedPort::bind(address).await?.listen()
}

/// Binds a UDP address. `[::]` is as for [`listen`].
pub async fn bind_udp(address: impl ToSocketAddrs) -> io::Result<UdpSocket> {
    let bind = |socket: Socket, address: SocketAddr| {
        socket.bind(&address.into())?;
        UdpSocket::from_std(socket.into())
    };
    bind_first(address, Type::DGRAM, bind).await
}

async fn bind_first<T>(
    address: impl ToSocketAddrs,
    kind: Type,
    bind: impl Fn(Socket, SocketAddr) -> io::Result<T>,
) -> io::Result<T> {
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");
    for address in lookup_host(address).await? {
        let opened = socket_for(address, |domain| Socket::new(domain, kind, None));
        let bound = opened.and_then(|(socket, address)| {
            socket.set_nonblocking(true)?;
            bind(socket, address)
        });
        match bound {
            Ok(bound) => return Ok(bound),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Returns a socket from `open` for `address`, and the address to bind.
fn socket_for(
    address: SocketAddr,
    open: impl Fn(Domain) -> io::Result<Socket>,
) -> io::Result<(Socket, SocketAddr)> {
    let socket = open(Domain::for_address(address));
    if address.is_ipv4() || !address.ip().is_unspecified() {
        return Ok((socket?, address));
    }
    match socket {
        Ok(socket) if socket.set_only_v6(false).is_ok() => Ok((socket, address)),
        _ => Ok((
            open(Domain::IPV4)?,
            (Ipv4Addr::UNSPECIFIED, address.port()).into(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_ipv6_only_wildcard_falls_back_to_ipv4() {
        let open = |domain| match domain {
            Domain::IPV6 => Err(io::ErrorKind::Unsupported.into()),
            _ => Socket::new(domain, Type::STREAM, None),
        };
        let bound = |address: &str| socket_for(address.parse().unwrap(), open).map(|it| it.1);
        assert_eq!(bound("[::]:7000").unwrap().to_string(), "0.0.0.0:7000");
        bound("[::1]:7000").unwrap_err();
    }
}
