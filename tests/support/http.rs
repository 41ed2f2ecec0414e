//! A blocking HTTP/1.1 client for servers in other processes. Each request has its own connection.

use std::io::{self, Write};
use std::net::TcpStream;

use crate::wait::Wait;

/// Sends a request such as `PUT /path`, and returns the whole response. Each of the `headers` ends
/// with CRLF.
pub fn send(address: &str, request: &str, headers: &str, body: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Wait::DEFAULT.timeout))?;
    let headers = format!(
        "Host: localhost\r\nConnection: close\r\nContent-Length: {}\r\n{headers}",
        body.len()
    );
    stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n{body}").as_bytes())?;
    io::read_to_string(stream)
}

/// Returns the whole response to a GET of `path`.
pub fn get(address: &str, path: &str) -> io::Result<String> {
    send(address, &format!("GET {path}"), "", "")
}

/// Returns the whole response to a GET of `path` with a bearer token.
pub fn get_with_token(address: &str, path: &str, token: &str) -> io::Result<String> {
    send(
        address,
        &format!("GET {path}"),
        &format!("Authorization: Bearer {token}\r\n"),
        "",
    )
}

/// Returns the status code and the body of a response.
pub fn status_and_body(response: &str) -> (u16, &str) {
    let (head, body) = response
        .split_once("\r\n\r\n")
        .expect("the response has a head");
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok());
    (status.expect("the response has a status code"), body)
}
