//! Ports for servers that tests start, stop and start again.
//!
//! Tests run in many processes at once. Each process reserves blocks of ports, so that no other
//! test takes a port while its server is down.

use std::net::TcpListener;
use std::ops::Range;
use std::sync::Mutex;

use quorate_lock::lock;

/// These ports are below the range from which the system takes the ports of outgoing connections.
const PORTS: Range<u16> = 10_000..30_000;
const BLOCK_LEN: u16 = 50;

/// The ports that this process has reserved.
struct Reserved {
    /// A listener on the first port of a block reserves the block until the process ends.
    blocks: Vec<TcpListener>,
    /// The ports of the newest block that no test has yet.
    unused: Range<u16>,
}

static RESERVED: Mutex<Reserved> = Mutex::new(Reserved {
    blocks: Vec::new(),
    unused: 0..0,
});

impl Reserved {
    fn next_port(&mut self) -> u16 {
        loop {
            if let Some(port) = self.unused.find(|port| listen(*port).is_some()) {
                return port;
            }
            // Processes begin at different blocks, so that a block is rarely used again at once.
            let firsts = PORTS.step_by(BLOCK_LEN.into());
            let count = firsts.len();
            let start = std::process::id() as usize % firsts.len();
            let block = firsts
                .cycle()
                .skip(start)
                .take(count)
                .find_map(|first| Some((first, listen(first)?)));
            let (first, listener) = block.expect("a block of ports is free");
            self.blocks.push(listener);
            self.unused = first + 1..first + BLOCK_LEN;
        }
    }
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind(("127.0.0.1", port)).ok()
}

/// Returns free ports that no other call returns, in this process or in another running test.
pub fn free_ports<const N: usize>() -> [u16; N] {
    let mut reserved = lock(&RESERVED);
    [(); N].map(|()| reserved.next_port())
}

/// Returns the first of `count` consecutive ports that no other call returns.
pub fn consecutive_ports(count: u16) -> u16 {
    assert!(
        count < BLOCK_LEN,
        "a block has only {} ports",
        BLOCK_LEN - 1
    );
    let mut reserved = lock(&RESERVED);
    let mut found = 0..0;
    while found.len() < count.into() {
        let port = reserved.next_port();
        if port != found.end {
            found.start = port;
        }
        found.end = port + 1;
    }
    found.start
}
