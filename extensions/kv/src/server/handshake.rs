//! [`in_turn`]: TLS handshakes on the thread that the node runs on as well. One of its steps signs, which takes milliseconds with a long RSA
//! key; a thousand clients that connect at once would keep the node from its heartbeats.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use tokio::sync::Mutex;
use tokio::task::yield_now;

/// Carries a handshake out. Each of its steps waits until everything else that is ready has had a turn.
pub async fn in_turn<F: Future>(turns: &Mutex<()>, handshake: F) -> F::Output {
    let mut handshake = pin!(handshake);
    loop {
        let mut turn = Some(turns.lock().await);
        yield_now().await;
        let step = poll_fn(|cx| {
            if turn.is_none() {
                return Poll::Ready(None); // woken for the next step
            }
            let step = handshake.as_mut().poll(cx);
            turn = None;
            step.map(Some)
        });
        if let Some(done) = step.await {
            return done;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn the_node_has_a_turn_after_each_handshake() {
        let (turns, steps) = (Arc::new(Mutex::new(())), Arc::new(std::sync::Mutex::new(String::new())));
        let step = |name| {
            let steps = steps.clone();
            move || steps.lock().expect("nobody panics").push(name)
        };
        let mut handshakes = JoinSet::new();
        for _ in 0..10 {
            let (turns, sign) = (turns.clone(), step('h'));
            handshakes.spawn(async move { in_turn(&turns, async { sign() }).await });
        }
        let beat = step('n');
        let node = tokio::spawn(async move {
            loop {
                beat();
                yield_now().await;
            }
        });
        while handshakes.join_next().await.is_some() {}
        node.abort();
        let steps = steps.lock().expect("nobody panics");
        assert_eq!(steps.matches('h').count(), 10);
        // Two tasks that yield at the same time resume in either order.
        assert!(!steps.contains("hhh"), "{steps}");
    }
}
