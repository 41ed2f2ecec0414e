//! Models with known results, which check the doubles and the runner.

use std::sync::atomic::Ordering::{self, Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

models! {
    control_seq_cst_store_then_load_sees_other_store: [3, 3],
    control_relaxed_store_then_load_misses_other_store: [3, 3] fails with "neither load",
    control_store_during_swap_is_not_lost: [3, 3],
    control_load_can_see_later_thread: [3, 3] fails with "the load has seen the store",
    control_lost_notification_with_timeout_deadlocks: [3, 3] fails with "deadlock",
    control_caught_panic_fails_model: [0, 0] fails with "caught",
}

fn store_then_load(order: Ordering) {
    let flags = Arc::new([AtomicBool::new(false), AtomicBool::new(false)]);
    let run = |own: usize| {
        let flags = flags.clone();
        move || {
            flags[own].store(true, order);
            flags[1 - own].load(order)
        }
    };
    let other = thread::spawn(run(0));
    assert!(
        run(1)() | other.join().unwrap(),
        "neither load has seen a store"
    );
}

fn control_seq_cst_store_then_load_sees_other_store() {
    store_then_load(SeqCst);
}

fn control_relaxed_store_then_load_misses_other_store() {
    store_then_load(Relaxed);
}

fn control_store_during_swap_is_not_lost() {
    let value = Arc::new(AtomicUsize::new(0));
    let shared = value.clone();
    let other = thread::spawn(move || shared.store(1, Relaxed));
    let previous = value.swap(2, Relaxed);
    other.join().unwrap();
    assert_eq!(value.load(Relaxed), previous + 1);
}

fn control_load_can_see_later_thread() {
    let flag = Arc::new(AtomicBool::new(false));
    let shared = flag.clone();
    thread::spawn(move || shared.store(!shared.load(Relaxed), Relaxed));
    assert!(!flag.load(Relaxed), "the load has seen the store");
}

fn control_lost_notification_with_timeout_deadlocks() {
    let mutex = Mutex::new(());
    let condvar = Arc::new(Condvar::new());
    let shared = condvar.clone();
    thread::spawn(move || shared.notify_one());
    drop(condvar.wait_timeout(mutex.lock().unwrap(), Duration::from_millis(1)));
}

fn control_caught_panic_fails_model() {
    _ = quorate_replica::internal::caught(|| panic!("caught"));
}
