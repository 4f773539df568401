//! Runs parsing and comparing on blocking threads, a limited number of jobs at a time.

use std::sync::Arc;

use ottla_platform::host::Host;
use tokio::sync::Semaphore;

use crate::error::RegistryError;

#[derive(Debug)]
pub(crate) struct BlockingPool {
    host: Host,
    permits: Arc<Semaphore>,
}

impl BlockingPool {
    pub(crate) fn new(host: &Host, threads: usize) -> Self {
        Self { host: host.clone(), permits: Arc::new(Semaphore::new(threads)) }
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RegistryError> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let done = self.host.run_blocking(move || {
            // The job keeps running if its caller gives up, so it holds the permit.
            let _permit = permit;
            job()
        });
        done.await
            .map_err(|_| RegistryError::store("an internal error occurred; see the broker's log"))
    }
}
