//! Tests that `Batch` coalesces frames and does not copy large parts.

use std::task::{Context, Poll};

use super::*;

/// A socket that accepts everything and records each write: the address and bytes of its slices.
#[derive(Default)]
struct RecordingSocket(Vec<Vec<(usize, Vec<u8>)>>);

impl AsyncWrite for RecordingSocket {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        panic!("only vectored writes are expected")
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let pieces: Vec<_> = slices
            .iter()
            .map(|slice| (slice.as_ptr() as usize, slice.to_vec()))
            .collect();
        let bytes = pieces.iter().map(|(_, piece)| piece.len()).sum();
        self.get_mut().0.push(pieces);
        Poll::Ready(Ok(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[tokio::test]
async fn queued_frames_use_one_write_without_copying_large_parts() {
    let block = Bytes::from(vec![7; COPY_BYTES_MAX + 1]);
    let frames: Vec<Frame> = (0..20_u8)
        .map(|at| Frame {
            head: Bytes::copy_from_slice(&[at; 30]),
            body: Bytes::from(vec![at; 200]),
        })
        .chain([Frame {
            head: Bytes::from_static(b"entries"),
            body: block.clone(),
        }])
        .collect();
    for _peer in 0..2 {
        let mut batch = Batch::new(FrameEncoder::new());
        let mut socket = RecordingSocket::default();
        let mut plain = Vec::new();
        let mut encoder = FrameEncoder::new();
        for frame in &frames {
            batch.push(Kind::Message, Lane::Data, frame);
            plain.extend_from_slice(&encoder.next_header(Kind::Message, Lane::Data, frame));
            plain.extend_from_slice(&frame.head);
            plain.extend_from_slice(&frame.body);
        }
        batch
            .write_to(&mut socket, &IdleTimer::default(), None)
            .await
            .unwrap();
        assert_eq!(socket.0.len(), 1, "21 frames, one write");
        let pieces = &socket.0[0];
        assert_eq!(
            pieces
                .iter()
                .flat_map(|(_, piece)| piece.clone())
                .collect::<Vec<_>>(),
            plain
        );
        assert_eq!(pieces.len(), 2, "small frames share a buffer");
        assert_eq!(
            pieces[1].0,
            block.as_ptr() as usize,
            "the large body is not copied"
        );
    }
}
