//! A port that is closed or dropped can be bound again at once.

use std::net::SocketAddr;

use quorate::backup::RestoreListener;
use quorate::client::ClientAccess;
use quorate::config::ClientListenerConfig;
use quorate_tests::lone_node;
use quorate_tests::ports::free_ports;
use tokio::net::TcpStream;

use super::served::Counter;

fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], free_ports::<1>()[0]))
}

#[tokio::test]
async fn client_listener_closed_or_dropped_frees_its_address() {
    let node = lone_node("counters", Counter::default()).start().unwrap();
    let address = free_address();
    for round in 0..20 {
        let listener = ClientListenerConfig::default().open(address, node.clone());
        let listener = listener.await.unwrap();
        let _client = TcpStream::connect(address).await.unwrap();
        if round % 2 == 0 {
            listener.close().await;
        }
    }
    node.shutdown().await;
}

#[tokio::test]
async fn restore_listener_closed_or_dropped_frees_its_address() {
    let address = free_address();
    for round in 0..20 {
        let listener = RestoreListener::open(address, "counters", ClientAccess::default());
        let listener = listener.await.unwrap();
        let _client = TcpStream::connect(address).await.unwrap();
        if round % 2 == 0 {
            listener.close().await;
        }
    }
}
