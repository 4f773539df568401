//! Signal handling for commands: SIGINT (Ctrl-C), SIGTERM (from `timeout`, services and containers) and
//! SIGHUP.
//!
//! Each command does its own cleanup, and [`Interrupt`] limits how long that takes.
//! Invariant: if SIGHUP is ignored at startup, as under `nohup`, it stays ignored.

use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, Shared};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::exit::Exit;
use crate::failure::Failure;

/// The poll interval while the other thread holds the output lock.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time from a signal to the forced exit; shorter than the timeout of `docker stop`.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The part of `EXIT_TIMEOUT` that is for cleanup. The rest is for printing the report.
const GRACE_PERIOD: Duration = Duration::from_millis(4_500);
/// Signals this close together count as one, because `timeout` signals both its child and the process group.
const REPEAT_WINDOW: Duration = Duration::from_millis(200);
/// How much later than the other processes of a pipeline this one may notice a signal to all of them.
const DELIVERY_WINDOW: Duration = Duration::from_millis(100);

/// Remembers a signal for the rest of a command, so that none is lost between two waits.
pub(crate) struct Interrupt {
    received: Shared<BoxFuture<'static, Instant>>,
    grace_ended: Shared<BoxFuture<'static, ()>>,
}

impl Interrupt {
    /// A signal that arrives within `DELIVERY_WINDOW`.
    #[cfg(test)]
    pub(crate) fn late() -> Self {
        let received = sleep(DELIVERY_WINDOW / 2).map(|()| Instant::now()).boxed().shared();
        Self { received, grace_ended: std::future::pending::<()>().boxed().shared() }
    }

    /// Installs the handlers. From now on the process exits within `EXIT_TIMEOUT` of a signal.
    pub(crate) fn install() -> Result<Self, Failure> {
        let received = shutdown_signal().map(|()| Instant::now()).boxed().shared();
        spawn_exit_timer()
            .map_err(|error| Failure::new("RUNTIME", error.to_string(), Exit::ItemFailed))?;
        let grace_ended = received.clone().then(grace_period).boxed().shared();
        Ok(Self { received, grace_ended })
    }

    /// Completes once a signal has arrived, also if that was before this call.
    pub(crate) async fn received(&self) {
        self.received.clone().await;
    }

    pub(crate) fn has_arrived(&self) -> bool {
        self.received().now_or_never().is_some()
    }

    /// Whether a signal has arrived, or does within `DELIVERY_WINDOW`.
    pub(crate) async fn arrives_soon(&self) -> bool {
        timeout(DELIVERY_WINDOW, self.received()).await.is_ok()
    }

    /// Runs `work`, and cancels it at a signal.
    pub(crate) fn until_signal<F: Future>(
        &self,
        work: F,
    ) -> impl Future<Output = Result<F::Output, Failure>> {
        run_until(self.received.clone(), Box::pin(work))
    }

    /// Runs `work`, and cancels it when the grace period after a signal ends. All calls share one period.
    pub(crate) fn with_grace<F: Future>(
        &self,
        work: F,
    ) -> impl Future<Output = Result<F::Output, Failure>> {
        run_until(self.grace_ended.clone(), Box::pin(work))
    }
}

async fn run_until<F: Future>(stop: impl Future, work: F) -> Result<F::Output, Failure> {
    tokio::select! {
        biased;
        _ = stop => Err(Failure::interrupted()),
        output = work => Ok(output),
    }
}

/// Completes `GRACE_PERIOD` after the first signal, or at a second one.
async fn grace_period(first_signal: Instant) {
    sleep_until(first_signal + REPEAT_WINDOW).await;
    timeout_at(first_signal + GRACE_PERIOD, shutdown_signal()).await.ok();
}

/// Ends the process `EXIT_TIMEOUT` after a signal. It has its own thread and prints nothing, because the
/// command's thread may be blocked on stdout or stderr.
fn spawn_exit_timer() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Register before spawning the thread, so that no signal is missed.
    let guard = runtime.enter();
    let signalled = shutdown_signal();
    drop(guard);
    std::thread::spawn(move || {
        runtime.block_on(async {
            signalled.await;
            sleep(EXIT_TIMEOUT).await;
        });
        std::process::exit(Exit::Interrupted.code().into());
    });
    Ok(())
}

/// Completes at the first SIGINT, SIGTERM or SIGHUP after this call, even if it arrives before the first
/// poll. For commands that clean up before they exit.
pub(crate) fn shutdown_signal() -> impl Future<Output = ()> {
    let kinds = [Some(SignalKind::interrupt()), Some(SignalKind::terminate()), hangup_signal()];
    let [mut interrupt, mut terminate, mut hang_up] = kinds.map(|kind| signal(kind?).ok());
    async move {
        tokio::select! {
            () = recv_signal(&mut interrupt) => {}
            () = recv_signal(&mut terminate) => {}
            () = recv_signal(&mut hang_up) => {}
        }
    }
}

pub(crate) async fn recv_signal(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => {
            signal.recv().await;
        }
        None => std::future::pending().await,
    }
}

/// SIGHUP, unless the process was started with it ignored, because a handler would override that.
#[allow(unsafe_code, reason = "no dependency can read a signal's disposition")]
pub(crate) fn hangup_signal() -> Option<SignalKind> {
    // SAFETY: all zeros are a valid `sigaction`, and with a null action the call only fills it in.
    let is_ignored = unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut current) != 0
            || current.sa_sigaction == libc::SIG_IGN
    };
    (!is_ignored).then(SignalKind::hangup)
}

/// A lock that lets either the command or the Ctrl-C handler write the final output.
#[derive(Clone, Debug, Default)]
pub(crate) struct OutputLock(Arc<AtomicBool>);

impl OutputLock {
    /// Blocks until the lock is acquired. If the other thread holds it, the process is about to exit.
    pub(crate) fn acquire(&self) {
        while self.0.swap(true, Ordering::AcqRel) {
            std::thread::park_timeout(LOCK_POLL_INTERVAL);
        }
    }

    pub(crate) fn release(&self) {
        self.0.store(false, Ordering::Release);
    }
}

/// On Ctrl-C, calls `on_interrupt` and exits the process. A dedicated thread waits for the signal, because
/// the command may be blocked on a file or on terminal input.
pub(crate) fn exit_on_ctrl_c(
    output_lock: OutputLock,
    on_interrupt: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    // Register before spawning the thread, so that no signal is missed.
    let mut interrupt = runtime.block_on(async { signal(SignalKind::interrupt()) })?;
    std::thread::spawn(move || {
        runtime.block_on(interrupt.recv());
        output_lock.acquire();
        on_interrupt();
        let mut err = io::stderr();
        if err.is_terminal() {
            // End the prompt or progress line, so that the shell starts on a new line.
            writeln!(err).ok();
        }
        std::process::exit(Exit::Interrupted.code().into());
    });
    Ok(())
}
