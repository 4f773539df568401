//! Reloads changed certificates before a scrape, because a listener without new connections does not.
//!
//! Invariant: a hanging disk blocks one thread here, and scrapes then report the previous expiry dates.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::services::Services;

/// How long a scrape waits for the files.
const REFRESH_WAIT: Duration = Duration::from_millis(500);

/// Runs one reload at a time, outside the runtime's workers.
#[derive(Debug, Default)]
pub(crate) struct CertificateRefresh(Arc<Mutex<()>>);

impl CertificateRefresh {
    pub(crate) async fn run(&self, services: &Arc<Services>) {
        let Ok(running) = Arc::clone(&self.0).try_lock_owned() else { return };
        let services = Arc::clone(services);
        let refresh = tokio::task::spawn_blocking(move || {
            services.access.refresh_certificates(&services.config.get().broker);
            drop(running);
        });
        let _continues = tokio::time::timeout(REFRESH_WAIT, refresh).await;
    }
}
