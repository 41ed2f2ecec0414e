//! [`Kv`]: `quorate-kv`, through the Redis protocol and through its exactly-once client.

use anyhow::Result;
use redis::{Cmd, Connection, Value, cmd};

use super::group::Group;
use super::{Operator, STALE_MEMBER, System};
use crate::cluster::{
    CLIENT_PORT, NemesisCluster, PEER_PORT, SECRET, SECRET_FILE, address, address_list, data,
};
use crate::options::Engine;
use crate::workloads::Workload;
use crate::workloads::counters::Counters;
use crate::workloads::store::{Action, Failure, REQUEST_TIMEOUT, Step, Store, is_read_only};

const REDIS_PORT: u16 = 6379;

pub(super) struct Kv<'a> {
    group: Group<'a>,
    has_stale_reads: bool,
    counters: Counters,
}

fn command_line(engine: Engine, id: u64, joins: bool, members: &[u64]) -> String {
    let subcommand = if joins { "join" } else { "node" };
    let [redis, client, peer] = [REDIS_PORT, CLIENT_PORT, PEER_PORT].map(|port| address(id, port));
    let data = data(id);
    let peers = address_list(members, PEER_PORT);
    format!(
        "quorate-kv {subcommand} --engine {engine} --id {id} --data {data} --listen {redis} --client-listen {client} \
         --peer-listen {peer} --peer {peers} --secret-file {SECRET_FILE} --client-admin-secret-file {SECRET_FILE} \
         --requirepass-file {SECRET_FILE} --plaintext-passwords --election-timeout-ms 1000"
    )
}

impl<'a> Kv<'a> {
    pub(super) fn start(
        cluster: &'a NemesisCluster,
        engine: Engine,
        has_stale_reads: bool,
    ) -> Result<Self> {
        let group = Group::start(cluster, engine, command_line)?;
        Ok(Self {
            group,
            has_stale_reads,
            counters: Counters::default(),
        })
    }
}

impl System for Kv<'_> {
    fn connect(&self, member: u64) -> Result<Box<dyn Store + '_>> {
        if !self.has_stale_reads {
            return Ok(Box::new(connect(member)?));
        }
        let mut reader = connect(STALE_MEMBER)?;
        cmd("READONLY").exec(&mut reader)?;
        Ok(Box::new(StaleReads {
            reader,
            writer: connect(STALE_MEMBER - 1)?,
        }))
    }

    fn own_workloads(&self) -> Vec<&dyn Workload> {
        vec![&self.counters]
    }

    fn operator(&self) -> &dyn Operator {
        &self.group
    }
}

fn connect(member: u64) -> Result<Connection> {
    let client = redis::Client::open(format!(
        "redis://:{SECRET}@{}/",
        address(member, REDIS_PORT)
    ))?;
    let connection = client.get_connection_with_timeout(REQUEST_TIMEOUT)?;
    connection.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    Ok(connection)
}

/// A client that reads key by key with `READONLY`, at a member that the run isolates. `READONLY`
/// allows a state that is 1 s old.
struct StaleReads {
    reader: Connection,
    writer: Connection,
}

impl Store for StaleReads {
    fn execute(&mut self, steps: &[Step]) -> Result<Vec<String>, Failure> {
        if !is_read_only(steps) {
            return self.writer.execute(steps);
        }
        let texts: Result<Vec<_>, _> = steps
            .chunks(1)
            .map(|step| self.reader.execute(step))
            .collect();
        Ok(texts?.concat())
    }
}

fn command(Step { key, action }: &Step) -> Cmd {
    let mut command = cmd(match action {
        Action::Read => "GET",
        Action::Write(_) => "SET",
        Action::Append(_) => "APPEND",
    });
    command.arg(key).arg(action.apply(""));
    command
}

impl Store for Connection {
    fn execute(&mut self, steps: &[Step]) -> Result<Vec<String>, Failure> {
        let replies = if let [step] = steps {
            command(step).query::<Value>(self).map(|reply| vec![reply])
        } else {
            let queue = |connection: &mut Self| {
                cmd("MULTI").exec(connection)?;
                steps
                    .iter()
                    .try_for_each(|step| command(step).exec(connection))
            };
            queue(self).map_err(Failure::refused)?;
            cmd("EXEC").query::<Vec<Value>>(self)
        };
        let text = |reply| match reply {
            Value::BulkString(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Value::Nil => String::new(),
            other => format!("{other:?}"),
        };
        match replies {
            Ok(replies) => Ok(replies.into_iter().map(text).collect()),
            Err(error) => Err(Failure::new(error.code() != Some("CLUSTERDOWN"), error)),
        }
    }
}
