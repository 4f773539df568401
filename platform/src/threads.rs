//! Tells a runtime's workers from its other threads, and wakes an idle worker to serve clients and peer links
//! while another one is blocked.

use std::cell::Cell;
use std::sync::Arc;

use tokio::runtime::{Handle, RuntimeFlavor};

thread_local! {
    static OFF_WORKER: Cell<bool> = const { Cell::new(false) };
}

/// Runs `step` on a thread that holds no worker, such as one of `spawn_blocking`.
pub fn off_worker<T>(step: impl FnOnce() -> T) -> T {
    let _restore = RestoreOffWorker(OFF_WORKER.replace(true));
    step()
}

/// Whether this thread is known to hold no worker, so that it may block.
#[inline]
#[must_use]
pub fn is_off_worker() -> bool {
    OFF_WORKER.get()
}

struct RestoreOffWorker(bool);

impl Drop for RestoreOffWorker {
    fn drop(&mut self) {
        OFF_WORKER.set(self.0);
    }
}

/// Returns a function that wakes another worker of this runtime, or `None` if there is no other. Only one
/// worker polls the sockets at a time. If it blocks, for example on a disk, the others stay asleep.
#[must_use]
pub fn worker_waker() -> Option<Arc<dyn Fn() + Send + Sync>> {
    let runtime = Handle::try_current().ok()?;
    let has_others = runtime.runtime_flavor() == RuntimeFlavor::MultiThread
        && runtime.metrics().num_workers() > 1;
    // A worker woken for a task looks for more work, and then polls the sockets.
    has_others.then(|| Arc::new(move || drop(runtime.spawn(async {}))) as _)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::mpsc::channel;

    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// A connection whose other end is outside the runtime.
    async fn connection(listener: &TcpListener) -> (TcpStream, std::net::TcpStream) {
        let address = listener.local_addr().expect("an address");
        let far = std::thread::spawn(move || std::net::TcpStream::connect(address));
        let (near, _) = listener.accept().await.expect("a connection");
        (near, far.join().expect("it ends").expect("it connects"))
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn another_worker_serves_clients_while_one_is_blocked() {
        let wake_worker = worker_waker().expect("two threads");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (mut first, mut far_first) = connection(&listener).await;
        let (mut second, mut far_second) = connection(&listener).await;
        let ((blocked, is_blocked), (free, is_free)) = (channel(), channel());
        tokio::spawn(async move {
            // This blocks the worker that polls the sockets.
            first.read_u8().await.expect("a byte");
            blocked.send(()).expect("the receiver is open");
            is_free.recv().expect("the sender is open");
        });
        let served = tokio::spawn(async move { second.read_u8().await.expect("a byte") });
        let test = std::thread::spawn(move || {
            far_first.write_all(&[1]).expect("the write succeeds");
            is_blocked.recv().expect("the thread is blocked");
            far_second.write_all(&[2]).expect("the write succeeds");
            wake_worker();
            while !served.is_finished() {
                std::thread::yield_now();
            }
            free.send(()).expect("it waits");
        });
        let ended = tokio::task::spawn_blocking(move || test.join()).await.expect("it ends");
        ended.expect("the second client was served");
    }
}
