//! `tokio`, without a runtime, and with a `Notify` and an unbounded channel that loom observes.

pub use tokio::task;

pub mod runtime {
    /// A handle of no runtime. The real handle keeps its context in a thread-local, which all of
    /// loom's threads would share.
    #[derive(Clone)]
    pub struct Handle;

    pub struct EnterGuard;

    impl Handle {
        pub fn try_current() -> std::io::Result<Self> {
            Ok(Self)
        }

        pub fn enter(&self) -> EnterGuard {
            EnterGuard
        }
    }
}

pub mod sync {
    use std::future::poll_fn;
    use std::pin::pin;

    pub use tokio::sync::{Mutex, Semaphore, oneshot, watch};

    pub mod mpsc;

    /// The real `Notify`. Each operation first takes a lock of loom, so that loom can switch
    /// threads there.
    #[derive(Default, Debug)]
    pub struct Notify(tokio::sync::Notify, loom::sync::Mutex<()>);

    impl Notify {
        pub fn new() -> Self {
            Self::default()
        }

        fn access(&self) -> &tokio::sync::Notify {
            drop(self.1.lock());
            &self.0
        }

        pub fn notify_one(&self) {
            self.access().notify_one();
        }

        pub fn notify_waiters(&self) {
            self.access().notify_waiters();
        }

        pub fn notified(&self) -> impl Future<Output = ()> {
            let notified = self.access().notified();
            async move {
                let mut notified = pin!(notified);
                let poll = poll_fn(|cx| {
                    self.access();
                    notified.as_mut().poll(cx)
                });
                poll.await;
            }
        }
    }
}
