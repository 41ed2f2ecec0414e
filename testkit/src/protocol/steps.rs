//! Steps an engine, executes its effects, and checks the invariants.

use quorate_consensus_api::{
    After, Batch, Engine, Entry, Event, Generation, Index, NodeId, Op, Outgoing, Sent,
};

use super::{Cluster, Packet, value};

/// Returns the report to the engine that the entries of `packet` were sent.
fn sent<M>(packet: &Packet<M>) -> Sent {
    let entries = &packet.entries;
    let first = entries[0].index;
    let last = entries[entries.len() - 1].index;
    Sent {
        to: NodeId(packet.to),
        first,
        last,
        bytes: entries.iter().map(Entry::record_len).sum(),
    }
}

impl<E: Engine> Cluster<E> {
    /// Passes an event to a member, executes the effects, and checks all invariants.
    pub fn step(&mut self, id: u64, event: Event<'_, E::Message>) {
        let is_outermost = !std::mem::replace(&mut self.member_mut(id).is_stepping, true);
        self.step_once(id, event);
        if !is_outermost {
            return;
        }
        while let Some(packet) = self.member_mut(id).own_packets.pop_front() {
            self.step(id, Event::Sent(&[sent(&packet)]));
            self.deliver(&packet);
        }
        self.member_mut(id).is_stepping = false;
    }

    fn step_once(&mut self, id: u64, event: Event<'_, E::Message>) {
        let member = self.member_mut(id);
        let Some(engine) = &mut member.engine else {
            return;
        };
        let before = engine.clone();
        engine.step(member.now, event, &mut member.effects);
        let mut checks = engine.check() + E::check_step(&before, engine);
        let up: Vec<&E> = self
            .members
            .values()
            .filter_map(|member| member.engine.as_ref())
            .collect();
        checks += E::check_cluster(&up);
        self.invariants_checked += checks;
        self.execute_effects(id, before.standing().commit);
        // No client will propose an entry that could carry the unsent commit index, so flush it
        // now.
        if self
            .member(id)
            .engine
            .as_ref()
            .is_some_and(E::has_unsent_commit)
        {
            self.step(id, Event::FlushCommit);
            assert!(
                !self.engine(id).has_unsent_commit(),
                "the engine still has an unsent commit index after a flush"
            );
        }
    }

    fn execute_effects(&mut self, id: u64, commit_before: Index) {
        let commit = self.engine(id).standing().commit;
        if let Some((seq, batch)) = self.member_mut(id).effects.take_batch() {
            self.check_batch(&batch, commit_before, commit);
            self.member_mut(id).disk.submit(seq, batch);
        }
        let member = self.member_mut(id);
        let effects = &mut member.effects;
        let sends = std::mem::take(&mut effects.sends);
        member.proposals.append(&mut effects.proposals);
        member.reads.append(&mut effects.reads);
        member
            .snapshots_needed
            .extend(effects.snapshots_needed.iter().map(|node| node.0));
        member.forgotten_below = member.forgotten_below.max(effects.forgotten_below());
        let aborted_below = effects.aborted_below();
        if aborted_below > Generation::ZERO {
            assert!(
                !E::CAPABILITIES.holes,
                "an engine with holes aborts no entry, because a later leader may adopt it"
            );
            member.aborted_below.push((aborted_below, commit));
        }
        let restored = effects.restore.take();
        member.fatal = member.fatal.take().or(effects.fatal.take());
        effects.clear();
        self.record_committed(id, commit_before, commit);
        if let Some(mark) = restored {
            let applied = mark.index;
            let member = self.member_mut(id);
            member.applied = applied;
            member.restored = Some(mark);
            self.step(id, Event::Applied(applied));
        }
        for send in sends {
            self.send(id, send);
        }
        self.send_after_sync(id);
        self.apply(id);
    }

    fn check_batch(&mut self, batch: &Batch, commit_before: Index, commit: Index) {
        for op in batch.ops() {
            match op {
                Op::Watermark(index) => {
                    assert!(
                        *index <= commit,
                        "a watermark covers committed entries only"
                    );
                }
                Op::TruncateFrom(from) => {
                    assert!(
                        !E::CAPABILITIES.holes,
                        "only a log without holes is truncated"
                    );
                    assert!(
                        *from > commit_before,
                        "committed entries are never truncated"
                    );
                }
                Op::Put(entry) => {
                    let name = (entry.index, entry.generation);
                    let known = self.proposed.entry(name).or_insert_with(|| value(entry));
                    assert_eq!(
                        *known,
                        value(entry),
                        "a generation proposes one value at an index: {entry:?}"
                    );
                }
                _ => {}
            }
        }
    }

    fn send(&mut self, id: u64, send: Outgoing<E::Message>) {
        let to = send.to.0;
        let message = send.message;
        match (send.after, send.entries) {
            (After::Now, None) => {
                assert_ne!(id, to, "an engine sends itself only messages with entries");
                self.packets.push(Packet {
                    from: id,
                    to,
                    message,
                    entries: Vec::new(),
                });
            }
            (After::Now, Some(_)) if self.slow_readers.contains(&id) => {
                self.member_mut(id).loading.insert(to);
            }
            (After::Now, Some(range)) => {
                let entries = self.member(id).disk.read(range);
                let packet = Packet {
                    from: id,
                    to,
                    message,
                    entries,
                };
                if to == id {
                    self.member_mut(id).own_packets.push_back(packet);
                } else {
                    let sent = sent(&packet);
                    self.packets.push(packet);
                    self.step(id, Event::Sent(&[sent]));
                }
            }
            (After::Durable(seq), None) => self
                .member_mut(id)
                .waiting_for_sync
                .push((seq, send.to, message)),
            (After::Durable(_), Some(_)) => panic!("a message with entries never waits for a sync"),
        }
    }

    /// Sends the messages that waited for a write that is now durable, if they are still true.
    fn send_after_sync(&mut self, id: u64) {
        let member = self.members.get_mut(&id).expect("there is such a member");
        let durable = member.disk.durable_seq;
        let engine = member.engine.as_ref();
        let packets = &mut self.packets;
        member.waiting_for_sync.retain(|(seq, to, message)| {
            if *seq <= durable && engine.is_some_and(|engine| engine.still_true(message)) {
                packets.push(Packet {
                    from: id,
                    to: to.0,
                    message: message.clone(),
                    entries: Vec::new(),
                });
            }
            *seq > durable
        });
    }

    /// Checks that newly committed entries agree with those of all other members: in value and, for
    /// logs without holes, in generation.
    fn record_committed(&mut self, id: u64, before: Index, commit: Index) {
        let entries = self.members[&id].disk.view().entries();
        for (index, entry) in entries
            .range(before.next()..)
            .take_while(|(index, _)| **index <= commit)
        {
            let known = self
                .committed
                .entry(*index)
                .or_insert_with(|| entry.clone());
            let same = if E::CAPABILITIES.holes {
                value(known) == value(entry)
            } else {
                known == entry
            };
            assert!(
                same,
                "committed entries never change: {known:?}, and {entry:?} on node {id}"
            );
        }
    }

    /// Applies the entries that are committed and durable on member `id`.
    pub fn apply(&mut self, id: u64) {
        let member = self.member(id);
        let Some(engine) = member.engine.as_ref().filter(|_| self.applying) else {
            return;
        };
        let durable = member
            .disk
            .durable()
            .outline()
            .first_hole(member.applied.next())
            .prev();
        let upto = engine.standing().commit.min(durable);
        if upto > member.applied {
            self.member_mut(id).applied = upto;
            self.step(id, Event::Applied(upto));
        }
    }

    /// Makes a member's oldest pending write durable. Returns whether there was such a write.
    pub fn complete_write(&mut self, id: u64) -> bool {
        if self.hung.contains(&id) || !self.is_up(id) {
            return false;
        }
        let Some(seq) = self.member_mut(id).disk.complete() else {
            return false;
        };
        self.step(id, Event::Durable(seq));
        self.send_after_sync(id);
        self.apply(id);
        true
    }

    /// Makes all pending writes of a member durable. Returns whether there were any.
    pub fn complete_writes(&mut self, id: u64) -> bool {
        let mut any = false;
        while self.complete_write(id) {
            any = true;
        }
        any
    }

    /// Makes all pending writes of all members durable. Returns whether there were any.
    pub fn complete_all_writes(&mut self) -> bool {
        self.ids()
            .into_iter()
            .fold(false, |any, id| self.complete_writes(id) | any)
    }

    /// Completes the disk reads that a member in [`slow_readers`](Self::slow_readers) is waiting
    /// for.
    pub fn load(&mut self, id: u64) {
        let was_slow = self.slow_readers.remove(&id);
        for to in std::mem::take(&mut self.member_mut(id).loading) {
            self.step(id, Event::Loaded { to: NodeId(to) });
        }
        if was_slow {
            self.slow_readers.insert(id);
        }
    }
}
