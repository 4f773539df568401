//! The handle through which handlers submit commands to the active controller.
//!
//! It sets the deadline of a metadata change. The metadata service executes the change.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_coordinator::metadata::Command;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Now};

use crate::services::Services;

/// The timeout of a metadata change if the client sets none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Set if a command failed because this node is no longer the controller. Each API encodes that error in its
/// own way, so forwarding cannot read it from the response.
#[derive(Clone, Debug, Default)]
pub(crate) struct RetryFlag(Arc<AtomicBool>);

impl RetryFlag {
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The active controller, for handlers with [`Route::Controller`].
#[derive(Clone, Debug)]
pub(crate) struct ActiveController {
    services: Arc<Services>,
    error: Option<ErrorCode>,
    retry: Option<RetryFlag>,
    deadline: MonoTime,
}

impl ActiveController {
    pub(super) fn new(
        services: &Arc<Services>,
        error: Option<ErrorCode>,
        retry: Option<RetryFlag>,
        now: Now,
    ) -> Self {
        let deadline = now.mono.plus(DEFAULT_TIMEOUT);
        Self { services: Arc::clone(services), error, retry, deadline }
    }

    /// Shortens the deadline to the request's timeout. Without one (librdkafka sends 0 by default), the
    /// default timeout stays.
    #[must_use]
    pub(crate) fn with_timeout(mut self, now: Now, timeout_ms: i32) -> Self {
        if let Ok(millis @ 1..) = u64::try_from(timeout_ms) {
            self.deadline = self.deadline.min(now.mono.plus(Duration::from_millis(millis)));
        }
        self
    }

    /// Executes a controller command.
    ///
    /// # Errors
    /// As [`crate::metadata::service::MetadataService::submit`], or no controller is available.
    pub(crate) async fn submit<C>(&self, command: C) -> Result<C::Reply, ErrorCode>
    where
        C: Command + Send + 'static,
        C::Reply: Send + 'static,
    {
        let result = self.services()?.metadata.submit_until(command, self.deadline).await;
        if let Err(code @ ErrorCode::RequestTimedOut) = &result {
            let cause = "a majority of the controllers did not store the change in time";
            self.services.log_failure(&"metadata", *code, cause);
        }
        if let (Err(ErrorCode::NotController), Some(retry)) = (&result, &self.retry) {
            retry.0.store(true, Ordering::Relaxed);
        }
        result
    }

    /// This node's services, for acting as the controller.
    ///
    /// # Errors
    /// The error code for the response, if no controller is available.
    pub(crate) fn services(&self) -> Result<&Arc<Services>, ErrorCode> {
        self.error.map_or(Ok(&self.services), Err)
    }
}
