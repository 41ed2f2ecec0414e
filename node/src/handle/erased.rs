//! [`AnyNode`]: a handle without the type of its state machine.
//!
//! Listeners and extensions use this handle for all that is the same in every service. Their code
//! is then not generic, so it is compiled once, in their own crates.

use std::any::TypeId;
use std::io::{self, Read, Write};
use std::marker::PhantomData;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    ApplyContext, Failure, Payload, PayloadError, Queryable, Snapshot, StateMachine,
};

use crate::handle::Node;

/// A handle to a node with any state machine. It cannot propose typed commands, and it reads the
/// state only with [`read_erased`](crate::internal::NodeInternals::read_erased).
pub type AnyNode = Node<Erased>;

/// Stands for the state machine of an [`AnyNode`], and for its commands and queries. It has no
/// values, so none of its methods is ever called.
#[derive(Debug)]
pub enum Erased {}

impl<S: StateMachine, D> Node<S, D> {
    /// Returns a handle to the same node without the types of its state machine and its engine.
    #[must_use]
    pub(crate) fn erased(&self) -> AnyNode {
        Node {
            shared: self.shared.clone(),
            types: PhantomData,
        }
    }
}

impl AnyNode {
    /// Returns the typed handle, if the node's state machine has the type `S`.
    pub(crate) fn downcast<S: StateMachine>(self) -> Option<Node<S>> {
        if self.shared.service.machine_type != TypeId::of::<S>() {
            return None;
        }
        Some(Node {
            shared: self.shared,
            types: PhantomData,
        })
    }
}

impl StateMachine for Erased {
    type Command = Self;
    type Response = Self;
    type Snapshot = Self;

    fn apply(&mut self, _: ApplyContext, command: Self) -> Self {
        command
    }

    fn snapshot(&self) -> Self {
        match *self {}
    }

    fn restore(&mut self, _: &mut dyn Read) -> Result<(), Failure> {
        match *self {}
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }
}

impl Queryable for Erased {
    type Query = Self;
    type Answer = Self;

    fn query(&self, query: Self) -> Self {
        query
    }
}

impl Snapshot for Erased {
    fn write_to(self, _: &mut dyn Write) -> io::Result<()> {
        match self {}
    }
}

impl Payload for Erased {
    fn encode(&self, _: &mut BytesMut) -> Result<(), PayloadError> {
        match *self {}
    }

    fn decode(_: Bytes) -> Result<Self, PayloadError> {
        Err(PayloadError(
            "the handle does not know the types of its state machine".to_owned(),
        ))
    }
}
