//! [`BlockingPool`]: runs CPU-heavy jobs that would block the node's task.

use std::sync::Arc;
use std::thread::available_parallelism;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tonic::Status;

/// Limits a kind of blocking job to half of the processors, so that such requests cannot starve all
/// others.
pub(crate) struct BlockingPool(Arc<Semaphore>);

impl Default for BlockingPool {
    fn default() -> Self {
        let permits = available_parallelism().map_or(1, |processors| processors.get().div_ceil(2));
        Self(Arc::new(Semaphore::new(permits)))
    }
}

impl BlockingPool {
    /// Waits for a permit and runs `work` on a blocking thread. The permit is held until `work`
    /// returns, even if this future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let permit = self
            .0
            .clone()
            .acquire_owned()
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        let done = spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await
            .map_err(|error| Status::internal(format!("a blocking job failed: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn cancelled_job_holds_permit_until_finished() {
        let pool = BlockingPool(Arc::new(Semaphore::new(1)));
        let (end, ended) = mpsc::channel::<()>();
        assert!(pool.run(move || ended.recv()).now_or_never().is_none());
        assert_eq!(pool.0.available_permits(), 0);
        drop(end);
        pool.run(|| ()).await.unwrap();
    }
}
