//! How far a start is, for those who ask the HTTP port.
//!
//! Owns: what is waited for, and the broker and its console once it serves. Never: waits.

use std::sync::{Arc, OnceLock};

use ottla_console::Console;
use parking_lot::Mutex;

use crate::services::Services;

/// A broker that is on its way.
#[derive(Debug)]
pub(crate) struct Startup {
    awaited: Mutex<String>,
    services: OnceLock<Arc<Services>>,
    console: OnceLock<Arc<Console>>,
}

impl Startup {
    pub(crate) fn new(awaited: &str) -> Arc<Self> {
        let awaited = Mutex::new(awaited.to_owned());
        Arc::new(Self { awaited, services: OnceLock::new(), console: OnceLock::new() })
    }

    /// The start goes on, and waits for something else.
    pub(crate) fn awaits(&self, what: impl Into<String>) {
        *self.awaited.lock() = what.into();
    }

    /// The broker serves clients.
    pub(crate) fn ended(&self, services: &Arc<Services>) {
        // A broker starts once.
        let _first = self.services.set(Arc::clone(services));
    }

    /// People may look.
    pub(crate) fn opened(&self, console: Console) -> Arc<Console> {
        Arc::clone(self.console.get_or_init(|| Arc::new(console)))
    }

    /// The console, where there is one.
    pub(crate) fn console(&self) -> Option<&Console> {
        self.console.get().map(Arc::as_ref)
    }

    /// The broker.
    ///
    /// # Errors
    /// What is waited for, while there is none.
    pub(crate) fn services(&self) -> Result<&Arc<Services>, String> {
        self.services.get().ok_or_else(|| self.awaited.lock().clone())
    }
}
