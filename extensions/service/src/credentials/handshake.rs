//! Throttles TLS handshakes, which may run on the same thread as the node.
//!
//! A signature with a long RSA key takes milliseconds. Without throttling, 1,000 clients that
//! connect at once would delay heartbeats.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use tokio::sync::Mutex;
use tokio::task::yield_now;

/// Runs `handshake`. Before each poll, acquires `lock` and yields, so that other ready tasks run
/// between any two handshake steps.
pub async fn throttled<F: Future>(lock: &Mutex<()>, handshake: F) -> F::Output {
    let mut handshake = pin!(handshake);
    loop {
        let mut guard = Some(lock.lock().await);
        yield_now().await;
        let step = poll_fn(|cx| {
            if guard.is_none() {
                return Poll::Ready(None); // woken for the next step
            }
            let step = handshake.as_mut().poll(cx);
            guard = None;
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
    async fn throttled_handshakes_let_other_tasks_run() {
        let lock = Arc::new(Mutex::new(()));
        let steps = Arc::new(std::sync::Mutex::new(String::new()));
        let step = |name| {
            let steps = steps.clone();
            move || steps.lock().expect("the lock is not poisoned").push(name)
        };
        let mut handshakes = JoinSet::new();
        for _ in 0..10 {
            let lock = lock.clone();
            let sign = step('h');
            handshakes.spawn(async move { throttled(&lock, async { sign() }).await });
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
        let steps = steps.lock().expect("the lock is not poisoned");
        assert_eq!(steps.matches('h').count(), 10);
        // Two tasks that yield at the same time resume in either order.
        assert!(!steps.contains("hhh"), "{steps}");
    }
}
