//! [`Webhook`]: receives the events of the outbox, and checks their order.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use anyhow::{Context, Result, ensure};
use quorate_lock::lock;

use crate::cluster::{CLIENT_HOST, host_address};
use crate::workloads::store::REQUEST_TIMEOUT;

/// The idempotency key and the body of a call.
type Call = (String, i64);

/// A receiver on the host of the clients. It runs until the process ends.
pub(super) struct Webhook(Arc<Mutex<Vec<Call>>>);

impl Webhook {
    pub(super) fn address() -> SocketAddr {
        host_address(CLIENT_HOST, 8080)
    }

    pub(super) fn start() -> Result<Self> {
        let listener = TcpListener::bind(Self::address())?;
        let calls = Arc::new(Mutex::default());
        let webhook = Self(calls.clone());
        // The sender repeats a call that has failed.
        thread::spawn(move || {
            listener
                .incoming()
                .flatten()
                .for_each(|stream| drop(receive(&stream, &calls)));
        });
        Ok(webhook)
    }

    /// Returns the body of each event, in the order of their first calls.
    pub(super) fn events(&self) -> Result<Vec<i64>> {
        first_calls(&lock(&self.0))
    }
}

fn receive(mut stream: &TcpStream, calls: &Mutex<Vec<Call>>) -> Result<()> {
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let mut request = BufReader::new(stream);
    let mut headers = BTreeMap::new();
    for line in (&mut request).lines() {
        let line = line?;
        if line.is_empty() {
            break;
        }
        headers.extend(
            line.split_once(": ")
                .map(|(name, value)| (name.to_owned(), value.to_owned())),
        );
    }
    let mut header = |name| headers.remove(name).context("a header is missing");
    let mut body = vec![0; header("content-length")?.parse()?];
    request.read_exact(&mut body)?;
    let call = (
        header("idempotency-key")?,
        String::from_utf8(body)?.parse()?,
    );
    lock(calls).push(call);
    Ok(stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")?)
}

/// Returns the bodies without the repeated calls. Fails if calls with the same key differ.
fn first_calls(calls: &[Call]) -> Result<Vec<i64>> {
    let mut by_key = BTreeMap::new();
    let mut bodies = Vec::new();
    for (key, body) in calls {
        match by_key.insert(key, body) {
            Some(earlier) => ensure!(
                earlier == body,
                "the events {earlier} and {body} have the key {key}"
            ),
            None => bodies.push(*body),
        }
    }
    Ok(bodies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_call_counts_once_only_with_same_key_and_body() {
        let bodies = |last: (&str, i64)| {
            first_calls(&[("a", 1), ("b", 2), last].map(|(key, body)| (key.to_owned(), body))).ok()
        };
        assert_eq!(bodies(("a", 1)), Some(vec![1, 2]));
        assert_eq!(bodies(("c", 1)), Some(vec![1, 2, 1]));
        assert_eq!(bodies(("a", 3)), None);
    }
}
