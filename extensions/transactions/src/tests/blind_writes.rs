//! Transactions that write keys without reading them, so that only locks and clocks order them.
//! Each transaction writes its number to one key of every partition, so all three keys must be
//! equal at every timestamp.

use std::sync::{Arc, Mutex};

use quorate_testkit::Random;

use super::clients::key;
use super::scripted::PARTITION_KEYS;
use super::world::{Backend, HOSTS, Scenario, World};
use crate::{HybridTime, Table};

/// Writes `number` to all three keys. Returns a timestamp at or after the commit, or `None` on
/// error.
async fn overwrite(table: Table, number: u64) -> Option<HybridTime> {
    let mut keys = PARTITION_KEYS.map(key);
    keys.rotate_left(number as usize % PARTITION_KEYS.len());
    table
        .transact(async |t| keys.iter().try_for_each(|key| t.put(key, number)))
        .await
        .ok()?;
    Some(table.now())
}

/// Runs one seed with command faults. Returns the number of views checked.
fn overwrite_under_faults(seed: u64) -> usize {
    let scenario = Scenario::new(Backend::Model, seed);
    let mut world = World::new(scenario);
    let mut random = Random::new(seed);
    (
        world.command_faults().one_in,
        world.command_faults().crashes_one_in,
    ) = (16, 12);
    let views = Arc::new(Mutex::new(Vec::new()));
    for number in 0..150 {
        let views = views.clone();
        world
            .sim
            .spawn(random.between(1, HOSTS), async move |app, _| {
                let committed = overwrite(app.table.clone(), number).await?;
                let past = app.table.read_at(committed, PARTITION_KEYS.map(key)).await;
                let present = app.table.read(PARTITION_KEYS.map(key)).await;
                views
                    .lock()
                    .unwrap()
                    .extend(past.into_iter().chain(present));
                Some(())
            });
        world
            .sim
            .run_for(scenario.time_unit() * random.below(1000) as u32 / 1000);
    }
    let views = views.lock().unwrap();
    for view in views.iter() {
        let [first, others @ ..] = PARTITION_KEYS.map(|it| view.get::<u64>(key(it)).unwrap());
        assert!(
            first.is_some() && others == [first; 2],
            "seed {seed}: {first:?}, {others:?}"
        );
    }
    views.len()
}

#[test]
pub(super) fn blind_writes_have_one_order_in_all_partitions() {
    let views: usize = (0..8).map(overwrite_under_faults).sum();
    assert!(views > 400, "{views} views are too few");
}
