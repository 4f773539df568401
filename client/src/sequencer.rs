//! Runs requests one at a time and in order, even if a caller stops waiting for its request.
//!
//! It never retries or aborts a request. Invariant: a request starts only after the previous one has
//! completed.
//!
//! Offset commits need this. Dropping a commit abandons its connection, and a broker does not order requests
//! across connections, so older offsets could overwrite newer ones. A request runs as a task, because one
//! that nobody polls would block the heartbeats behind it on its connection.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Sequencer(Arc<Mutex<()>>);

impl Sequencer {
    pub(crate) async fn run<T: Send + 'static>(&self, request: BoxFuture<'static, T>) -> T {
        let turn = Arc::clone(&self.0).lock_owned().await;
        let task = tokio::spawn(async move {
            let _turn = turn;
            request.await
        });
        match task.await.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(outcome) => outcome,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and drops the caller too.
            Err(Err(_)) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, poll};
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_cancelled_request_completes_by_itself_and_before_the_next_starts() {
        let sequencer = Sequencer::default();
        let ((respond, response), (end, mut ended)) = (oneshot::channel(), oneshot::channel());
        let first = async { end.send(response.await) };
        assert!(sequencer.run(first.boxed()).now_or_never().is_none());
        let mut second = Box::pin(sequencer.run(async {}.boxed()));
        for _ in 0..3 {
            assert!(poll!(&mut second).is_pending());
            tokio::task::yield_now().await;
        }
        drop(second);
        respond.send("response").unwrap();
        tokio::task::yield_now().await;
        assert_eq!(ended.try_recv(), Ok(Ok("response")));
    }
}
