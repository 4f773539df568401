//! Detects when a server must shut down: SIGTERM, SIGINT, SIGHUP and `--exit-with-parent`.
//!
//! It also raises the open file limit. The broker drains its connections itself.
//! Invariant: stdin is read only with `--exit-with-parent`.
//!
//! SIGHUP stops the broker as it stops a JVM, unless it was ignored at startup, as under `nohup`.

use std::fmt;
use std::io;
use std::time::Duration;

use rustix::fs::{FileType, fstat};
use rustix::process::{Pid, Resource, Rlimit, getppid, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use crate::signals::{hangup_signal, recv_signal};

/// How often the parent process is polled, in case there is no pipe to it.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Why the server stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ShutdownReason {
    Terminated,
    Interrupted,
    HungUp,
    ParentGone,
}

impl fmt::Display for ShutdownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Terminated => "SIGTERM",
            Self::Interrupted => "SIGINT",
            Self::HungUp => "SIGHUP",
            Self::ParentGone => "the parent process is gone",
        })
    }
}

/// The process that started this one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Parent(Option<Pid>);

impl Parent {
    pub(super) fn current() -> Self {
        Self(getppid())
    }

    fn has_exited(self) -> bool {
        getppid() != self.0
    }
}

#[derive(Debug)]
pub(super) struct ShutdownListener {
    terminate: Signal,
    interrupt: Signal,
    /// `None` if SIGHUP is ignored, because a handler would override that.
    hangup: Option<Signal>,
    parent: Option<Parent>,
    stdin: Option<oneshot::Receiver<()>>,
}

impl ShutdownListener {
    /// Registers the signal handlers. Call this before any slow work.
    pub(super) fn listen(parent: Option<Parent>) -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: hangup_signal().map(signal).transpose()?,
            parent,
            stdin: parent.and_then(|_| watch_stdin()),
        })
    }

    /// Waits for a signal or the parent's exit. Cancel-safe: no event is lost if the future is dropped.
    pub(super) async fn wait(&mut self) -> ShutdownReason {
        let Self { terminate, interrupt, hangup, parent, stdin } = self;
        tokio::select! {
            _ = terminate.recv() => ShutdownReason::Terminated,
            _ = interrupt.recv() => ShutdownReason::Interrupted,
            () = recv_signal(hangup) => ShutdownReason::HungUp,
            () = wait_for_parent_exit(*parent, stdin) => ShutdownReason::ParentGone,
        }
    }

    /// Waits for a signal.
    pub(super) async fn wait_for_signal(&mut self) -> ShutdownReason {
        tokio::select! {
            _ = self.terminate.recv() => ShutdownReason::Terminated,
            _ = self.interrupt.recv() => ShutdownReason::Interrupted,
            () = recv_signal(&mut self.hangup) => ShutdownReason::HungUp,
        }
    }
}

async fn wait_for_parent_exit(parent: Option<Parent>, stdin: &mut Option<oneshot::Receiver<()>>) {
    let Some(parent) = parent else { return std::future::pending().await };
    let closed = async {
        match stdin {
            Some(closed) => {
                closed.await.ok();
            }
            None => std::future::pending().await,
        }
    };
    let orphaned = async {
        let mut ticks = tokio::time::interval(PARENT_POLL_INTERVAL);
        while !parent.has_exited() {
            ticks.tick().await;
        }
    };
    tokio::select! {
        () = closed => {}
        () = orphaned => {}
    }
}

/// Returns a receiver that completes when the pipe on stdin is closed. Returns `None` for a file, a terminal
/// or `/dev/null`, whose EOF does not mean that the parent exited.
fn watch_stdin() -> Option<oneshot::Receiver<()>> {
    let stat = fstat(io::stdin()).ok()?;
    if !matches!(FileType::from_raw_mode(stat.st_mode), FileType::Fifo | FileType::Socket) {
        return None;
    }
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        // A read error counts as a closed pipe.
        io::copy(&mut io::stdin().lock(), &mut io::sink()).ok();
        sender.send(()).ok();
    });
    Some(receiver)
}

/// Raises the soft limit of open files to the hard one: logs and connections need many.
pub(super) fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    for wanted in higher_file_limits(&limit) {
        match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit }) {
            Ok(()) => return,
            Err(error) => tracing::debug!(%error, wanted, "cannot raise the open file limit"),
        }
    }
}

/// The soft limits to try, highest first. `None` in `limit` means unlimited.
///
/// macOS reports an unlimited hard limit, but may refuse a soft one above `kern.maxfilesperproc`.
fn higher_file_limits(limit: &Rlimit) -> impl Iterator<Item = u64> {
    const IF_UNLIMITED: u64 = 1 << 20;
    std::iter::successors(limit.maximum.or(Some(IF_UNLIMITED)), |refused| Some(refused / 2))
        .take_while(|wanted| limit.current.is_some_and(|current| current < *wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_limit_is_raised_to_a_finite_number_and_never_lowered() {
        let tried =
            |current, maximum| Vec::from_iter(higher_file_limits(&Rlimit { current, maximum }));
        assert_eq!(tried(Some(1_024), Some(4_096)), [4_096, 2_048]);
        assert_eq!(tried(Some(256), None)[..2], [1 << 20, 1 << 19]);
        for (current, maximum) in [(Some(64), Some(64)), (Some(1 << 21), None), (None, None)] {
            assert!(tried(current, maximum).is_empty(), "{current:?} of {maximum:?}");
        }
    }

    #[test]
    fn the_parent_of_the_test_is_alive() {
        assert!(!Parent::current().has_exited());
        assert!(Parent(None).has_exited(), "a test always has a parent");
    }
}
