//! Tests of backups, restores and other admin calls whose peer hangs or disconnects.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::stream::read_frame;
use crate::protocol::wire::OVERHEAD_BYTES;
use quorate_net::{ByteStream, Socket};
use quorate_node::BackupError;
use tokio::join;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};

use super::*;
use crate::admin::streaming::IDLE_TIMEOUT;
use crate::protocol::keepalive::enable_keepalive;
use crate::protocol::permission::Permission;
use crate::protocol::wire::HEARTBEAT_INTERVAL;
use crate::server::access::ClientAccess;
use crate::server::admin::send_chunks;
use crate::server::budget::Outgoing;
use crate::server::handshake::server_handshake;
use crate::server::restore_listener::RestoreListener;

const ANY: &str = "127.0.0.1:0";

fn operators() -> ClientAccess {
    ClientAccess::default().anonymous(Permission::Administer)
}

fn reply_frame(outcome: Result<(), Error>) -> Bytes {
    wire::encode_reply(
        NUMBER,
        &(None, outcome.map(|()| Reply::Query(Bytes::new()))),
        "",
    )
}

/// Accepts an admin client and completes the handshake.
async fn accept_admin(member: &TcpListener) -> Socket<ByteStream> {
    let (stream, _) = member.accept().await.unwrap();
    enable_keepalive(&stream);
    let socket = Socket::Plain(ByteStream::new(stream));
    server_handshake(socket, "trees", &operators(), || false, |_| Ok(()))
        .await
        .unwrap()
        .unwrap()
        .socket
}

/// Accepts an admin client, completes the handshake, and reads its first call.
async fn accept_call(member: &TcpListener) -> Socket<ByteStream> {
    let mut socket = accept_admin(member).await;
    read_frame(&mut socket, CHUNK_BYTES_MAX + OVERHEAD_BYTES)
        .await
        .unwrap();
    socket
}

/// With `TCP_USER_TIMEOUT` set, the OS would close a connection whose peer does not read for 1
/// minute.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn backup_connection_has_keepalive_but_no_user_timeout() {
    let member = TcpListener::bind(ANY).await.unwrap();
    let admin = AdminClient::remote("", [member.local_addr().unwrap().to_string()], None);
    let (dialled, accepted) = join!(admin.members[0].1.dial(), accept_admin(&member));
    for socket in [dialled.unwrap(), accepted] {
        let socket = socket2::SockRef::from(socket.get_ref().as_tcp().unwrap());
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_user_timeout().unwrap(), None);
    }
}

#[tokio::test]
async fn restore_without_end_marker_fails() {
    let listener = RestoreListener::open(ANY, "trees", operators())
        .await
        .unwrap();
    let admin = AdminClient::remote("", [listener.local_addr().to_string()], None);
    let mut read = Vec::new();
    let restoring = listener.restore(async |mut backup| {
        let mut bytes = Vec::new();
        let outcome = backup.read_to_end(&mut bytes).await;
        read.push((bytes, outcome.as_ref().err().map(io::Error::kind)));
        outcome.map(drop).map_err(|error| BackupError::Io {
            bytes: 0,
            source: Arc::new(error),
        })
    });
    let sending = async {
        assert_eq!(admin.awaits_backup().await, Ok(true));
        let (address, remote) = &admin.members[0];
        let mut connection = StreamingCall::begin(address, remote, AdminCall::Restore)
            .await
            .unwrap();
        assert!(matches!(connection.next().await, Ok(Frame::Reply(Ok(_)))));
        // All data arrives, but the empty chunk that marks the end does not.
        connection
            .send(&wire::encode_chunk(NUMBER, b"a backup"))
            .await
            .unwrap();
        drop(connection);
        admin.restore(&b"a backup"[..]).await.unwrap();
    };
    join!(restoring, sending);
    let broken = Some(io::ErrorKind::UnexpectedEof);
    assert_eq!(
        read,
        [(b"a backup".to_vec(), broken), (b"a backup".to_vec(), None)]
    );
}

#[tokio::test]
async fn restore_disconnect_is_unknown_only_after_last_chunk() {
    let node = TcpListener::bind(ANY).await.unwrap();
    let admin = AdminClient::remote("", [node.local_addr().unwrap().to_string()], None);
    for (frames, may_have_begun) in [(0, false), (2, true)] {
        let breaking = async {
            let mut stream = accept_call(&node).await;
            stream.write_all(&reply_frame(Ok(()))).await.unwrap();
            for _ in 0..frames {
                read_frame(&mut stream, CHUNK_BYTES_MAX + OVERHEAD_BYTES)
                    .await
                    .unwrap();
            }
        };
        // If the node reads nothing, the backup must exceed the socket buffers.
        let backup = if frames == 0 {
            vec![0; 64 << 20]
        } else {
            vec![0; 10]
        };
        let (restored, ()) = join!(admin.restore(&*backup), breaking);
        assert_eq!(restored.unwrap_err().may_have_happened(), may_have_begun);
    }
}

#[tokio::test]
async fn backup_hung_member_is_skipped() {
    let members = [
        TcpListener::bind(ANY).await.unwrap(),
        TcpListener::bind(ANY).await.unwrap(),
    ];
    let addresses = members
        .each_ref()
        .map(|member| member.local_addr().unwrap().to_string());
    let admin = AdminClient::remote("", addresses, None);
    let serving = async {
        let _frozen = accept_call(&members[0]).await;
        // The admin client is now waiting for the first member.
        tokio::time::pause();
        tokio::time::advance(IDLE_TIMEOUT).await;
        tokio::time::resume();
        let refusal = Err(Error::Refused {
            reason: "refused by the second member".to_owned(),
        });
        accept_call(&members[1])
            .await
            .write_all(&reply_frame(refusal))
            .await
            .unwrap();
    };
    let (refused, ()) = join!(admin.backup(Vec::new()), serving);
    assert!(
        refused
            .unwrap_err()
            .to_string()
            .contains("refused by the second member")
    );
}

#[tokio::test]
async fn unreachable_member_does_not_hide_error_of_running_member() {
    let running = TcpListener::bind(ANY).await.unwrap();
    // Bound, but not listening.
    let down = tokio::net::TcpSocket::new_v4().unwrap();
    down.bind(ANY.parse().unwrap()).unwrap();
    let addresses =
        [running.local_addr(), down.local_addr()].map(|address| address.unwrap().to_string());
    let admin = AdminClient::remote("", addresses, None);
    let lagging = Error::Lagging {
        waited: Duration::ZERO,
    };
    let respond = async || {
        let mut socket = accept_call(&running).await;
        socket
            .write_all(&reply_frame(Err(lagging.clone())))
            .await
            .unwrap();
        socket
    };
    let (backup, _socket) = join!(admin.backup(Vec::new()), respond());
    assert_eq!(backup.unwrap_err(), lagging);
    let (snapshot, _socket) = join!(admin.take_snapshot(), respond());
    assert_eq!(snapshot.unwrap_err(), lagging);
}

#[tokio::test]
async fn restore_hung_node_times_out() {
    let node = TcpListener::bind(ANY).await.unwrap();
    let admin = AdminClient::remote("", [node.local_addr().unwrap().to_string()], None);
    // The node hangs before it is ready, after a part of the backup, or after the whole backup.
    for (is_ready, frames, text) in [
        (false, 0, "it has sent nothing for 30 s"),
        (true, 1, "lacks a part of the backup: it hangs"),
        (
            true,
            2,
            "was sent the whole backup, and has not responded for 30 s",
        ),
    ] {
        let freezing = async {
            let mut stream = accept_call(&node).await;
            if is_ready {
                stream.write_all(&reply_frame(Ok(()))).await.unwrap();
            }
            for _ in 0..frames {
                read_frame(&mut stream, CHUNK_BYTES_MAX + OVERHEAD_BYTES)
                    .await
                    .unwrap();
            }
            tokio::time::pause();
            tokio::time::advance(IDLE_TIMEOUT).await;
            tokio::time::resume();
            stream
        };
        // If the node reads only a part, the backup must exceed the socket buffers.
        let backup = if frames == 1 {
            vec![0; 64 << 20]
        } else {
            vec![0; 10]
        };
        let (restored, _frozen) = join!(admin.restore(&*backup), freezing);
        let refused = restored.unwrap_err();
        assert!(refused.to_string().contains(text), "{refused}");
        assert_eq!(refused.may_have_happened(), frames == 2);
    }
}

#[tokio::test]
async fn restore_slow_node_sends_heartbeats() {
    let listener = RestoreListener::open(ANY, "trees", operators())
        .await
        .unwrap();
    let admin = AdminClient::remote("", [listener.local_addr().to_string()], None);
    let begun = Notify::new();
    let done = Notify::new();
    let mut restores = 0;
    let restoring = listener.restore(async |mut backup| {
        restores += 1;
        backup.read_to_end(&mut Vec::new()).await.unwrap();
        if restores > 1 {
            return Ok(());
        }
        begun.notify_one();
        done.notified().await;
        Err(BackupError::NotABackup)
    });
    let passing = async {
        begun.notified().await;
        for _ in 0..20 {
            tokio::time::pause();
            tokio::time::advance(HEARTBEAT_INTERVAL).await;
            tokio::time::resume();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        done.notify_one();
    };
    // The second upload waits for the first.
    let first = admin.restore(&b"one"[..]);
    let second = admin.restore(&b"another"[..]);
    let ((), first, second, ()) = join!(restoring, first, second, passing);
    assert_eq!(
        [&first, &second]
            .map(Result::is_ok)
            .iter()
            .filter(|is_ok| **is_ok)
            .count(),
        1
    );
    let refused = first.and(second).unwrap_err().to_string();
    assert!(refused.contains("this is not a backup"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn backup_slow_snapshot_sends_heartbeats() {
    let (mut snapshot, from) = duplex(10);
    let (replies, mut sent) = mpsc::channel(1);
    let chunk = async |sent: &mut mpsc::Receiver<Outgoing>| {
        let (frame, _) = sent.recv().await.unwrap();
        wire::decode_chunk(&frame.slice(wire::HEADER_BYTES..)).unwrap()
    };
    let reading = async {
        let begun = tokio::time::Instant::now();
        assert_eq!([chunk(&mut sent).await, chunk(&mut sent).await], ["", ""]);
        assert!(begun.elapsed() < IDLE_TIMEOUT);
        snapshot.write_all(b"state").await.unwrap();
        assert_eq!(chunk(&mut sent).await, "state");
        drop(snapshot);
    };
    join!(send_chunks(from, NUMBER, &replies), reading);
}

#[tokio::test]
async fn forget_archives_with_unreachable_member_returns_error_of_running_member() {
    // Bound, but not listening.
    let down = tokio::net::TcpSocket::new_v4().unwrap();
    down.bind(ANY.parse().unwrap()).unwrap();
    let member = TcpListener::bind(ANY).await.unwrap();
    let addresses = [down.local_addr(), member.local_addr()];
    let admin = AdminClient::remote("", addresses.map(|it| it.unwrap().to_string()), None);
    let serving = async {
        let mut socket = accept_admin(&member).await;
        let call = read_frame(&mut socket, OVERHEAD_BYTES).await.unwrap();
        let (number, _) = wire::decode_call(call).unwrap();
        let reply = wire::encode_reply(number, &(None, Err(Error::StorageFull)), "");
        socket.write_all(&reply).await.unwrap();
        socket
    };
    let (result, _socket) = join!(admin.forget_archives(), serving);
    assert_eq!(result, Err(Error::StorageFull));
}

#[tokio::test]
async fn comparison_reports_hung_member_as_unreachable_and_not_as_lagging() {
    let member = TcpListener::bind(ANY).await.unwrap();
    let admin = AdminClient::remote("", [member.local_addr().unwrap().to_string()], None);
    let hanging = async {
        let socket = accept_call(&member).await;
        tokio::time::pause();
        socket
    };
    let (digests, _socket) = join!(admin.digests(), hanging);
    let error = digests.unwrap().remove(0).1.unwrap_err();
    assert!(
        error.is_unreachable() && error.to_string().contains("has sent nothing"),
        "{error}"
    );
}
