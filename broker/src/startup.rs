//! Tracks startup progress for the HTTP server.
//!
//! Holds a description of what startup is waiting for, and later the broker's services and console. It never
//! waits itself.

use std::sync::{Arc, OnceLock};

use ottla_console::Console;
use parking_lot::Mutex;

use crate::services::Services;

/// The progress of a starting broker.
#[derive(Debug)]
pub(crate) struct StartupProgress {
    waiting_for: Mutex<String>,
    services: OnceLock<Arc<Services>>,
    console: OnceLock<Arc<Console>>,
}

impl StartupProgress {
    pub(crate) fn new(waiting_for: &str) -> Arc<Self> {
        let waiting_for = Mutex::new(waiting_for.to_owned());
        Arc::new(Self { waiting_for, services: OnceLock::new(), console: OnceLock::new() })
    }

    /// Records what startup is waiting for now.
    pub(crate) fn set_waiting_for(&self, what: impl Into<String>) {
        *self.waiting_for.lock() = what.into();
    }

    /// Records that the broker now serves clients.
    pub(crate) fn finish(&self, services: &Arc<Services>) {
        // A broker starts once.
        let _first = self.services.set(Arc::clone(services));
    }

    /// Makes the console available.
    pub(crate) fn set_console(&self, console: Console) -> Arc<Console> {
        Arc::clone(self.console.get_or_init(|| Arc::new(console)))
    }

    /// The console, if it is available.
    pub(crate) fn console(&self) -> Option<&Console> {
        self.console.get().map(Arc::as_ref)
    }

    /// The broker's services.
    ///
    /// # Errors
    /// During startup, a description of what it is waiting for.
    pub(crate) fn services(&self) -> Result<&Arc<Services>, String> {
        self.services.get().ok_or_else(|| self.waiting_for.lock().clone())
    }
}
