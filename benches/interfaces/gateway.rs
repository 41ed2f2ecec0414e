//! The callers of the JSON gateway: a minimal HTTP/1.1 client, with a connection for each caller.

use quorate_test_base::Failure;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use crate::job::{CLIENT_SECRET, Job, MEMBERS, Operation, Outcome};
use crate::store::{idempotency_key, put, request_key};

/// Returns the address of the gateway of the member `id`. A secret needs no TLS on loopback.
pub(crate) fn address(id: u64) -> String {
    format!("127.0.0.1:{}", 8000 + id)
}

/// Sends the requests of `job` to the first member.
pub(crate) async fn call(job: Job) -> Result<Outcome, Failure> {
    let mut connections = Vec::new();
    for _ in 0..job.load {
        let socket = TcpStream::connect(address(MEMBERS[0])).await?;
        socket.set_nodelay(true)?;
        connections.push(Mutex::new(BufReader::new(socket)));
    }
    job.call(connections, move |connections, caller, number| async move {
        let request = request(job.operation, number)?;
        let mut connection = connections[caller].lock().await;
        connection.write_all(request.as_bytes()).await?;
        read_response(&mut connection).await
    })
    .await
}

fn request(operation: Operation, number: u64) -> Result<String, Failure> {
    let (route, body) = match operation {
        Operation::GatewayQuery => ("queries", serde_json::to_string(&request_key(number))?),
        _ => ("commands", serde_json::to_string(&put(number))?),
    };
    let key = match operation {
        Operation::GatewayCommandWithKey => {
            format!("Idempotency-Key: {}\r\n", idempotency_key(number))
        }
        _ => String::new(),
    };
    Ok(format!(
        "POST /v1/{route} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {CLIENT_SECRET}\r\n\
         {key}Content-Length: {}\r\n\r\n{body}",
        body.len()
    ))
}

/// Reads a response, and fails unless its status is 200.
async fn read_response(connection: &mut BufReader<TcpStream>) -> Result<(), Failure> {
    let mut head = String::with_capacity(256);
    while !head.ends_with("\r\n\r\n") {
        if connection.read_line(&mut head).await? == 0 {
            return Err("the gateway has closed a connection".into());
        }
    }
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "))
        .ok_or("a response of the gateway has no length")?;
    let mut body = vec![0; length.parse()?];
    connection.read_exact(&mut body).await?;
    if head.starts_with("HTTP/1.1 200") {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&body).into())
    }
}
