//! A minimal Redis client for `SET` and `GET`, with one connection per client.

use quorate_peers::Failure;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use super::{Client, Request, VALUE_BYTES};

/// A client's connection. The mutex is uncontended.
pub(crate) struct Connection(Mutex<BufReader<TcpStream>>);

impl Connection {
    async fn to(member: &str) -> Result<Self, Failure> {
        let socket = TcpStream::connect(member).await?;
        socket.set_nodelay(true)?;
        Ok(Self(Mutex::new(BufReader::new(socket))))
    }

    /// Sends a command, and returns the content of the response, which must be a simple string or a bulk string.
    async fn call(&self, command: &[&[u8]]) -> Result<Vec<u8>, Failure> {
        let mut bytes = format!("*{}\r\n", command.len()).into_bytes();
        for word in command {
            bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            bytes.extend_from_slice(word);
            bytes.extend_from_slice(b"\r\n");
        }
        let mut socket = self.0.lock().await;
        socket.get_mut().write_all(&bytes).await?;
        let mut line = String::new();
        socket.read_line(&mut line).await?;
        let line = line.trim_end();
        match line.split_at_checked(1) {
            Some(("+", text)) => Ok(text.as_bytes().to_vec()),
            Some(("$", len)) => {
                let len = len.parse::<usize>().map_err(|_| "kv does not hold a key that was put")?;
                let mut body = vec![0; len + 2];
                socket.read_exact(&mut body).await?;
                body.truncate(len);
                Ok(body)
            }
            _ => Err(format!("unexpected response from kv: {line:?}").into()),
        }
    }
}

impl Client for Connection {
    async fn connect(members: &[String], clients: usize) -> Result<Vec<Self>, Failure> {
        for member in members {
            let info = Self::to(member).await?.call(&[b"INFO"]).await?;
            // A standalone redis-server reports `role:master`, but so does every member of kv.
            let info = String::from_utf8_lossy(&info);
            if info.contains("role:leader") || !info.contains("quorate_role:") && info.contains("role:master")
            {
                let mut connections = Vec::with_capacity(clients);
                for _ in 0..clients {
                    connections.push(Self::to(member).await?);
                }
                return Ok(connections);
            }
        }
        Err("no member of kv leads".into())
    }

    async fn ask(&self, request: Request, key: String) -> Result<(), Failure> {
        match request {
            Request::Put => self.call(&[b"SET", key.as_bytes(), &[b'7'; VALUE_BYTES]]).await?,
            Request::Get => self.call(&[b"GET", key.as_bytes()]).await?,
        };
        Ok(())
    }
}
