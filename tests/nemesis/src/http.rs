//! A minimal client for HTTP/1.0, whose responses end with their connections.

use std::fmt;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};

use crate::workloads::store::REQUEST_TIMEOUT;

/// The status of a response other than 200, as the context of an error.
#[derive(Debug, PartialEq)]
pub(crate) struct Status(pub(crate) u16);

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status {}", self.0)
    }
}

/// Sends a request such as `GET /path` on a new connection, and returns the body of a response with
/// the status 200. `timeout` applies to each read.
pub(crate) fn send(
    address: SocketAddr,
    request: &str,
    body: &str,
    timeout: Duration,
) -> Result<BufReader<TcpStream>> {
    send_with_headers(address, request, "", body, timeout)
}

/// Sends a request like [`send`]. Each of the `headers` ends with CRLF.
pub(crate) fn send_with_headers(
    address: SocketAddr,
    request: &str,
    headers: &str,
    body: &str,
    timeout: Duration,
) -> Result<BufReader<TcpStream>> {
    let mut stream = TcpStream::connect_timeout(&address, timeout.min(REQUEST_TIMEOUT))?;
    stream.set_read_timeout(Some(timeout))?;
    let head = format!(
        "{request} HTTP/1.0\r\nhost: {address}\r\n{headers}content-length: {}",
        body.len()
    );
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
    let mut response = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(
            response.read_line(&mut head)? > 0,
            "the response is incomplete"
        );
    }
    let status = head.split(' ').nth(1).unwrap_or_default().parse()?;
    if status != 200 {
        let mut error = String::new();
        response.read_to_string(&mut error)?;
        return Err(anyhow!("{request}: {}", error.trim_end()).context(Status(status)));
    }
    Ok(response)
}
