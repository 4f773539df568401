//! Runs async work on a detached thread with its own runtime.
//!
//! The thread is independent of its caller and is never joined. It ends without notice when the process
//! exits.

use std::io;

use tokio::sync::oneshot;

/// Starts `work` and returns a receiver for its result. Dropping the receiver does not cancel the work.
pub(crate) fn spawn_detached<T: Send + 'static>(
    work: impl AsyncFnOnce() -> T + Send + 'static,
) -> io::Result<oneshot::Receiver<T>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new().name("ottla-control".to_owned()).spawn(move || {
        let _ignored = sender.send(runtime.block_on(work()));
    })?;
    Ok(receiver)
}
