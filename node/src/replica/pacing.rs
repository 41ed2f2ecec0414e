//! [`Pacing`]: keeps a group that writes all it can from delaying the groups of its host that write little.
//!
//! Groups share syncs, connections and processors, so a small write waits for any large entry that is under way. While a *light* group
//! writes, a *heavy* one therefore proposes only a *window* of commands in each time slot. Delay controls that window, as in LEDBAT
//! (RFC 6817): it grows while an entry takes hardly longer than one of the smallest window, so quicker machines and longer links get a larger
//! one. Commands only wait in their queue, so safety depends on nothing here.

#[cfg(test)]
mod tests;

use std::time::Duration;

use consensus_api::{Entry, Time};

/// A command counts once for each so many bytes.
pub(crate) const COMMAND_BYTES: usize = 512;
/// A group is light while it writes at most one command in this time, apart from bursts of [`WINDOW_MIN`].
const LIGHT_GAP: Duration = Duration::from_micros(500);
/// So long a write counts: a light one lets heavy groups be paced, and a heavy group that has ceased to write is light again by then.
const MEMORY: Duration = Duration::from_millis(100);
/// Two ticks of the runtime's timer.
const SLOT: Duration = Duration::from_millis(2);
const WINDOW_MIN: usize = 32;
/// Of so many timed entries, the first two have the smallest window. The second gives the base delay: the first waits for larger ones.
const CYCLE: u8 = 16;

/// How much a replica writes, and whether it has to spare others.
#[derive(Default, Debug)]
pub(crate) struct Pacing {
    /// When a light group would have written what this one has.
    caught_up_at: Time,
    /// This group's last light write, and whether its host has yet to hear of it.
    light_write_at: Time,
    has_news: bool,
    /// Set while it is paced.
    window: Option<Box<Window>>,
}

/// The commands that a paced replica proposes in a slot.
#[derive(Debug)]
struct Window {
    commands: usize,
    /// What the slot has taken, and when it ends.
    spent: usize,
    slot_ends: Time,
    /// Commands wait for the next slot; some have since the window last changed.
    is_holding: bool,
    has_held: bool,
    /// The sequence of the entry that is being timed, and when it was proposed.
    timed: Option<(u64, Time)>,
    /// Its place in the [`CYCLE`].
    phase: u8,
    /// How long an entry of the smallest window takes until it is applied.
    base_delay: Option<Duration>,
}

fn weight(entry: &Entry) -> usize {
    (entry.count as usize).max(entry.body.len().div_ceil(COMMAND_BYTES))
}

impl Pacing {
    /// An entry with commands of clients is applied, whichever member has proposed it.
    pub(crate) fn count(&mut self, now: Time, entry: &Entry) {
        let time = LIGHT_GAP.saturating_mul(u32::try_from(weight(entry)).unwrap_or(u32::MAX));
        self.caught_up_at = (self.caught_up_at.max(now) + time).min(now + MEMORY);
        if self.is_light(now) {
            (self.light_write_at, self.has_news) = (now, true);
        }
    }

    fn is_light(&self, now: Time) -> bool {
        self.caught_up_at <= now + LIGHT_GAP * WINDOW_MIN as u32
    }

    /// The time of a light write since the last call.
    pub(crate) fn take_light_write(&mut self) -> Option<Time> {
        std::mem::take(&mut self.has_news).then_some(self.light_write_at)
    }

    /// Begins or ends the pacing, given the last light write of any group on the host.
    pub(crate) fn review(&mut self, now: Time, light_write_at: Time) {
        let has_neighbour = light_write_at > self.light_write_at && now < light_write_at + MEMORY;
        if !has_neighbour || self.is_light(now) {
            self.window = None;
        } else if self.window.is_none() {
            self.window = Some(Box::new(Window::new(now)));
        }
    }

    /// How many of the queued commands may be proposed now.
    #[inline]
    pub(crate) fn allowance(&mut self, now: Time) -> usize {
        self.window.as_mut().map_or(usize::MAX, |window| window.allowance(now))
    }

    #[inline]
    pub(crate) fn proposed(&mut self, now: Time, entry: &Entry) {
        if let Some(window) = &mut self.window {
            window.spent = window.spent.saturating_add(weight(entry));
            window.timed.get_or_insert((entry.proposal.sequence, now));
        }
    }

    /// This replica's entry of that sequence is applied.
    #[inline]
    pub(crate) fn applied(&mut self, now: Time, sequence: u64) {
        if let Some(window) = &mut self.window
            && let Some((timed, proposed_at)) = window.timed.take_if(|(timed, _)| *timed <= sequence)
            && timed == sequence
        {
            window.adapt(now.since(proposed_at));
        }
    }

    /// Clears a [`deadline`](Self::deadline) that has come.
    #[inline]
    pub(crate) fn pass(&mut self, now: Time) {
        if let Some(window) = &mut self.window {
            window.is_holding &= now < window.slot_ends;
        }
    }

    /// When the commands that wait may be proposed.
    #[inline]
    pub(crate) fn deadline(&self) -> Time {
        self.window.as_ref().filter(|window| window.is_holding).map_or(Time::MAX, |window| window.slot_ends)
    }
}

impl Window {
    const fn new(now: Time) -> Self {
        Self {
            commands: WINDOW_MIN,
            spent: 0,
            slot_ends: now,
            is_holding: false,
            has_held: false,
            timed: None,
            phase: 0,
            base_delay: None,
        }
    }

    fn allowance(&mut self, now: Time) -> usize {
        if now >= self.slot_ends {
            // A timer rings late, which is not to lengthen each slot.
            let begins = if now < self.slot_ends + SLOT / 2 { self.slot_ends } else { now };
            (self.spent, self.slot_ends) = (0, begins + SLOT);
        }
        let allowance = if self.phase < 2 { WINDOW_MIN } else { self.commands }.saturating_sub(self.spent);
        self.is_holding = allowance == 0;
        self.has_held |= self.is_holding;
        allowance
    }

    /// The timed entry has taken so long.
    fn adapt(&mut self, delay: Duration) {
        let base = self.base_delay.unwrap_or(delay);
        match self.phase {
            0 => {}
            // It falls quickly and rises slowly: a slow sync is not to make room for a larger window.
            1 if delay < base => self.base_delay = Some((base + delay) / 2),
            1 => self.base_delay = Some((7 * base + delay.min(2 * base)) / 8),
            _ if delay > base + base / 8 => self.commands = (self.commands / 2).max(WINDOW_MIN),
            _ if self.has_held => self.commands = self.commands.saturating_add(self.commands / 8),
            _ => {}
        }
        (self.phase, self.has_held) = ((self.phase + 1) % CYCLE, false);
    }
}
