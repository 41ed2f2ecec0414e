//! Models of the watches of `quorate-coordination`, and of the `WatchScheduler` of `quorate-etcd`.

use std::future::poll_fn;
use std::thread;

use bytes::Bytes;

use crate::contents::Contents;
use crate::etcd::watch_scheduler::WatchScheduler;
use crate::key_range::KeyRange;
use crate::revision::Revision;
use crate::watch::Watches;
use crate::worker::block_on::block_on;

models! {
    watch_started_during_writes_delivers_each_revision_once: [3, 4],
    watch_during_restore_delivers_each_revision_once: [3, 4],
    watch_behind_scheduler_delivers_each_revision_once: [3, 4],
}

/// Writes a revision for each of `steps` on a new thread. Each step publishes its revision.
fn write(watches: &Watches, steps: &'static [fn(&Watches, &Contents)]) {
    let watches = watches.clone();
    let mut contents = Contents::default();
    thread::spawn(move || {
        for publish in steps {
            let event = contents.put(&"key".into(), |_| (Bytes::new(), None));
            contents.commit(vec![event]);
            publish(&watches, &contents);
        }
    });
}

/// Receives `count` revisions, and checks their order and the progress of the watch.
fn receive(watches: &Watches, count: usize, scheduler: Option<WatchScheduler>) {
    let mut watch = watches.watch(KeyRange::all(), Some(Revision::FIRST.next()));
    let waker = scheduler.map(|scheduler| scheduler.register());
    let mut last = Revision::FIRST;
    while last != (0..count).fold(Revision::FIRST, |revision, _| revision.next()) {
        let changes = block_on(poll_fn(|cx| match &waker {
            Some(waker) => watch.poll_next(&mut waker.context(cx, 1)),
            None => watch.poll_next(cx),
        }));
        for event in changes.unwrap().events {
            last = last.next();
            assert_eq!(event.now.mod_revision, last);
        }
        assert!(
            watch.progress() <= Some(last),
            "the progress includes an undelivered revision"
        );
    }
}

fn watch_started_during_writes_delivers_each_revision_once() {
    let watches = Watches::default();
    write(
        &watches,
        &[Watches::dispatch, Watches::dispatch, Watches::dispatch],
    );
    receive(&watches, 3, None);
}

fn watch_during_restore_delivers_each_revision_once() {
    let watches = Watches::default();
    write(
        &watches,
        &[Watches::dispatch, Watches::reset, Watches::dispatch],
    );
    receive(&watches, 3, None);
}

fn watch_behind_scheduler_delivers_each_revision_once() {
    let watches = Watches::default();
    let (scheduler, wake_in_batches) = WatchScheduler::new();
    thread::spawn(|| block_on(wake_in_batches));
    write(&watches, &[Watches::dispatch, Watches::dispatch]);
    receive(&watches, 2, Some(scheduler));
}
