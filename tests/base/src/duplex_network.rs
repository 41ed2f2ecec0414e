//! [`DuplexNetwork`]: in-memory connections by address.

use std::collections::BTreeMap;
use std::future::{Ready, ready};
use std::io;
use std::sync::{Arc, Mutex};

use tokio::io::{BufStream, DuplexStream, duplex};

/// The capacity of a connection, which is small so that writes are often partial.
const CAPACITY_BYTES: usize = 4096;

/// One end of a connection. It sends nothing until it is flushed.
pub type End = BufStream<DuplexStream>;

type Accept = Box<dyn Fn(End) -> io::Result<()> + Send>;

/// Listeners by address, which may be any text.
#[derive(Clone, Default)]
pub struct DuplexNetwork(Arc<Mutex<BTreeMap<String, Accept>>>);

impl DuplexNetwork {
    /// Passes each later connection to `address` to `accept`.
    pub fn listen(&self, address: &str, accept: impl Fn(End) -> io::Result<()> + Send + 'static) {
        self.0
            .lock()
            .expect("no panic")
            .insert(address.to_owned(), Box::new(accept));
    }

    /// Moves the listener at `old` to `new`. Existing connections stay open.
    pub fn rename(&self, old: &str, new: &str) {
        let mut listeners = self.0.lock().expect("no panic");
        let accept = listeners.remove(old).expect("a listener");
        listeners.insert(new.to_owned(), accept);
    }

    /// Connects to the listener at `address`.
    pub fn connect(&self, address: &str) -> io::Result<End> {
        let (near, far) = duplex(CAPACITY_BYTES);
        let listeners = self.0.lock().expect("no panic");
        listeners
            .get(address)
            .ok_or(io::ErrorKind::ConnectionRefused)?(BufStream::new(far))?;
        Ok(BufStream::new(near))
    }

    /// Returns a dialer of this network.
    pub fn dialer(&self) -> impl Fn(String) -> Ready<io::Result<End>> + Send + Sync + use<> {
        let network = self.clone();
        move |address| ready(network.connect(&address))
    }
}
