//! A host of a table, written against 0.1.1. `table_upgrade.py` builds it with that release and with this checkout.
//!
//! `table_host ENGINE ID DIRECTORY PORT PEER_PORT...` serves 1 request for each connection to PORT. A request and its response are lines:
//!
//! | request | response |
//! |---|---|
//! | `append NUMBER KEY...` | `acknowledged`, `refused` or `unknown`; a transaction appends the number to the list of each key |
//! | `read KEY...` | the lists at one timestamp, separated by `;` |
//! | `split KEY` | `done` |

#![allow(deprecated)]

use std::error::Error;

use quorate::{Engine, FileLogs, Host, MultiPaxos, NodeConfig, Raft, Tcp};
use quorate_partitions::Partitions;
use quorate_transactions::{Table, Tablet};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

type Fallible<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

async fn append(table: &Table, number: u64, keys: Vec<String>) -> &'static str {
    let appended = table.transact(async move |transaction| {
        for key in &keys {
            let mut list: Vec<u64> = transaction.get(key).await?.unwrap_or_default();
            list.push(number);
            transaction.put(key, list)?;
        }
        Ok::<_, quorate_transactions::Error>(())
    });
    match appended.await {
        Ok(()) => "acknowledged",
        Err(error) if error.may_have_happened() => "unknown",
        Err(_) => "refused",
    }
}

async fn execute(table: &Table, partitions: &Partitions<Tablet>, request: &str) -> Fallible<String> {
    let words: Vec<String> = request.split_whitespace().map(str::to_owned).collect();
    match words[0].as_str() {
        "append" => Ok(append(table, words[1].parse()?, words[2..].to_vec()).await.to_owned()),
        "read" => {
            let (view, mut lists) = (table.read(&words[1..]).await?, Vec::new());
            for key in &words[1..] {
                let list: Vec<u64> = view.get(key)?.unwrap_or_default();
                lists.push(list.iter().map(u64::to_string).collect::<Vec<_>>().join(" "));
            }
            Ok(lists.join(";"))
        }
        "split" => Ok(partitions.split(words[1].as_str()).await.map(|()| "done".to_owned())?),
        other => Err(format!("unknown request {other}").into()),
    }
}

async fn serve(mut stream: TcpStream, table: Table, partitions: Partitions<Tablet>) -> Fallible {
    let mut request = String::new();
    BufReader::new(&mut stream).read_line(&mut request).await?;
    let response = execute(&table, &partitions, &request).await.unwrap_or_else(|error| format!("error: {error}"));
    Ok(stream.write_all(format!("{response}\n").as_bytes()).await?)
}

async fn run<E: Engine>(arguments: &[String]) -> Fallible {
    let id: u64 = arguments[0].parse()?;
    let addresses: Vec<String> = arguments[3..].iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let peers: Vec<(u64, &str)> = (1..).zip(addresses.iter().map(String::as_str)).collect();
    let host = Host::builder("lists", id)
        .storage(FileLogs::open(&arguments[1])?)
        .transport(Tcp::bind(id, &peers).await?)
        // Each version must read the snapshots of the other version.
        .group_config(NodeConfig::default().snapshot_every_entries(16).keep_bytes(1024))
        .engine::<E>()
        .start()?;
    let partitions = Partitions::<Tablet>::open(&host).hosts([1, 2, 3]).by_range(["m"]).start()?;
    let table = Table::new(partitions.clone())?;
    let listener = TcpListener::bind(format!("127.0.0.1:{}", arguments[2])).await?;
    loop {
        tokio::spawn(serve(listener.accept().await?.0, table.clone(), partitions.clone()));
    }
}

#[tokio::main]
async fn main() -> Fallible {
    let arguments: Vec<String> = std::env::args().collect();
    match arguments[1].as_str() {
        "raft" => run::<Raft>(&arguments[2..]).await,
        _ => run::<MultiPaxos>(&arguments[2..]).await,
    }
}
