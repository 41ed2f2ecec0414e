//! Tests of flow control: `Window` and `FlowLimits`.

use quorate_consensus_api::{FlowLimits, Index, StartError};
use quorate_engine::Window;

/// Returns a window with the frames 3 to 4, of 10 bytes, and 5 to 9, of 20 bytes.
fn with_2_frames() -> Window {
    let mut window = Window::default();
    window.push(Index(3), Index(4), 10);
    window.push(Index(5), Index(9), 20);
    window
}

#[test]
fn lose_all_returns_first_index_to_resend() {
    let mut window = with_2_frames();
    assert_eq!(window.lose_all(), Some(Index(3)));
    assert_eq!((window.lose_all(), window.bytes()), (None, 0));
}

#[test]
fn flow_limits_that_allow_no_frame_are_rejected() {
    let check = |inflight_frames_max, inflight_bytes_max| {
        FlowLimits {
            inflight_frames_max,
            inflight_bytes_max,
            ..FlowLimits::default()
        }
        .check()
    };
    assert!(check(1, 1).is_ok());
    for result in [check(0, 1), check(1, 0)] {
        assert!(matches!(
            result,
            Err(StartError::Options { field: "flow", .. })
        ));
    }
}
