//! A host of a table that is also a remote client of the other hosts. For `table_upgrade.py`, this file is built with the last release
//! and with this checkout, so it uses only names that both have.
//!
//! `table_host ENGINE ID DIRECTORY PORT PEER_PORT... CLIENT_PORT...` serves one request for each connection to PORT. A request and its
//! response are lines:
//!
//! | request | response |
//! |---|---|
//! | `append NUMBER KEY...` | `acknowledged`, `refused` or `unknown`; a transaction appends the number to the list of each key, through the remote client if the number is odd |
//! | `read KEY...` | the lists at one timestamp, separated by `;`, from a scan of the remote client |
//! | `split KEY` | `done`, from the client port of another host |
//! | `report` | the numbers of hosts that are up, of members that may stop, and of members with a zone |

use std::error::Error;
use std::sync::Arc;

use quorate::admin::AdminClient;
use quorate::client::{ClientAccess, ClientCredentials, Permission};
use quorate::engine::Engine;
use quorate::host::SharedFileLog;
use quorate::{Host, MultiPaxos, NodeConfig, NodeId, Paxos, Raft, Tcp};
use quorate_partitions::{HostState, KeyRange, Partitions, PartitionsAdmin, RemotePartitions};
use quorate_transactions::{Table, Tablet};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OnceCell;

type Fallible<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

const CLUSTER: &str = "lists";

struct Service {
    local: Table,
    remote: OnceCell<Table>,
    /// The client addresses of the other hosts.
    others: Vec<String>,
}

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

async fn read(table: &Table, keys: &[String]) -> Fallible<String> {
    let mut scan = table.scan(KeyRange::all()).await?;
    let mut lists = Vec::new();
    while let Some(page) = scan.next_page().await? {
        for entry in page {
            let list: Vec<u64> = entry.value()?;
            lists.push(
                list.iter()
                    .map(u64::to_string)
                    .collect::<Vec<_>>()
                    .join(" "),
            );
        }
    }
    if lists.len() != keys.len() {
        return Err(format!("the scan has found {} lists", lists.len()).into());
    }
    Ok(lists.join(";"))
}

impl Service {
    async fn remote(&self) -> Fallible<&Table> {
        let connect = async || {
            let partitions = RemotePartitions::builder(CLUSTER, self.others.clone())
                .connect()
                .await?;
            Fallible::Ok(Table::remote(partitions)?)
        };
        self.remote.get_or_try_init(connect).await
    }

    fn admin(&self) -> PartitionsAdmin {
        PartitionsAdmin::remote(CLUSTER, self.others.clone(), ClientCredentials::default())
    }

    async fn report(&self) -> Fallible<String> {
        let report = self.admin().report().await?;
        let up = report
            .hosts
            .iter()
            .filter(|host| host.state == HostState::Up)
            .count();
        let credentials = ClientCredentials::default();
        let health = AdminClient::with_credentials(CLUSTER, self.others.clone(), credentials)
            .health()
            .await?;
        let with_zone = health
            .members
            .iter()
            .filter(|member| member.zone.is_some())
            .count();
        let may_stop = (1..=3).filter(|id| health.can_stop(NodeId(*id))).count();
        Ok(format!("{up} {may_stop} {with_zone}"))
    }

    async fn execute(&self, request: &str) -> Fallible<String> {
        let words: Vec<String> = request.split_whitespace().map(str::to_owned).collect();
        match words[0].as_str() {
            "append" => {
                let number: u64 = words[1].parse()?;
                let table = if number % 2 == 1 {
                    self.remote().await?
                } else {
                    &self.local
                };
                Ok(append(table, number, words[2..].to_vec()).await.to_owned())
            }
            "read" => read(self.remote().await?, &words[1..]).await,
            "split" => {
                self.admin().split(words[1].as_str()).await?;
                Ok("done".to_owned())
            }
            "report" => self.report().await,
            other => Err(format!("unknown request {other}").into()),
        }
    }
}

async fn serve(mut stream: TcpStream, service: Arc<Service>) -> Fallible {
    let mut request = String::new();
    BufReader::new(&mut stream).read_line(&mut request).await?;
    let response = service
        .execute(&request)
        .await
        .unwrap_or_else(|error| format!("error: {error}"));
    Ok(stream.write_all(format!("{response}\n").as_bytes()).await?)
}

async fn run<E: Engine>(arguments: &[String]) -> Fallible {
    let id: u64 = arguments[0].parse()?;
    let addresses: Vec<String> = arguments[3..]
        .iter()
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    let peers: Vec<(u64, &str)> = (1..)
        .zip(addresses[..3].iter().map(String::as_str))
        .collect();
    // Each version must read the snapshots of the other version.
    let config = NodeConfig::default()
        .snapshot_every_entries(16)
        .keep_bytes(1024);
    let host = Host::builder(CLUSTER, id)
        .storage(SharedFileLog::open(&arguments[1])?)
        .transport(Tcp::bind(id, &peers).await?)
        .group_config(config.zone(format!("zone-{id}")))
        .engine::<E>()
        .start()?;
    let partitions = Partitions::<Tablet>::open(&host)
        .hosts([1, 2, 3])
        .by_range(["m"])
        .start()?;
    let local = Table::new(partitions)?;

    let mut others = addresses[3..].to_vec();
    let own = others.remove(id as usize - 1);
    let _clients = local
        .listen(
            own,
            ClientAccess::default().anonymous(Permission::Administer),
        )
        .await?;
    let service = Arc::new(Service {
        local,
        remote: OnceCell::new(),
        others,
    });
    let listener = TcpListener::bind(format!("127.0.0.1:{}", arguments[2])).await?;
    loop {
        tokio::spawn(serve(listener.accept().await?.0, service.clone()));
    }
}

#[tokio::main]
pub async fn main() -> Fallible {
    let arguments: Vec<String> = std::env::args().collect();
    match arguments[1].as_str() {
        "raft" => run::<Raft>(&arguments[2..]).await,
        "multi-paxos" => run::<MultiPaxos>(&arguments[2..]).await,
        _ => run::<Paxos>(&arguments[2..]).await,
    }
}
