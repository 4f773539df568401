//! Captures the log output of all brokers in this process, for tests that check it.
//!
//! It installs the process's global subscriber on first use, and keeps every line.

use std::io::Write;
use std::sync::{Mutex, Once, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tracing_subscriber::filter::LevelFilter;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());
/// Notified for each log line.
static NEW_LINE: Notify = Notify::const_new();

struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
        NEW_LINE.notify_waiters();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Starts capturing logs at this level and above. Only the first call has an effect.
pub fn init(level: LevelFilter) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        tracing_subscriber::fmt().with_max_level(level).with_writer(|| LogWriter).init();
    });
}

/// Everything captured so far.
#[must_use]
pub fn text() -> String {
    let log = LOG.lock().unwrap_or_else(PoisonError::into_inner);
    String::from_utf8_lossy(&log).into_owned()
}

/// Waits until one log line contains all these parts.
///
/// # Panics
/// On timeout.
pub async fn wait_for_line(parts: &[&str]) {
    let found = async {
        loop {
            let new_line = NEW_LINE.notified();
            if text().lines().any(|line| parts.iter().all(|part| line.contains(part))) {
                return;
            }
            new_line.await;
        }
    };
    let found = tokio::time::timeout(WAIT_TIMEOUT, found).await;
    assert!(found.is_ok(), "{parts:?} is not among\n{}", text());
}
