//! A connection that another thread can shut down.
//!
//! Gives access to the socket while its serving thread is blocked, without a second descriptor per
//! connection.
//! Invariant: the shared descriptor is cleared before the socket is closed.

use std::net::Shutdown;
use std::ops::{Deref, DerefMut};
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::stream::Stream;

/// Derefs to its stream, which must not be replaced.
#[derive(Debug)]
pub struct Interruptible {
    stream: Stream,
    descriptor: Arc<Mutex<Option<RawFd>>>,
}

impl Interruptible {
    #[must_use]
    pub fn new(stream: Stream) -> Self {
        let mut inner = &stream;
        while let Stream::Wrapped(outer) = inner {
            inner = outer.wrapped();
        }
        let descriptor = Arc::new(Mutex::new(inner.socket().map(AsRawFd::as_raw_fd)));
        Self { stream, descriptor }
    }

    /// A function that shuts the socket down, if it is still open.
    #[allow(unsafe_code, reason = "a safe handle would take a second descriptor")]
    pub fn interrupter(&self) -> impl Fn() + Send + use<> {
        let descriptor = Arc::clone(&self.descriptor);
        move || {
            let guard = descriptor.lock();
            let Some(raw) = *guard else { return };
            // SAFETY: the socket is closed only after `drop` has taken the lock that is held here.
            let socket = unsafe { BorrowedFd::borrow_raw(raw) };
            let _already_reset = socket2::SockRef::from(&socket).shutdown(Shutdown::Both);
        }
    }
}

impl Drop for Interruptible {
    fn drop(&mut self) {
        *self.descriptor.lock() = None;
    }
}

impl Deref for Interruptible {
    type Target = Stream;

    fn deref(&self) -> &Stream {
        &self.stream
    }
}

impl DerefMut for Interruptible {
    fn deref_mut(&mut self) -> &mut Stream {
        &mut self.stream
    }
}
