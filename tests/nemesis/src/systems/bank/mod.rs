//! [`Bank`]: `examples/bank`, a table in range partitions. Its clients are remote tables, and
//! `quorate partitions` operates it.

mod ledger;
mod transfers;

use anyhow::{Result, ensure};
use quorate_transactions::{Error, Table, Tablet, Transaction};
use tokio::runtime::Runtime;

use self::ledger::{ACCOUNTS, OPENING_BALANCE};
use self::transfers::{Transfers, account};
use super::partitions::{Hosts, Service};
use super::{CHANGE_TIMEOUT, Operator, System};
use crate::cluster::{NemesisCluster, SECRET_FILE, endpoints};
use crate::options::Options;
use crate::workloads::lists::Consistency;
use crate::workloads::store::{Failure, Step, Store, is_read_only};
use crate::workloads::{Workload, random_prefix};

const SERVICE: Service = Service {
    name: "bank",
    program: "bank serve",
    // The initial ranges divide the keys of each workload.
    cuts: &["50", "account/00000008"],
    split_key: |random| {
        if random.one_in(2) {
            account(random.below(ACCOUNTS))
        } else {
            random_prefix(random)
        }
    },
};

pub(super) struct Bank<'a>(Transfers<'a>);

impl Hosts<'_, Tablet> {
    /// Returns a new client of the table.
    fn table(&self) -> Result<Table> {
        let partitions = self.connect()?;
        let _entered = self.runtime.enter();
        Ok(Table::remote(partitions)?)
    }

    /// Runs a client command of `bank`, and returns its output.
    fn bank(&self, arguments: &str) -> Result<String> {
        let endpoints = endpoints(&self.cluster.members());
        let line = format!("bank --endpoint {endpoints} --secret-file {SECRET_FILE} {arguments}");
        let output = self.cluster.output_of(&line, CHANGE_TIMEOUT)?;
        ensure!(
            output.status.success(),
            "`bank {arguments}`: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }
}

impl<'a> Bank<'a> {
    pub(super) fn start(cluster: &'a NemesisCluster, options: &Options) -> Result<Self> {
        let hosts = Hosts::<Tablet>::start(cluster, options, SERVICE)?;
        let open = format!("open {ACCOUNTS} --balance {OPENING_BALANCE}");
        cluster.retry("the accounts", || hosts.bank(&open))?;
        Ok(Self(Transfers::new(hosts)))
    }
}

impl System for Bank<'_> {
    fn connect(&self, _member: u64) -> Result<Box<dyn Store + '_>> {
        let hosts = &self.0.hosts;
        Ok(Box::new(RemoteTable {
            table: hosts.table()?,
            runtime: &hosts.runtime,
        }))
    }

    fn consistency(&self) -> Consistency {
        Consistency::Serializable
    }

    fn own_workloads(&self) -> Vec<&dyn Workload> {
        vec![&self.0]
    }

    fn operator(&self) -> &dyn Operator {
        &self.0.hosts
    }
}

struct RemoteTable<'a> {
    table: Table,
    runtime: &'a Runtime,
}

impl Store for RemoteTable<'_> {
    fn execute(&mut self, steps: &[Step]) -> Result<Vec<String>, Failure> {
        let read = async || {
            let view = self.table.read(steps.iter().map(|step| &step.key)).await?;
            steps
                .iter()
                .map(|step| Ok(view.get(&step.key)?.unwrap_or_default()))
                .collect()
        };
        let write = async |transaction: &mut Transaction| {
            let mut texts = Vec::new();
            for Step { key, action } in steps {
                let text = if action.is_blind() {
                    None
                } else {
                    transaction.get::<String>(key).await?
                };
                let text = text.unwrap_or_default();
                action
                    .apply(&text)
                    .map(|new| transaction.put(key, new))
                    .transpose()?;
                texts.push(text);
            }
            Ok(texts)
        };
        let result: Result<_, Error> = if is_read_only(steps) {
            self.runtime.block_on(read())
        } else {
            self.runtime.block_on(self.table.transact(write))
        };
        result.map_err(|error| Failure::new(error.may_have_happened(), error))
    }
}
