//! Models of a host's task and the groups: mailboxes, notices, outgoing frames, and the shutdown.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::task::{Context, Poll};
use std::thread;

use quorate_consensus_api::{
    Clock, Frame, GroupId, Identity, Lane, LogTime, NodeId, Prng, SendError, StopCause, Time,
    Timer, Transport, TransportError, TransportEvent,
};
use quorate_replica::NodeConfig;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

use super::{scheduler, wait_until_idle};
use crate::handle::host_budget::HostBudget;
use crate::host::bundle::{Item, Items};
use crate::host::group_transport::GroupRegistration;
use crate::host::host_state::HostState;
use crate::host::mailbox::{Mailbox, Notices};
use crate::host::scheduler::Scheduler;
use crate::host::shared::{Counts, HostShared, Peers, Settings};
use crate::host::storage::AnyStorage;
use crate::host::task::Task;
use crate::pool::{Pool, Pools};
use crate::worker::block_on::block_on;

models! {
    mailbox_events_and_notices_reach_replica: [3, 4],
    host_frames_of_2_groups_reach_transport_in_order: [2, 3],
    host_frame_sent_in_round_reaches_transport: [2, 3],
    host_group_started_during_stop_is_rejected_or_stopped: [2, 3],
}

const PEER: NodeId = NodeId(2);

/// A clock that stands still, so no heartbeat hides a lost wake-up.
struct StoppedClock;

impl Clock for StoppedClock {
    fn now(&self) -> Time {
        Time::ZERO
    }

    fn wall(&self) -> LogTime {
        LogTime::ZERO
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(Self)
    }
}

impl Timer for StoppedClock {
    fn poll_until(&mut self, _: &mut Context<'_>, _: Time) -> Poll<()> {
        Poll::Pending
    }
}

/// A transport that receives nothing, and passes the frames in each sent bundle to a channel.
struct Recorder(mpsc::Sender<Item>);

impl Transport for Recorder {
    fn attach(&mut self, _: &Identity) -> Result<(), TransportError> {
        Ok(())
    }

    fn send(&mut self, _: NodeId, _: Lane, bundle: Frame) -> Result<(), SendError> {
        Items::of(bundle).for_each(|item| self.0.send(item.unwrap()).unwrap());
        Ok(())
    }

    fn poll_arrival(&mut self, _: &mut Context<'_>) -> Poll<TransportEvent> {
        Poll::Pending
    }

    fn frame_bytes_max(&self) -> usize {
        usize::MAX
    }
}

/// Runs a host's task on a thread. Returns the host, and the frames that the host sends.
fn start(scheduler: Arc<Scheduler>) -> (Arc<HostState>, mpsc::Receiver<Item>) {
    let settings = Settings {
        node: NodeId(1),
        timing: NodeConfig::default().timing(),
        request_timeout: NodeConfig::default().request_timeout,
        quiesce_after: None,
        frame_bytes_max: usize::MAX,
        cache_bytes_max: 0,
        apply_bytes_max: 0,
        is_substitute: false,
    };
    let (recorder, sent) = mpsc::channel();
    let pool = || Pool::new("inline", 0, Handle);
    let shared = HostShared {
        settings,
        clock: Arc::new(StoppedClock),
        staged: (0..scheduler.worker_count())
            .map(|_| Mutex::default())
            .collect(),
        scheduler,
        pools: Arc::new(Pools {
            machines: pool(),
            snapshots: pool(),
            reads: pool(),
            files: pool(),
        }),
        budget: Arc::new(HostBudget::new(0)),
        counts: Counts::default(),
        group_zero_log: AtomicU32::new(0),
        stopped: OnceLock::new(),
        departures: Notify::new(),
        mailboxes: Mutex::default(),
        old_members: Mutex::default(),
        peers: Mutex::new(Peers::new(settings, Prng(1))),
        transport: Mutex::new(Some(Box::new(Recorder(recorder)))),
    };
    let state = Arc::new(HostState::new(Arc::new(shared), AnyStorage));
    let task = Task::new(state.clone(), watch::channel(()).0);
    thread::spawn(|| block_on(task.run()));
    (state, sent)
}

/// Stops the host. Loom explores only one schedule of the shutdown, which has a model of its own.
fn finish(host: &HostState) {
    loom::skip_branch();
    host.stop(StopCause::ShutDown);
}

fn frame(text: &'static str) -> Frame {
    Frame {
        head: text.into(),
        ..Frame::default()
    }
}

fn mailbox_events_and_notices_reach_replica() {
    let mailbox = Arc::new(Mailbox::for_replica());
    let counts = Arc::<Counts>::default();
    let filled = mailbox.clone();
    let counted = counts.clone();
    thread::spawn(move || {
        for peer in [2, 3] {
            filled.deliver(
                TransportEvent::Connected(NodeId(peer)),
                &counted.queued_bytes,
            );
        }
    });
    for peer in [2, 3] {
        let event = block_on(poll_fn(|cx| mailbox.poll(cx, &counts.queued_bytes)));
        assert!(matches!(event, TransportEvent::Connected(from) if from == NodeId(peer)));
    }
    assert_eq!(counts.queued_bytes.load(Relaxed), 0);
    let notified = mailbox.clone();
    thread::spawn(move || {
        for notice in [Notices::CHECK, Notices::STOP] {
            notified.notify(notice);
            notified.wake();
        }
    });
    wait_for_notices(&mailbox, &counts, vec![Notices::CHECK, Notices::STOP]);
}

/// Polls `mailbox` in the order of a replica's driver, until the replica has taken all `notices`.
fn wait_for_notices(mailbox: &Mailbox, counts: &Counts, mut notices: Vec<Notices>) {
    block_on(poll_fn(|cx| {
        assert!(mailbox.poll(cx, &counts.queued_bytes).is_pending());
        let taken = mailbox.take_notices();
        notices.retain(|notice| !taken.has(*notice));
        if notices.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }));
}

fn host_frames_of_2_groups_reach_transport_in_order() {
    let (host, sent) = start(Scheduler::new(1));
    let shared = host.shared.clone();
    thread::spawn(move || {
        shared
            .send(GroupId(2), PEER, Lane::Data, frame("other"))
            .unwrap()
    });
    for text in ["first", "second"] {
        host.shared
            .send(GroupId(1), PEER, Lane::Data, frame(text))
            .unwrap();
    }
    let mut items = [(); 3].map(|()| sent.recv().unwrap());
    items.sort_by_key(|item| matches!(item, Item::Frame(GroupId(2), _)));
    let expected = [(1, "first"), (1, "second"), (2, "other")];
    assert_eq!(
        items,
        expected.map(|(group, text)| Item::Frame(GroupId(group), frame(text)))
    );
    finish(&host);
}

fn host_frame_sent_in_round_reaches_transport() {
    let (host, sent) = start(scheduler::start(1).0);
    let shared = host.shared.clone();
    let send = async move {
        shared
            .send(GroupId(1), PEER, Lane::Data, frame("sent"))
            .unwrap()
    };
    scheduler::spawn(&host.shared.scheduler, 0, send);
    assert_eq!(sent.recv(), Ok(Item::Frame(GroupId(1), frame("sent"))));
    finish(&host);
}

fn host_group_started_during_stop_is_rejected_or_stopped() {
    let (host, _) = start(Scheduler::new(1));
    let stopped = host.clone();
    thread::spawn(move || stopped.stop(StopCause::ShutDown));
    if let Ok(registration) =
        GroupRegistration::new(&host.shared, GroupId(1), Mailbox::for_replica())
    {
        wait_for_notices(
            &registration.transport.mailbox,
            &host.shared.counts,
            vec![Notices::STOP],
        );
        assert!(
            host.shared.with_transport(|_| ()).is_some(),
            "the host has ended before its group"
        );
    }
    wait_until_idle();
    assert!(
        host.shared.with_transport(|_| ()).is_none(),
        "the host has not ended"
    );
}
