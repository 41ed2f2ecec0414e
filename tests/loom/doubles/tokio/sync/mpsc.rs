//! The real unbounded channel. Each operation first takes a lock of loom, so that loom can switch
//! threads there, and knows that a send happens before its receipt.

use std::future::poll_fn;
use std::sync::Arc;

use loom::sync::Mutex;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::{SendError, TryRecvError};

pub struct UnboundedSender<T>(mpsc::UnboundedSender<T>, Arc<Mutex<()>>);

pub struct WeakUnboundedSender<T>(mpsc::WeakUnboundedSender<T>, Arc<Mutex<()>>);

pub struct UnboundedReceiver<T>(mpsc::UnboundedReceiver<T>, Arc<Mutex<()>>);

pub fn unbounded_channel<T>() -> (UnboundedSender<T>, UnboundedReceiver<T>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let lock = Arc::new(Mutex::new(()));
    (
        UnboundedSender(sender, lock.clone()),
        UnboundedReceiver(receiver, lock),
    )
}

impl<T> UnboundedSender<T> {
    pub fn send(&self, item: T) -> Result<(), SendError<T>> {
        drop(self.1.lock());
        self.0.send(item)
    }

    pub fn downgrade(&self) -> WeakUnboundedSender<T> {
        WeakUnboundedSender(self.0.downgrade(), self.1.clone())
    }
}

impl<T> Clone for UnboundedSender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), self.1.clone())
    }
}

impl<T> WeakUnboundedSender<T> {
    pub fn upgrade(&self) -> Option<UnboundedSender<T>> {
        Some(UnboundedSender(self.0.upgrade()?, self.1.clone()))
    }
}

impl<T> UnboundedReceiver<T> {
    fn access(&mut self) -> &mut mpsc::UnboundedReceiver<T> {
        drop(self.1.lock());
        &mut self.0
    }

    pub async fn recv(&mut self) -> Option<T> {
        poll_fn(|cx| self.access().poll_recv(cx)).await
    }

    pub fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.access().try_recv()
    }
}
