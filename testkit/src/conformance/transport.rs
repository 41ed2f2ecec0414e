//! Checks for the guarantees of [`Transport`], one function each.
//!
//! Each function takes `make`, which returns the unattached transports of nodes 1, 2 and 3, and
//! runs in the caller's runtime. A transport may lose frames, so frames that must arrive are sent
//! repeatedly.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    ClusterName, EngineName, Frame, Identity, Lane, NodeId, SendError, Transport,
};

use super::trio::{Trio, frame};
use super::waiting::TIMEOUT;
use super::workload::identity_of;
use super::{Broken, require};

const INTEGRITY: &str = "Transport promise 1 (Integrity)";
const ORDER: &str =
    "Transport promise 2 (a good one keeps order within a lane and loses only with a connection)";
const BOUNDED: &str = "Transport promise 3 (Bounded)";
const LANES: &str = "Transport promise 4 (Lanes)";
const FOREIGN_PEERS: &str = "Transport promise 5 (Foreign nodes are rejected)";
const UNKNOWN_PEER: &str = "Transport::send (a frame for an unknown peer is refused)";

/// Bytes that a queue may accept before it counts as unbounded.
const QUEUE_BYTES_MAX: usize = 1 << 30;
/// Size of the frames that fill a queue, in bytes.
const LARGE: usize = 1 << 20;
/// Time that the suite waits for frames that must not arrive.
const QUIET_PERIOD: Duration = Duration::from_millis(500);

/// Checks all guarantees.
///
/// # Errors
/// The first violated guarantee.
pub async fn all<T: Transport>(mut make: impl AsyncFnMut() -> [T; 3]) -> Result<(), Broken> {
    let make = &mut make;
    nothing_invented(make).await?;
    order_within_a_lane(make).await?;
    lanes(make).await?;
    unknown_peer(make).await?;
    bounded(make).await?;
    foreign_peers_are_refused(make).await?;
    refusals_are_reported(make).await
}

fn cluster() -> [Identity; 3] {
    [1, 2, 3].map(identity_of)
}

/// Checks guarantee 1: every received frame was sent by the peer that it names, with the same head
/// and body. Covers empty and large frames.
///
/// # Errors
/// A description of the violation.
pub async fn nothing_invented<T: Transport>(
    make: &mut impl AsyncFnMut() -> [T; 3],
) -> Result<(), Broken> {
    let mut trio = Trio::attach(make().await, &cluster(), INTEGRITY)?;
    for (from, to) in [(1, 2), (2, 1), (3, 2), (1, 3)] {
        trio.link(from, to).await?;
    }
    let large = trio.frame_bytes_max(1).min(4 << 20);
    let part = |len: usize| -> Bytes { (0..len).map(|at| (at ^ (at >> 8) ^ len) as u8).collect() };
    let sizes = [
        (0, 0),
        (0, 1),
        (1, 0),
        (7, 9),
        (300, 0),
        (0, 70_000),
        (33, large - 33),
        (large / 2, large / 2),
    ];
    for (at, (head, body)) in sizes.into_iter().enumerate() {
        let lane = [Lane::Control, Lane::Data, Lane::Bulk][at % 3];
        trio.deliver(
            1,
            2,
            lane,
            Frame {
                head: part(head),
                body: part(body),
            },
        )
        .await?;
    }
    // Now in several directions at once.
    for (from, to) in [(2, 1), (3, 2), (1, 3), (1, 2)] {
        for lane in [Lane::Bulk, Lane::Data, Lane::Control] {
            trio.must_send(
                from,
                to,
                lane,
                frame(&format!("{from} to {to}"), &format!("{lane:?}")),
            )?;
        }
    }
    trio.until(QUIET_PERIOD, |_| false).await.map(drop)
}

/// Checks a recommended property beyond the guarantees: while a connection lasts, a lane keeps its
/// order and loses no frame.
///
/// # Errors
/// A description of the violation.
pub async fn order_within_a_lane<T: Transport>(
    make: &mut impl AsyncFnMut() -> [T; 3],
) -> Result<(), Broken> {
    const COUNT: usize = 300;
    let mut trio = Trio::attach(make().await, &cluster(), ORDER)?;
    for lane in [Lane::Control, Lane::Data, Lane::Bulk] {
        trio.link(1, 2).await?;
        trio.deliver(1, 2, lane, frame(&format!("{lane:?}"), "first"))
            .await?;
        let name = format!("{lane:?} in order");
        let unreachable = trio.unreachable(1);
        for number in 0..COUNT {
            trio.must_send(1, 2, lane, frame(&name, &number.to_string()))?;
        }
        let numbers = |trio: &Trio<T>| -> Vec<usize> {
            let matching = trio
                .arrived(1, 2)
                .filter(|frame| frame.head == name.as_bytes());
            matching
                .filter_map(|frame| std::str::from_utf8(&frame.body).ok()?.parse().ok())
                .collect()
        };
        let complete = trio
            .until(TIMEOUT, |trio| numbers(trio).len() >= COUNT)
            .await?;
        let numbers = numbers(&trio);
        let reordered = numbers.windows(2).find(|pair| pair[0] >= pair[1]);
        require(reordered.is_none(), ORDER, || {
            format!(
                "in the lane {lane:?}, a frame came behind a later one: {reordered:?} by their numbers"
            )
        })?;
        require(complete || trio.unreachable(1) > unreachable, ORDER, || {
            format!(
                "in the lane {lane:?}, {} of {COUNT} frames came, and no loss was reported",
                numbers.len()
            )
        })?;
    }
    Ok(())
}

/// Checks guarantee 4: a frame does not wait behind the frames of a lane with lower priority.
///
/// # Errors
/// A description of the violation.
pub async fn lanes<T: Transport>(make: &mut impl AsyncFnMut() -> [T; 3]) -> Result<(), Broken> {
    for (urgent, other) in [
        (Lane::Control, Lane::Data),
        (Lane::Control, Lane::Bulk),
        (Lane::Data, Lane::Bulk),
    ] {
        let mut is_last = position(make().await, urgent, other, 32).await? == Position::Last;
        // A transport on other threads may deliver frames as fast as they are sent, which leaves no
        // frame to overtake. More frames fill the receiver's buffers, so that the later ones wait.
        for count in [128, 512] {
            if is_last && position(make().await, urgent, other, count).await? == Position::Ahead {
                is_last = false;
            }
        }
        require(!is_last, LANES, || {
            format!("a frame in the lane {urgent:?} came behind all frames in the lane {other:?}")
        })?;
    }
    Ok(())
}

/// Where an urgent frame arrives among the frames that were sent before it.
#[derive(PartialEq, Eq)]
enum Position {
    /// Before at least one frame.
    Ahead,
    /// Behind all frames.
    Last,
    /// The missing frames may be lost, or the lane took only the frame that was being sent.
    Unknown,
}

/// Sends up to `count` frames in the lane `other`, and returns the position of a frame that is then
/// sent in the lane `urgent`.
async fn position<T: Transport>(
    ends: [T; 3],
    urgent: Lane,
    other: Lane,
    count: usize,
) -> Result<Position, Broken> {
    let mut trio = Trio::attach(ends, &cluster(), LANES)?;
    trio.link(1, 2).await?;
    let bytes = trio.frame_bytes_max(1).saturating_sub(64).min(LARGE / 2);
    let body = Bytes::from(vec![7; bytes]);
    let numbered = |number: usize| Frame {
        head: Bytes::from(number.to_string()),
        body: body.clone(),
    };
    let mut waiting = 0;
    while waiting < count && trio.send(1, 2, other, numbered(waiting)).is_ok() {
        waiting += 1;
    }
    let first = frame("urgent", "");
    trio.must_send(1, 2, urgent, first.clone())?;
    let has_arrived = trio
        .until(TIMEOUT, |trio| {
            trio.arrived(1, 2).any(|frame| *frame == first)
        })
        .await?;
    require(has_arrived, LANES, || {
        format!("a frame in the lane {urgent:?} did not arrive with {other:?} filled")
    })?;
    let arrived = |trio: &Trio<T>| {
        trio.arrived(1, 2)
            .filter(|frame| frame.body == body)
            .count()
    };
    let before = arrived(&trio);
    if waiting >= 2 && before >= waiting {
        Ok(Position::Last)
    } else if trio
        .until(QUIET_PERIOD, |trio| arrived(trio) > before)
        .await?
    {
        Ok(Position::Ahead)
    } else {
        Ok(Position::Unknown)
    }
}

/// Checks that sending to a node without a known address returns [`SendError::UnknownPeer`].
///
/// # Errors
/// A description of the violation.
pub async fn unknown_peer<T: Transport>(
    make: &mut impl AsyncFnMut() -> [T; 3],
) -> Result<(), Broken> {
    let mut trio = Trio::attach(make().await, &cluster(), UNKNOWN_PEER)?;
    trio.link(1, 2).await?;
    let result = trio.send(1, 99, Lane::Control, frame("to nobody", ""));
    require(result == Err(SendError::UnknownPeer), UNKNOWN_PEER, || {
        format!("a frame to node 99, which has no address, was answered with {result:?}")
    })
}

/// Checks guarantee 3: every lane's queue is bounded, and reports when it is full or a frame is too
/// large. The link keeps working afterwards.
///
/// # Errors
/// A description of the violation.
pub async fn bounded<T: Transport>(make: &mut impl AsyncFnMut() -> [T; 3]) -> Result<(), Broken> {
    for lane in [Lane::Control, Lane::Data, Lane::Bulk] {
        let mut trio = Trio::attach(make().await, &cluster(), BOUNDED)?;
        trio.link(1, 2).await?;
        let frame_bytes_max = trio.frame_bytes_max(1);
        if frame_bytes_max < QUEUE_BYTES_MAX / 4 {
            let result = trio.send(
                1,
                2,
                lane,
                Frame {
                    head: Bytes::new(),
                    body: Bytes::from(vec![0; frame_bytes_max + 1]),
                },
            );
            // The transport may accept the frame, because other members may have a higher limit.
            require(
                matches!(result, Ok(()) | Err(SendError::TooLarge)),
                BOUNDED,
                || {
                    format!(
                        "a frame of {} bytes, with a limit of {frame_bytes_max}, made `send` return {result:?}",
                        frame_bytes_max + 1
                    )
                },
            )?;
        }
        let fill = Frame {
            head: Bytes::new(),
            body: Bytes::from(vec![1; frame_bytes_max.min(LARGE)]),
        };
        let mut accepted_bytes = 0;
        let full = loop {
            match trio.send(1, 2, lane, fill.clone()) {
                Ok(()) => accepted_bytes += fill.len(),
                Err(error) => break error,
            }
            require(accepted_bytes < QUEUE_BYTES_MAX, BOUNDED, || {
                format!(
                    "the lane {lane:?} took {accepted_bytes} bytes that were not received, and had no limit"
                )
            })?;
        };
        require(full == SendError::Full, BOUNDED, || {
            format!("the lane {lane:?} was full, and `send` returned {full:?}")
        })?;
        trio.link(1, 2).await?;
    }
    Ok(())
}

/// Checks guarantee 5: frames from another cluster or engine never arrive.
///
/// # Errors
/// A description of the violation.
pub async fn foreign_peers_are_refused<T: Transport>(
    make: &mut impl AsyncFnMut() -> [T; 3],
) -> Result<(), Broken> {
    let mut trio = Trio::attach(make().await, &foreign_identities(), FOREIGN_PEERS)?;
    for _ in 0..3 {
        send_between_all(&mut trio).await?;
    }
    Ok(())
}

/// Checks guarantee 5: the rejection of another cluster or engine is reported, with a reason.
///
/// # Errors
/// A description of the violation.
pub async fn refusals_are_reported<T: Transport>(
    make: &mut impl AsyncFnMut() -> [T; 3],
) -> Result<(), Broken> {
    let mut trio = Trio::attach(make().await, &foreign_identities(), FOREIGN_PEERS)?;
    let are_reported = |trio: &Trio<T>| {
        let is_reported =
            |a: u64, b: u64| !trio.refused(a).is_empty() || !trio.refused(b).is_empty();
        is_reported(1, 2) && is_reported(1, 3)
    };
    for _ in 0..TIMEOUT.as_millis() / QUIET_PERIOD.as_millis() {
        send_between_all(&mut trio).await?;
        if are_reported(&trio) {
            break;
        }
    }
    require(are_reported(&trio), FOREIGN_PEERS, || {
        "foreign peers were rejected, but no `TransportEvent::Refused` reported the rejection"
            .to_owned()
    })?;
    let has_empty_reason = (1..=3)
        .flat_map(|node| trio.refused(node))
        .any(|reason| reason.trim().is_empty());
    require(!has_empty_reason, FOREIGN_PEERS, || {
        "a refusal gives no reason".to_owned()
    })
}

/// Returns three identities, each pair of which differs in cluster or engine.
fn foreign_identities() -> [Identity; 3] {
    let [one, two, three] = cluster();
    let other = ClusterName::new("another").expect("a name of 7 bytes");
    [
        one,
        Identity {
            cluster: other,
            ..two
        },
        Identity {
            engine: EngineName("another"),
            ..three
        },
    ]
}

/// Sends frames between all nodes, and checks that no frame arrives.
async fn send_between_all<T: Transport>(trio: &mut Trio<T>) -> Result<(), Broken> {
    for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
        for lane in [Lane::Control, Lane::Data, Lane::Bulk] {
            // `send` may accept or reject the frame.
            let _ = trio.send(from, to, lane, frame("from a foreign peer", ""));
        }
    }
    let arrived = trio
        .until(QUIET_PERIOD, |trio| {
            (1..=3).any(|node| trio.arrivals(node) > 0)
        })
        .await?;
    require(!arrived, FOREIGN_PEERS, || {
        let node = (1..=3).find(|node| trio.arrivals(*node) > 0).map(NodeId);
        format!("a frame of another cluster or engine arrived at {node:?}")
    })
}
