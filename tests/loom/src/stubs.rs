//! Stubs of the modules that the included files import, and that take no part in their
//! synchronisation.

pub(crate) mod storage {
    use std::task::Context;

    use quorate_consensus_api::{GroupId, StorageError};

    /// A host's storage that never has work.
    pub(crate) struct AnyStorage;

    impl AnyStorage {
        pub(crate) fn poll_work(
            &mut self,
            _: &mut Context<'_>,
            _: &mut Vec<GroupId>,
        ) -> Result<(), StorageError> {
            Ok(())
        }
    }
}

pub(crate) mod fallback_runtime {
    use quorate_consensus_api::Failure;

    pub(crate) enum FallbackRuntime {}

    impl FallbackRuntime {
        pub(crate) fn wait<F: Future>(&self, _: impl Fn() -> F) -> Result<F::Output, Failure> {
            match *self {}
        }
    }
}

pub(crate) mod config {
    #[derive(Default)]
    pub(crate) struct TcpConfig {
        pub(crate) control_queue_bytes_max: usize,
        pub(crate) data_queue_bytes_max: usize,
        pub(crate) bulk_queue_bytes_max: usize,
    }
}

pub(crate) mod frame {
    pub(crate) const HEADER_BYTES: usize = 0;
    pub(crate) const MESSAGE_BYTES_MAX: usize = usize::MAX;
}

pub(crate) mod hello {
    #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
    pub(crate) enum Purpose {
        Consensus,
    }
}
