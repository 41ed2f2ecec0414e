//! [`Shop`]: `examples/carts` on partitions, with its timers and its outbox. Its clients send
//! commands with idempotency keys to the gateways.
//!
//! Each user adds the items 1, 2, 3 and so on, and repeats each command until it has a response. So
//! each response must be the number of its item, and the orders must list all items in order.

use std::fs;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use carts::{Carts, ordered_items};
use quorate::disk::OnDisk;
use quorate_lock::lock;
use quorate_redb::Redb;
use quorate_testkit::Random;
use serde_json::{Value, json};

use super::partitions::{Hosts, Service};
use super::{Operator, System, random_member};
use crate::cluster::{NemesisCluster, SECRET, address};
use crate::http;
use crate::options::Options;
use crate::workloads::store::{REQUEST_TIMEOUT, Store};
use crate::workloads::{Client, Successes, Workload, key_name, random_prefix};

const USERS: usize = 4;
const GATEWAY_PORT: u16 = 8000;

const SERVICE: Service = Service {
    name: "partitioned-carts",
    // With these sizes the databases flush often, and a split has several pages.
    program: "partitioned-carts serve --gateway-listen 0.0.0.0:8000 --plaintext-passwords \
              --node.snapshot-every-bytes 2Ki --node.keep-bytes 2Ki --partitions.piece-bytes-max 64",
    cuts: &["50"],
    split_key: random_prefix,
};

pub(super) struct Shop<'a> {
    hosts: Hosts<'a, OnDisk<Redb<Carts>>>,
    /// For each user, the time from the first attempt to the response of each command.
    commands: [Mutex<Vec<Range<Instant>>>; USERS],
    successes: Successes,
}

fn user_name(user: usize) -> String {
    key_name("user", user as u64)
}

impl<'a> Shop<'a> {
    pub(super) fn start(cluster: &'a NemesisCluster, options: &Options) -> Result<Self> {
        Ok(Self {
            hosts: Hosts::start(cluster, options, SERVICE)?,
            commands: Default::default(),
            successes: Successes::default(),
        })
    }

    /// Repeats a request at random hosts until it succeeds.
    fn post(&self, path: &str, headers: &str, body: &Value, random: &mut Random) -> Result<Value> {
        let cluster = self.hosts.cluster;
        let request = format!("POST {path}");
        let headers = format!("authorization: Bearer {SECRET}\r\n{headers}");
        let body = body.to_string();
        cluster.retry(&body, || {
            let gateway = address(random_member(cluster, random)?, GATEWAY_PORT);
            let response =
                http::send_with_headers(gateway, &request, &headers, &body, REQUEST_TIMEOUT)?;
            Ok(serde_json::from_reader(response)?)
        })
    }

    /// Adds the item `number`, and returns whether an earlier attempt had added it.
    fn add(&self, user: usize, number: usize, random: &mut Random) -> Result<bool> {
        let key = format!("idempotency-key: {user}-{number}\r\n");
        let command = json!({ "user": user_name(user), "item": number.to_string() });
        let result = self.post("/v1/commands", &key, &command, random)?;
        ensure!(result["response"] == number, "{command} got {result}");
        Ok(result["replayed"] == true)
    }

    /// Returns the number of items that `user` has ever added.
    fn added(&self, user: usize, random: &mut Random) -> Result<usize> {
        let result = self.post("/v1/queries", "", &user_name(user).into(), random)?;
        let added = result["answer"]["Ok"]["added"].as_u64();
        Ok(added.with_context(|| format!("a query got {result}"))? as usize)
    }
}

impl System for Shop<'_> {
    fn connect(&self, _member: u64) -> Result<Box<dyn Store + '_>> {
        bail!("the carts are no store")
    }

    fn is_store(&self) -> bool {
        false
    }

    fn own_workloads(&self) -> Vec<&dyn Workload> {
        vec![self]
    }

    fn operator(&self) -> &dyn Operator {
        &self.hosts
    }
}

impl Workload for Shop<'_> {
    fn name(&self) -> &'static str {
        "carts"
    }

    fn clients(&self) -> u64 {
        USERS as u64
    }

    fn run_client(&self, mut client: Client<'_>) -> Result<()> {
        let user = client.number as usize;
        let mut number = 0;
        while client.pace() {
            number += 1;
            let start = Instant::now();
            self.add(user, number, &mut client.random)?;
            lock(&self.commands[user]).push(start..Instant::now());
            self.successes.count(true);
            let added = self.added(user, &mut client.random)?;
            ensure!(
                added == number,
                "user {user} reads {added} after item {number}"
            );
            self.successes.count(false);
        }
        Ok(())
    }

    fn successes(&self) -> &Successes {
        &self.successes
    }

    fn read_final_state(&self, cluster: &NemesisCluster) -> Result<()> {
        let random = &mut Random::new(0);
        for (user, commands) in self.commands.iter().enumerate() {
            let count = lock(commands).len();
            let added = self.added(user, random)?;
            ensure!(added == count, "user {user} has {added} of {count} items");
            let expected: Vec<_> = (1..=count).map(|number| number.to_string()).collect();
            let items = cluster.retry("the last order", || {
                let file = fs::read_to_string(cluster.directory.join("orders"))?;
                let items = ordered_items(&file, &user_name(user))?;
                let has_last = expected.last().is_none_or(|last| items.contains(last));
                ensure!(
                    has_last,
                    "user {user} has ordered {items:?} of {count} items"
                );
                Ok(items)
            })?;
            ensure!(items == expected, "user {user} has ordered {items:?}");
        }
        Ok(())
    }

    fn read_backup(&self, _: &NemesisCluster, time: &Range<Instant>) -> Result<()> {
        let random = &mut Random::new(0);
        for (user, commands) in self.commands.iter().enumerate() {
            let commands = lock(commands).clone();
            let least = commands.partition_point(|it| it.end < time.start);
            let most = commands.partition_point(|it| it.start < time.end);
            let added = self.added(user, random)?;
            ensure!(
                (least..=most).contains(&added),
                "the backup has {added} items of user {user}, not {least} to {most}"
            );
            ensure!(
                added == 0 || self.add(user, added, random)?,
                "the backup lacks the last idempotency key of user {user}"
            );
            self.add(user, added + 1, random)?;
        }
        Ok(())
    }
}
