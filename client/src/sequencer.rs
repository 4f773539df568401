//! Runs requests one at a time and in order, even if a caller stops waiting for its request.
//!
//! The sequencer holds the in-flight request, and never retries or aborts it. Invariant: a request starts
//! only after the previous one has completed.
//!
//! Offset commits need this. Dropping a commit abandons its connection, and a broker does not order requests
//! across connections, so older offsets could overwrite newer ones.

use std::fmt;
use std::future::Future;
use std::pin::Pin;

use tokio::sync::Mutex;

type RequestFuture<T> = Pin<Box<dyn Future<Output = T>>>;

pub(crate) struct Sequencer<T>(Mutex<Option<RequestFuture<T>>>);

impl<T> Default for Sequencer<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T> fmt::Debug for Sequencer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sequencer")
    }
}

impl<T> Sequencer<T> {
    /// Runs a request after the previous one. If the caller is cancelled, the next call drives the request to
    /// completion.
    pub(crate) async fn run(&self, request: impl Future<Output = T> + 'static) -> T {
        let mut in_flight = self.0.lock().await;
        if let Some(abandoned) = in_flight.as_mut() {
            abandoned.await;
        }
        let outcome = in_flight.insert(Box::pin(request)).await;
        *in_flight = None;
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_cancelled_request_completes_before_the_next_starts() {
        let (sequencer, ended) = (Sequencer::default(), Rc::new(RefCell::new(Vec::new())));
        let (respond, response) = oneshot::channel::<()>();
        let first = {
            let ended = Rc::clone(&ended);
            async move {
                response.await.ok();
                ended.borrow_mut().push("first");
            }
        };
        tokio::select! {
            biased;
            () = sequencer.run(first) => panic!("it has no answer yet"),
            () = std::future::ready(()) => {}
        }
        let second = {
            let ended = Rc::clone(&ended);
            async move { ended.borrow_mut().push("second") }
        };
        let answering = async {
            assert!(ended.borrow().is_empty());
            respond.send(()).expect("the first request still waits");
        };
        tokio::join!(biased; sequencer.run(second), answering);
        assert_eq!(*ended.borrow(), ["first", "second"]);
    }
}
