//! `futures`, with an `AtomicWaker` that loom observes. All other items are those of the real
//! crate.

pub use futures::*;

pub mod task {
    use std::task::Waker;

    use loom::sync::Mutex;

    #[derive(Default, Debug)]
    pub struct AtomicWaker(Mutex<Option<Waker>>);

    impl AtomicWaker {
        pub fn new() -> Self {
            Self::default()
        }

        pub fn register(&self, waker: &Waker) {
            *self.0.lock().unwrap() = Some(waker.clone());
        }

        pub fn take(&self) -> Option<Waker> {
            self.0.lock().unwrap().take()
        }

        pub fn wake(&self) {
            self.take().into_iter().for_each(Waker::wake);
        }
    }
}
