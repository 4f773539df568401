//! Limits the size of each request body, and the memory of all request and response bodies together.
//!
//! Small bodies are exempt, so that large ones cannot block the serializers' lookups.

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use ottla_platform::memory::{Pool, Reservation};
use ottla_registry::ErrorCode;

use crate::message::Refusal;

/// The registry and the catalog have equal parts of the pool, so that one's clients cannot block the other's.
const LISTENERS: usize = 2;
const EXEMPT_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct BodyBudget {
    memory: Pool,
    /// This listener's part, which admits bodies.
    quota: Pool,
}

/// A body that returns its bytes to the budget when it is dropped.
struct BudgetedBody<T> {
    body: T,
    memory: Reservation,
    quota: Reservation,
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for BudgetedBody<T> {
    fn as_ref(&self) -> &[u8] {
        self.body.as_ref()
    }
}

impl<T> BudgetedBody<T> {
    fn grow_to(&mut self, bytes: usize) -> Result<(), Refusal> {
        // A list of all schemas may exceed the quota, and must leave room for other clients.
        let due = bytes.saturating_sub(EXEMPT_BYTES).min(self.quota.pool().capacity() / 2);
        if !self.quota.try_grow(due.saturating_sub(self.quota.bytes())) {
            let message = "too many large requests are in progress: retry in a moment";
            return Err(Refusal::new(ErrorCode::TooManyRequests, message));
        }
        self.memory.resize(bytes);
        Ok(())
    }
}

impl BodyBudget {
    pub(super) fn new(memory: &Pool) -> Self {
        Self { memory: memory.clone(), quota: Pool::new(0) }
    }

    fn track<T>(&self, body: T) -> BudgetedBody<T> {
        self.quota.set_capacity(EXEMPT_BYTES.max(self.memory.capacity() / LISTENERS));
        BudgetedBody { body, memory: self.memory.charge(0), quota: self.quota.charge(0) }
    }

    /// Charges bytes as they arrive: a declared length costs the client nothing.
    pub(super) async fn read(
        &self,
        mut incoming: Incoming,
        bytes_max: usize,
    ) -> Result<Bytes, Refusal> {
        if incoming.size_hint().lower() > bytes_max as u64 {
            return Err(Refusal::body_too_large(bytes_max));
        }
        let mut charged = self.track(Vec::<u8>::new());
        while let Some(frame) = incoming.frame().await {
            let frame = frame.map_err(|error| Refusal::new(ErrorCode::BadRequest, error))?;
            let Some(data) = frame.data_ref() else { continue };
            if charged.body.len() + data.len() > bytes_max {
                return Err(Refusal::body_too_large(bytes_max));
            }
            charged.grow_to(charged.body.len() + data.len())?;
            charged.body.extend_from_slice(data);
        }
        Ok(Bytes::from_owner(charged))
    }

    /// Charges a response until the client has read it.
    pub(super) fn hold(&self, body: Bytes) -> Result<Bytes, Refusal> {
        let mut charged = self.track(body);
        charged.grow_to(charged.body.len())?;
        Ok(Bytes::from_owner(charged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_responses_block_only_large_ones() {
        let pool = Pool::new(1 << 20);
        let budget = BodyBudget::new(&pool);
        let hold = |bytes| budget.hold(vec![0_u8; bytes].into());
        let status = |bytes| hold(bytes).map_or_else(|refusal| refusal.status(), |_| 200);
        let unread = [hold(1 << 20), hold(1 << 20)];
        assert_eq!(pool.usage().used, 2 << 20);
        assert!(BodyBudget::new(&pool).hold(vec![0; 1 << 20].into()).is_ok(), "another listener");
        assert_eq!([status(EXEMPT_BYTES), status(EXEMPT_BYTES + 1)], [200, 429]);
        drop(unread);
        assert_eq!(pool.usage().used, 0);
        assert_eq!(status(EXEMPT_BYTES + 1), 200);
    }
}
