//! [`Sqlite`]: `examples/sqlite`, whose state is on disk, through the exactly-once client of the library.

use anyhow::Result;
use quorate::Client;
use quorate::client::{Remote, Secret};
use quorate::config::ClientConfig;
use quorate::disk::OnDisk;
use replicated_sqlite::{Command, Rows, Statement, Value, cluster_name};
use testkit::Random;
use tokio::runtime::Runtime;

use super::group::Group;
use super::{Change, System, runtime};
use crate::cluster::{CLIENT_PORT, Cluster, PEER_PORT, SECRET_FILE, address, address_list, data};
use crate::options::Engine;
use crate::workloads::store::{Action, Failure, Step, Store, is_read_only};

pub(super) struct Sqlite<'a> {
    group: Group<'a>,
    runtime: Runtime,
}

struct Session<'a> {
    client: Client<OnDisk<replicated_sqlite::Sqlite>>,
    runtime: &'a Runtime,
}

fn command_line(engine: Engine, id: u64, joins: bool, members: &[u64]) -> String {
    let (data, listen, peers) = (data(id), address(id, CLIENT_PORT), address_list(members, PEER_PORT));
    let join = if joins { "--join" } else { "" };
    format!(
        "replicated-sqlite --secret {SECRET_FILE} serve {id} --engine {engine} --data {data} --listen {listen} \
         --peers {peers} {join}"
    )
}

impl<'a> Sqlite<'a> {
    pub(super) fn start(cluster: &'a Cluster, engine: Engine) -> Result<Self> {
        let system = Self { group: Group::start(cluster, engine, command_line)?, runtime: runtime()? };
        let schema = Statement::new("CREATE TABLE IF NOT EXISTS texts (key TEXT PRIMARY KEY, text TEXT)");
        let (client, schema) = (system.session(1)?.client, Command::Transaction(vec![schema]));
        cluster.retry("the table", || Ok(system.runtime.block_on(client.execute(&schema))??))?;
        Ok(system)
    }

    /// Returns a client of all members, which tries the member `first` first.
    fn session(&self, first: u64) -> Result<Session<'_>> {
        let cluster = self.group.cluster;
        let ids = [first].into_iter().chain(cluster.others(first));
        let members: Vec<_> = ids.map(|id| (id, address(id, CLIENT_PORT).to_string())).collect();
        let secret = Secret::from_file(cluster.directory.join(SECRET_FILE))?;
        let _entered = self.runtime.enter();
        let members = Remote::members_with_secret(cluster_name(), members, secret);
        Ok(Session { client: Client::with_config(members, ClientConfig::default()), runtime: &self.runtime })
    }
}

impl System for Sqlite<'_> {
    fn connect(&self, member: u64) -> Result<Box<dyn Store + '_>> {
        Ok(Box::new(self.session(member)?))
    }

    fn leader(&self) -> Option<u64> {
        self.group.leader()
    }

    fn changes(&self) -> &'static [Change] {
        self.group.changes()
    }

    fn change(&self, change: Change, random: &mut Random) -> Result<bool> {
        self.group.change(change, random)
    }

    fn wait_until_healthy(&self) -> Result<()> {
        self.group.wait_until_healthy()
    }
}

fn statement(Step { key, action }: &Step) -> Statement {
    let sql = match action {
        Action::Read => "SELECT text FROM texts WHERE key = ?1",
        Action::Write(_) => "REPLACE INTO texts VALUES (?1, ?2)",
        Action::Append(_) => "INSERT INTO texts VALUES (?1, ?2) ON CONFLICT DO UPDATE SET text = text || ?2",
    };
    let statement = Statement::new(sql).bind(key.as_str());
    action.apply("").into_iter().fold(statement, |statement, text| statement.bind(text.as_str()))
}

impl Store for Session<'_> {
    fn execute(&mut self, steps: &[Step]) -> Result<Vec<String>, Failure> {
        let statements: Vec<_> = steps.iter().map(statement).collect();
        let response = if is_read_only(steps) {
            self.runtime.block_on(self.client.query(&statements))
        } else {
            self.runtime.block_on(self.client.execute(&Command::Transaction(statements)))
        };
        let outcome = response.map_err(|error| Failure::new(error.may_have_happened(), error))?;
        let text = |result: Rows| match result.rows.concat().pop() {
            Some(Value::Text(text)) => text,
            None => String::new(),
            Some(other) => format!("{other:?}"),
        };
        Ok(outcome.map_err(Failure::refused)?.into_iter().map(text).collect())
    }
}
