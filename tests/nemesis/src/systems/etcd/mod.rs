//! [`Etcd`]: `quorate-etcd`, through its JSON gateway.

mod holders;
mod leases;
mod watches;

use std::io::BufReader;
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_testkit::Random;
use serde_json::{Value, json};

use self::leases::Leases;
use self::watches::Watches;
use super::{Change, LEADER_TIMEOUT, Operator, System, oldest_and_successor, random_member};
use crate::cluster::{CommandLine, NemesisCluster, PEER_PORT, address, data};
use crate::http;
use crate::options::Engine;
use crate::workloads::Workload;
use crate::workloads::store::{Action, Failure, REQUEST_TIMEOUT, Step, Store, is_read_only};

const ETCD_PORT: u16 = 2379;
/// Maximum time for the response to a change. It exceeds the server's own timeouts.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Etcd<'a> {
    cluster: &'a NemesisCluster,
    engine: Engine,
    watches: Watches,
    leases: Leases,
}

/// The gateway of a member.
struct Gateway(u64);

fn peer_url(id: u64) -> String {
    format!("http://{}", address(id, PEER_PORT))
}

fn command_line(engine: Engine, id: u64, state: &'static str) -> CommandLine {
    Box::new(move |members| {
        let data = data(id);
        let client = address(id, ETCD_PORT);
        let peer = peer_url(id);
        let peers: Vec<_> = members
            .iter()
            .map(|id| format!("n{id}={}", peer_url(*id)))
            .collect();
        format!(
            "quorate-etcd --engine {engine} --name n{id} --data-dir {data} --listen-client-urls http://{client} \
             --listen-peer-urls {peer} --insecure --initial-cluster-state {state} --initial-cluster {}",
            peers.join(",")
        )
    })
}

/// Returns an integer of a response. The gateway writes 64-bit integers as text, and omits the
/// value 0.
fn number(value: &Value) -> Option<u64> {
    value.as_str()?.parse().ok()
}

impl Gateway {
    /// Sends a request on a new connection, and returns the stream of its responses.
    fn send(&self, path: &str, request: &Value, timeout: Duration) -> Result<BufReader<TcpStream>> {
        http::send(
            address(self.0, ETCD_PORT),
            &format!("POST /v3/{path}"),
            &request.to_string(),
            timeout,
        )
    }

    fn call(&self, path: &str, request: &Value, timeout: Duration) -> Result<Value> {
        Ok(serde_json::from_reader(self.send(path, request, timeout)?)?)
    }

    /// Returns the linearizable list of members.
    fn members(&self) -> Result<Vec<Value>> {
        let list = self.call(
            "cluster/member/list",
            &json!({ "linearizable": true }),
            REQUEST_TIMEOUT,
        )?;
        list["members"]
            .as_array()
            .cloned()
            .context("the response has no members")
    }

    /// Returns the entry of the member `id` in the list of members.
    fn member(&self, id: u64) -> Result<Option<Value>> {
        Ok(self
            .members()?
            .into_iter()
            .find(|member| member["peerURLs"][0] == peer_url(id)))
    }

    /// Reads the keys at one revision. Returns the text and the revision of each key.
    fn read(&self, keys: &[String]) -> Result<Vec<(String, Value)>> {
        let responses = if let [key] = keys {
            vec![self.call("kv/range", &json!({ "key": key }), REQUEST_TIMEOUT)?]
        } else {
            let ranges: Value = keys
                .iter()
                .map(|key| json!({ "request_range": { "key": key } }))
                .collect();
            let response = self.call("kv/txn", &json!({ "success": ranges }), REQUEST_TIMEOUT)?;
            (0..keys.len())
                .map(|index| response["responses"][index]["response_range"].clone())
                .collect()
        };
        let entry = |response: &Value| {
            let entry = &response["kvs"][0];
            let text = String::from_utf8(
                BASE64_STANDARD.decode(entry["value"].as_str().unwrap_or_default())?,
            )?;
            Ok((text, entry["mod_revision"].as_str().unwrap_or("0").into()))
        };
        responses.iter().map(entry).collect()
    }
}

impl Store for Gateway {
    /// etcd cannot append. So a transaction reads its keys, and then writes on the condition that
    /// no key has changed.
    fn execute(&mut self, steps: &[Step]) -> Result<Vec<String>, Failure> {
        let keys: Vec<_> = steps
            .iter()
            .map(|step| BASE64_STANDARD.encode(&step.key))
            .collect();
        if let [
            Step {
                action: Action::Write(value),
                ..
            },
        ] = steps
        {
            let put = json!({ "key": keys[0], "value": BASE64_STANDARD.encode(value.to_string()) });
            self.call("kv/put", &put, REQUEST_TIMEOUT)
                .map_err(Failure::unknown)?;
            return Ok(vec![String::new()]);
        }
        let entries = self.read(&keys).map_err(Failure::refused)?;
        if !is_read_only(steps) {
            let mut conditions = Vec::new();
            let mut puts = Vec::new();
            for ((step, key), (text, revision)) in steps.iter().zip(&keys).zip(&entries) {
                conditions.push(json!({ "key": key, "target": "MOD", "mod_revision": revision }));
                let value = step
                    .action
                    .apply(text)
                    .map(|text| BASE64_STANDARD.encode(text));
                puts.extend(
                    value.map(|value| json!({ "request_put": { "key": key, "value": value } })),
                );
            }
            let transaction = json!({ "compare": conditions, "success": puts });
            if self
                .call("kv/txn", &transaction, REQUEST_TIMEOUT)
                .map_err(Failure::unknown)?["succeeded"]
                != true
            {
                return Err(Failure::refused("a key has changed"));
            }
        }
        Ok(entries.into_iter().map(|(text, _)| text).collect())
    }
}

impl<'a> Etcd<'a> {
    pub(super) fn start(cluster: &'a NemesisCluster, engine: Engine) -> Result<Self> {
        cluster.install(1..=3, |id| command_line(engine, id, "new"))?;
        Ok(Self {
            cluster,
            engine,
            watches: Watches::default(),
            leases: Leases::default(),
        })
    }

    /// Repeats `attempt` until it succeeds, each time at another member than `subject`.
    fn retry(
        &self,
        goal: &str,
        subject: u64,
        attempt: impl Fn(&Gateway) -> Result<()>,
    ) -> Result<()> {
        let mut via = self.cluster.others(subject);
        self.cluster.retry(goal, || {
            via.rotate_left(1);
            attempt(&Gateway(via[0]))
                .inspect_err(|error| drop(self.cluster.log(format_args!("{goal}: {error:#}"))))
        })
    }

    fn add(&self, id: u64) -> Result<()> {
        self.retry(&format!("the addition of member {id}"), id, |gateway| {
            if gateway.member(id)?.is_none() {
                gateway.call(
                    "cluster/member/add",
                    &json!({ "peerURLs": [peer_url(id)] }),
                    ADMIN_TIMEOUT,
                )?;
            }
            Ok(())
        })?;
        self.cluster
            .install([id], |id| command_line(self.engine, id, "existing"))?;
        self.retry(&format!("the promotion of member {id}"), id, |gateway| {
            ensure!(
                gateway
                    .member(id)?
                    .is_some_and(|member| member["isLearner"] != true),
                "it has no vote"
            );
            // The list shows the vote while the old voters still need their own quorum. An entry
            // that commits afterwards follows the end of the change. This entry changes no key.
            let absent = json!({ "key": "AA==" });
            gateway.call("kv/deleterange", &absent, ADMIN_TIMEOUT)?;
            Ok(())
        })
    }

    fn remove(&self, id: u64) -> Result<()> {
        self.retry(&format!("the removal of member {id}"), id, |gateway| {
            if let Some(member) = gateway.member(id)? {
                gateway.call(
                    "cluster/member/remove",
                    &json!({ "ID": member["ID"] }),
                    ADMIN_TIMEOUT,
                )?;
            }
            Ok(())
        })
    }

    fn transfer_leadership(&self) -> Result<()> {
        let leader = Gateway(self.leader().context("no member is the leader")?);
        let target = leader
            .member(self.cluster.others(leader.0)[0])?
            .context("the target is no member")?;
        let request = json!({ "targetID": target["ID"] });
        leader
            .call("maintenance/transfer-leadership", &request, ADMIN_TIMEOUT)
            .map(drop)
    }
}

impl System for Etcd<'_> {
    fn connect(&self, member: u64) -> Result<Box<dyn Store + '_>> {
        Ok(Box::new(Gateway(member)))
    }

    fn own_workloads(&self) -> Vec<&dyn Workload> {
        vec![&self.watches, &self.leases]
    }

    fn operator(&self) -> &dyn Operator {
        self
    }
}

impl Operator for Etcd<'_> {
    fn can_compare(&self) -> bool {
        false
    }

    fn leader(&self) -> Option<u64> {
        self.cluster.members().into_iter().find(|id| {
            let status = Gateway(*id).call("maintenance/status", &json!({}), LEADER_TIMEOUT);
            status.is_ok_and(|status| status["leader"] == status["header"]["member_id"])
        })
    }

    fn changes(&self) -> &'static [Change] {
        match self.engine {
            Engine::Paxos => &[Change::ReplaceMember, Change::LoseDisk, Change::HoldLeases],
            _ => &[
                Change::TransferLeadership,
                Change::ReplaceMember,
                Change::LoseDisk,
                Change::HoldLeases,
            ],
        }
    }

    fn change(&self, change: Change, random: &mut Random) -> Result<bool> {
        let cluster = self.cluster;
        match change {
            Change::TransferLeadership => {
                cluster.retry("a transfer", || self.transfer_leadership())?;
            }
            Change::ReplaceMember => {
                let (oldest, successor) = oldest_and_successor(cluster)?;
                self.add(successor)?;
                cluster.allow_exit(oldest);
                self.remove(oldest)?;
                cluster.retire(oldest)?;
            }
            Change::LoseDisk => cluster.degraded(|| {
                let member = random_member(cluster, random)?;
                cluster.announce(format_args!("member {member} loses its disk"));
                cluster.retire(member)?;
                self.remove(member)?;
                self.add(member)
            })?,
            Change::HoldLeases => cluster.without_faults(|| self.hold_leases(random))?,
            _ => bail!("quorate-etcd does not support this change"),
        }
        Ok(true)
    }

    fn wait_until_healthy(&self) -> Result<()> {
        let expected = self.cluster.members();
        self.cluster.retry("all members to be voters", || {
            for id in &expected {
                let listed = Gateway(*id).members()?;
                let all_vote = listed.iter().all(|member| member["isLearner"] != true);
                ensure!(
                    all_vote && listed.len() == expected.len(),
                    "member {id} lists {listed:?}"
                );
            }
            Ok(())
        })
    }
}
