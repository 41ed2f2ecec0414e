//! The adapter for quorate's engines.

use bytes::Bytes;
use consensus_api::Engine;

use crate::Failure;

#[path = "../../../shared/trio.rs"]
mod trio;

pub use trio::Trio;

impl<E: Engine, const BATCHED: bool> super::Trio for Trio<E, BATCHED> {
    fn start(_in_flight: usize, command: &Bytes) -> Result<Self, Failure> {
        Self::start(command)
    }

    fn round(&mut self, count: usize) -> Result<(), Failure> {
        self.round(count)
    }

    fn compact(&mut self) -> Result<(), Failure> {
        self.compact();
        Ok(())
    }

    fn committed(&self) -> u64 {
        self.committed()
    }
}
