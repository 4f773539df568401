//! `ottla dev --apply`: applies files to the new brokers before they report that they are ready.
//!
//! It connects as the test controls do, so it needs no login. `ottla serve` never accepts such connections.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_client::apply::{self, Declaration};
use ottla_testkit::Faults;
use ottla_testkit::apply::apply_declaration;

use crate::apply::failures;
use crate::context::warn;
use crate::failure::Failure;

#[derive(Debug)]
pub(super) struct DevApply {
    declared: Declaration,
    /// Brokers that start with this accept the controls' connections, and are not ready until the end.
    pub(super) controls: Arc<Faults>,
}

impl DevApply {
    /// Reads the files, so that a mistake in them is reported before a broker starts.
    pub(super) fn load(paths: &[PathBuf]) -> Result<Option<Self>, Vec<Failure>> {
        if paths.is_empty() {
            return Ok(None);
        }
        let controls = Arc::new(Faults::default());
        controls.set_applying(true);
        Ok(Some(Self { declared: apply::load(paths).map_err(failures)?, controls }))
    }

    pub(super) async fn run(&self, bootstrap: &str) -> Result<(), Vec<Failure>> {
        for warning in apply_declaration(bootstrap, &self.declared).await.map_err(failures)? {
            warn(&warning);
        }
        self.controls.set_applying(false);
        Ok(())
    }
}
