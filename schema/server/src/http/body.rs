//! Limits the size of each request body, and the memory of all request and response bodies together.
//!
//! Small bodies are exempt, so that large ones cannot block the serializers' lookups.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use ottla_registry::ErrorCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::message::Refusal;

const TOTAL_BYTES: usize = 64 << 20;
const EXEMPT_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct BodyBudget(Arc<Semaphore>);

/// A body that returns its bytes to the budget when it is dropped.
struct BudgetedBody<T> {
    body: T,
    permit: Option<OwnedSemaphorePermit>,
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for BudgetedBody<T> {
    fn as_ref(&self) -> &[u8] {
        self.body.as_ref()
    }
}

impl Default for BodyBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(TOTAL_BYTES)))
    }
}

impl BodyBudget {
    /// Charges bytes as they arrive: a declared length costs the client nothing.
    pub(super) async fn read(
        &self,
        mut incoming: Incoming,
        bytes_max: usize,
    ) -> Result<Bytes, Refusal> {
        if incoming.size_hint().lower() > bytes_max as u64 {
            return Err(Refusal::body_too_large(bytes_max));
        }
        let mut charged = BudgetedBody { body: Vec::<u8>::new(), permit: None };
        while let Some(frame) = incoming.frame().await {
            let frame = frame.map_err(|error| Refusal::new(ErrorCode::BadRequest, error))?;
            let Some(data) = frame.data_ref() else { continue };
            if charged.body.len() + data.len() > bytes_max {
                return Err(Refusal::body_too_large(bytes_max));
            }
            charged.body.extend_from_slice(data);
            self.charge(&mut charged)?;
        }
        Ok(Bytes::from_owner(charged))
    }

    /// Charges a response until the client has read it.
    pub(super) fn hold(&self, body: Bytes) -> Result<Bytes, Refusal> {
        let mut charged = BudgetedBody { body, permit: None };
        self.charge(&mut charged)?;
        Ok(Bytes::from_owner(charged))
    }

    fn charge(&self, charged: &mut BudgetedBody<impl AsRef<[u8]>>) -> Result<(), Refusal> {
        // A list of all schemas may exceed the budget, and must leave room for other clients.
        let due = charged.body.as_ref().len().saturating_sub(EXEMPT_BYTES).min(TOTAL_BYTES / 2);
        let held = charged.permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let more = u32::try_from(due.saturating_sub(held)).unwrap_or(u32::MAX);
        let mut permit = Arc::clone(&self.0).try_acquire_many_owned(more).map_err(|_| {
            let message = "too many large requests are in progress: retry in a moment";
            Refusal::new(ErrorCode::TooManyRequests, message)
        })?;
        if let Some(earlier) = charged.permit.take() {
            permit.merge(earlier);
        }
        charged.permit = Some(permit);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_responses_block_only_large_ones() {
        let budget = BodyBudget::default();
        let hold = |bytes| budget.hold(vec![0_u8; bytes].into());
        let status = |bytes| hold(bytes).map_or_else(|refusal| refusal.status(), |_| 200);
        let unread = [hold(TOTAL_BYTES), hold(TOTAL_BYTES)];
        assert_eq!([status(EXEMPT_BYTES), status(EXEMPT_BYTES + 1)], [200, 429]);
        drop(unread);
        assert_eq!(status(EXEMPT_BYTES + 1), 200);
    }
}
