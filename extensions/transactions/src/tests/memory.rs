//! Tests of the memory limits of a host.

use std::sync::Arc;

use ::quorate_tests::ClusterSetup;
use quorate::Raft;
use quorate_consensus_api::{NodeId, Raw};
use quorate_memory::memory_limit_bytes;
use quorate_partitions::{KeyRange, Partitions};

use super::clients::{KEYS, key};
use super::scripted::{SECOND, world};
use super::world::{Backend, Scenario, World};
use crate::{Error, Table, TableConfig};

fn put(world: &mut World, key: [u8; 1], bytes: usize) -> Result<(), Error> {
    world.on(1, async move |app| {
        app.table
            .transact(async move |t| t.put(key, Raw(vec![0; bytes].into())))
            .await
    })
}

#[test]
pub(super) fn history_and_outcomes_stay_within_host_budget_after_splits() {
    const BUDGET: u64 = 256 << 10;
    let scenario = Scenario {
        retention_bytes_max: Some(BUDGET),
        retention_factor: 1000,
        ..Scenario::new(Backend::Model, 1)
    };
    let mut world = World::new(scenario);
    let mut highest = 0;
    for round in 0..300_u32 {
        let list_key = (round % u32::from(KEYS)) as u8;
        if round % 25 == 0 {
            world.model.split(&key(list_key));
        }
        put(&mut world, key(list_key), 4 << 10).unwrap();
        world.sim.run_for(scenario.time_unit() / 8);
        highest = highest.max(
            world
                .statuses()
                .iter()
                .map(|it| it.history_bytes + it.outcome_bytes)
                .sum(),
        );
    }
    assert!((BUDGET / 2..=BUDGET).contains(&highest), "{highest}");
}

#[test]
fn data_limit_follows_memory_limit_unless_it_is_set() {
    let limit = |config: TableConfig, memory_bytes: Option<u64>| {
        config.within_memory(memory_bytes).host_data_bytes_max
    };
    for (memory_mib, data_mib) in [(512, 64), (1024, 192), (16_384, 7872)] {
        assert_eq!(
            limit(TableConfig::default(), Some(memory_mib << 20)),
            Some(data_mib << 20)
        );
    }
    assert_eq!(limit(TableConfig::default(), None), None);
    let unlimited = TableConfig::default().host_data_bytes_max(Some(u64::MAX));
    assert_eq!(limit(unlimited, Some(1 << 30)), Some(u64::MAX));
}

#[tokio::test]
async fn table_with_default_options_has_data_limit() {
    let setup = ClusterSetup::<Raft>::new("table", [1]).for_hosts();
    let host = setup.start_host(1);
    let partitions = Partitions::open(&host).hosts([1]).by_hash(1).start();
    let table = Table::new(partitions.unwrap()).unwrap();
    let limit = table.coordinator().config().host_data_bytes_max;
    assert_eq!(limit.is_some(), memory_limit_bytes().is_some());
}

#[test]
fn full_host_rejects_growth_until_data_is_deleted_or_host_is_gone() {
    let mut world = world(Backend::Model);
    let model = world.model.clone();
    let config = world.scenario.config();
    let limited = config
        .clone()
        .seed(Some(1))
        .host_data_bytes_max(Some(10 << 10));
    // This table takes the place of a fifth host, and runs in the process of host 3.
    world.sim.spawn(3, async move |_, process| {
        let route = Box::new(model.route(&process).on_host(NodeId(5)));
        let _table = Table::start(route, Arc::new(process.clock()), limited);
        std::future::pending::<()>().await;
    });
    let fill = |world: &mut World| {
        put(world, key(0), 12 << 10).unwrap();
        world.sim.run_for(config.lease() * 2);
        assert_eq!(put(world, key(8), 2), Err(Error::Full { host: NodeId(5) }));
    };
    put(&mut world, key(8), 1).unwrap();
    fill(&mut world);
    assert_eq!(put(&mut world, key(8), 1), Ok(()));
    assert_eq!(put(&mut world, key(0), 1), Ok(()));
    world.sim.run_for(SECOND / 4);
    assert_eq!(put(&mut world, key(4), 1), Ok(()));

    fill(&mut world);
    world.sim.kill(3);
    world.sim.run_for(config.lease() + SECOND / 4);
    assert_eq!(put(&mut world, key(8), 2), Ok(()));
}

#[test]
fn reader_whose_hold_would_fill_host_loses_hold_and_writes_continue() {
    let mut world = world(Backend::Model);
    let model = world.model.clone();
    let config = world.scenario.config();
    let limited = config
        .clone()
        .seed(Some(1))
        .host_data_bytes_max(Some(10 << 10));
    world.sim.spawn(3, async move |_, process| {
        let route = Box::new(model.route(&process).on_host(NodeId(5)));
        let _table = Table::start(route, Arc::new(process.clock()), limited);
        std::future::pending::<()>().await;
    });
    put(&mut world, key(0), 6 << 10).unwrap();
    let hold = world.on(2, async |app| {
        app.table.hold(KeyRange::all()).await.unwrap()
    });
    put(&mut world, key(0), 6 << 10).unwrap();
    world.sim.run_for(config.lease() * 2);
    assert_eq!(put(&mut world, key(8), 2), Ok(()));
    let mut scan = hold.scan();
    let page = world.on(2, async move |_| scan.next_page().await.map(drop));
    assert!(matches!(page, Err(Error::Collected { .. })), "{page:?}");
}

#[test]
fn replicas_on_real_partitions_stay_within_host_budget() {
    const BUDGET: u64 = 64 << 10;
    let scenario = Scenario {
        retention_bytes_max: Some(BUDGET),
        retention_factor: 1000,
        ..Scenario::new(Backend::Raft, 1)
    };
    let mut world = World::new(scenario);
    (0..36).for_each(|round| put(&mut world, key(round % 3 * 4), 4 << 10).unwrap());
    world.sim.run_for(3 * scenario.time_unit());
    for host in world.sim.nodes() {
        let bytes = world.on(host.0, async |app| {
            let mut bytes = 0;
            for key in app.route.hosted().unwrap().1 {
                let status = app
                    .table
                    .tablet_status(&app.route.span_of(&key).unwrap())
                    .await
                    .unwrap();
                bytes += status.history_bytes + status.outcome_bytes;
            }
            bytes
        });
        assert!(
            (1..=BUDGET).contains(&bytes),
            "host {host} has {bytes} bytes"
        );
    }
}
