//! Opens the sockets that a member listens on.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;

use futures::stream::poll_fn;
use quorate::transport::Incoming;
use quorate_net::ReservedPort;
use tokio::net::{UnixListener, UnixStream, lookup_host};

use crate::flags::socket_path;

/// Listens on `HOST:PORT` or `unix://PATH`. With `reuses_port`, other sockets may listen on the
/// same TCP port.
///
/// # Errors
/// A message that names the address.
pub async fn listen(address: &str, reuses_port: bool) -> Result<Incoming, String> {
    let listener = match socket_path(address) {
        Some(path) => listen_unix(path.into()).await,
        None => listen_tcp(address, reuses_port).await,
    };
    listener.map_err(|error| format!("cannot listen on {address}: {error}"))
}

async fn listen_tcp(address: &str, reuses_port: bool) -> io::Result<Incoming> {
    // Prefer IPv4, because clients that are given the name try its IPv4 address.
    let found = lookup_host(address).await?.min_by_key(SocketAddr::is_ipv6);
    let address = found.ok_or_else(|| io::Error::other("the name has no address"))?;
    let port = ReservedPort::bind_with(address, |socket| socket.set_reuseport(reuses_port)).await?;
    Ok(port.listen()?.into())
}

async fn listen_unix(path: PathBuf) -> io::Result<Incoming> {
    // A crash leaves the socket behind. Any other file, and a socket in use, make `bind` fail.
    if fs::symlink_metadata(&path).is_ok_and(|file| file.file_type().is_socket())
        && UnixStream::connect(&path)
            .await
            .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    {
        fs::remove_file(&path)?;
    }
    let socket = SocketFile {
        listener: UnixListener::bind(&path)?,
        path,
    };
    let connections = poll_fn(move |cx| {
        socket
            .listener()
            .poll_accept(cx)
            .map_ok(|(stream, _)| stream)
            .map(Some)
    });
    Ok(Incoming::new(connections).trusted())
}

/// A Unix socket that removes its file when it is dropped.
struct SocketFile {
    listener: UnixListener,
    path: PathBuf,
}

impl SocketFile {
    /// Returns the socket. A closure that calls this captures the whole `SocketFile`, not only the
    /// field.
    const fn listener(&self) -> &UnixListener {
        &self.listener
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}
