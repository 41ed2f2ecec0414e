//! [`Sqlite`]: `examples/sqlite`, whose state is on disk, through the exactly-once client of the
//! library.

mod feed;
mod files;
mod orders;
mod webhook;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use quorate::Client;
use quorate::client::{Remote, Secret};
use quorate::config::ClientConfig;
use quorate::disk::OnDisk;
use replicated_sqlite::{Command, Rows, Statement, Value, cluster_name};
use tokio::runtime::Runtime;

use self::orders::Orders;
use self::webhook::Webhook;
use super::group::Group;
use super::{Operator, System, runtime};
use crate::cluster::{
    CLIENT_PORT, NemesisCluster, PEER_PORT, SECRET_FILE, address, address_list, data,
};
use crate::options::Engine;
use crate::workloads::Workload;
use crate::workloads::store::{Action, Failure, Step, Store, is_read_only};

const FEED_PORT: u16 = 8000;
/// The table of the registers and the lists.
const TEXTS: &str = "CREATE TABLE IF NOT EXISTS texts (key TEXT PRIMARY KEY, text TEXT)";

pub(super) struct Sqlite<'a> {
    group: Group<'a>,
    connector: Arc<Connector<'a>>,
    orders: Orders<'a>,
}

/// Connects clients to the current members.
struct Connector<'a> {
    cluster: &'a NemesisCluster,
    runtime: Runtime,
}

struct Session<'a> {
    client: Client<OnDisk<replicated_sqlite::Sqlite>>,
    runtime: &'a Runtime,
}

fn command_line(engine: Engine, id: u64, joins: bool, members: &[u64]) -> String {
    let data = data(id);
    let listen = address(id, CLIENT_PORT);
    let peers = address_list(members, PEER_PORT);
    let feed = address(id, FEED_PORT);
    let webhook = Webhook::address();
    let join = if joins { "--join" } else { "" };
    format!(
        "replicated-sqlite serve --id {id} --engine {engine} --data {data} --client-listen {listen} \
         --secret-file {SECRET_FILE} --client-admin-secret-file {SECRET_FILE} \
         --peer {peers} --feed {feed} --insecure --webhook http://{webhook}/ {join}"
    )
}

impl<'a> Sqlite<'a> {
    pub(super) fn start(cluster: &'a NemesisCluster, engine: Engine) -> Result<Self> {
        let group = Group::start(cluster, engine, command_line)?;
        let connector = Arc::new(Connector {
            cluster,
            runtime: runtime()?,
        });
        let schema = Command::Transaction(
            [TEXTS]
                .into_iter()
                .chain(orders::SCHEMA)
                .map(Statement::new)
                .collect(),
        );
        let client = connector.session(1, None)?.client;
        cluster.retry("the tables", || {
            Ok(connector.runtime.block_on(client.execute(&schema))??)
        })?;
        Ok(Self {
            group,
            orders: Orders::start(connector.clone())?,
            connector,
        })
    }
}

impl Connector<'_> {
    /// Returns a client of all members, which tries the member `first` first. `timeout` replaces
    /// the default timeout of a request.
    fn session(&self, first: u64, timeout: Option<Duration>) -> Result<Session<'_>> {
        let ids = [first].into_iter().chain(self.cluster.others(first));
        let members: Vec<_> = ids
            .map(|id| (id, address(id, CLIENT_PORT).to_string()))
            .collect();
        let secret = Secret::from_file(self.cluster.directory.join(SECRET_FILE))?;
        let _entered = self.runtime.enter();
        let members = Remote::members_with_secret(cluster_name(), members, secret);
        let config = timeout
            .into_iter()
            .fold(ClientConfig::default(), ClientConfig::request_timeout);
        Ok(Session {
            client: Client::with_config(members, config),
            runtime: &self.runtime,
        })
    }
}

impl System for Sqlite<'_> {
    fn connect(&self, member: u64) -> Result<Box<dyn Store + '_>> {
        Ok(Box::new(self.connector.session(member, None)?))
    }

    fn own_workloads(&self) -> Vec<&dyn Workload> {
        vec![&self.orders]
    }

    fn operator(&self) -> &dyn Operator {
        &self.group
    }
}

fn statement(Step { key, action }: &Step) -> Statement {
    let sql = match action {
        Action::Read => "SELECT text FROM texts WHERE key = ?1",
        Action::Write(_) => "REPLACE INTO texts VALUES (?1, ?2)",
        Action::Append(_) => {
            "INSERT INTO texts VALUES (?1, ?2) ON CONFLICT DO UPDATE SET text = text || ?2"
        }
    };
    let statement = Statement::new(sql).bind(key.as_str());
    action
        .apply("")
        .into_iter()
        .fold(statement, |statement, text| statement.bind(text.as_str()))
}

impl Store for Session<'_> {
    fn execute(&mut self, steps: &[Step]) -> Result<Vec<String>, Failure> {
        let statements: Vec<_> = steps.iter().map(statement).collect();
        let response = if is_read_only(steps) {
            self.runtime.block_on(self.client.query(&statements))
        } else {
            self.runtime
                .block_on(self.client.execute(&Command::Transaction(statements)))
        };
        let outcome = response.map_err(|error| Failure::new(error.may_have_happened(), error))?;
        let text = |result: Rows| match result.rows.concat().pop() {
            Some(Value::Text(text)) => text,
            None => String::new(),
            Some(other) => format!("{other:?}"),
        };
        Ok(outcome
            .map_err(Failure::refused)?
            .into_iter()
            .map(text)
            .collect())
    }
}
