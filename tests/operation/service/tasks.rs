//! A service with an outbox and a timer that can be faulty: [`Tasks`] in memory, and [`DiskTasks`]
//! as a state on disk.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use quorate::disk::{ApplyBatch, DigestView, DiskError, DiskStateMachine, Export};
use quorate::machine::LogTime;
use quorate::outbox::{Outbox, OutboxQueue};
use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Command {
    Emit,
    Delivered(u64),
    SetTimer(Option<Timer>),
    Fire,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Timer {
    /// A timer that is due at once, and that its command leaves unchanged.
    Loop,
    /// A timer that is due at once, until its command has run this many times.
    Backlog(u64),
    /// A timer that is due at this log time, and that its command postpones by 1 ms.
    Periodic(u64),
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Tasks {
    pub(super) outbox: OutboxQueue<()>,
    pub(super) timer: Option<Timer>,
}

impl StateMachine for Tasks {
    type Command = Command;
    /// The number of events in the outbox.
    type Response = usize;

    fn apply(&mut self, _: ApplyContext, command: Command) -> usize {
        match command {
            Command::Emit => self.outbox.push(()),
            Command::Delivered(sequence) => self.outbox.remove_upto(sequence),
            Command::SetTimer(timer) => self.timer = timer,
            Command::Fire => {
                self.timer = self.timer.and_then(|timer| match timer {
                    Timer::Loop => Some(timer),
                    Timer::Backlog(steps) => (steps > 1).then(|| Timer::Backlog(steps - 1)),
                    Timer::Periodic(due) => Some(Timer::Periodic(due + 1)),
                });
            }
        }
        self.outbox.len()
    }

    fn next_timer(&self) -> Option<(LogTime, Command)> {
        let due = match self.timer? {
            Timer::Loop | Timer::Backlog(_) => 0,
            Timer::Periodic(due) => due,
        };
        Some((LogTime(due), Command::Fire))
    }

    fn is_internal_command(command: &Command) -> bool {
        matches!(command, Command::Delivered(_) | Command::Fire)
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Tasks {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

impl Outbox<Command> for Tasks {
    type Event = ();

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, ())>, DiskError> {
        Ok(self.outbox.pending(count_max))
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}

/// A database for a node that never restarts, so it writes no files. Clones share the content.
#[derive(Clone, Default)]
pub(super) struct DiskTasks {
    tasks: Arc<Mutex<Tasks>>,
    records: Arc<Mutex<BTreeMap<u32, Vec<u8>>>>,
}

impl DiskStateMachine for DiskTasks {
    type Command = Command;
    type Response = usize;

    quorate::outbox::declare_outbox!();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        // A timer in a loop would otherwise take a whole processor.
        thread::sleep(Duration::from_millis(5));
        let mut tasks = self.tasks.lock().unwrap();
        let records = batch.apply(|at, command| Ok(tasks.apply(at, command)))?;
        self.records.lock().unwrap().extend(records);
        Ok(())
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.records.lock().unwrap().get(&key).cloned())
    }

    fn flush(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn export(&self) -> Result<Export, DiskError> {
        Err("no test exports this database".into())
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let tasks = serde_json::to_vec(&*self.tasks.lock().unwrap())?;
        Ok(DigestView::new(move |digest| digest.add([tasks])))
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Command)>, DiskError> {
        Ok(self.tasks.lock().unwrap().next_timer())
    }

    fn is_internal_command(command: &Command) -> bool {
        Tasks::is_internal_command(command)
    }
}

impl Outbox<Command> for DiskTasks {
    type Event = ();

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, ())>, DiskError> {
        self.tasks.lock().unwrap().pending(count_max)
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}
