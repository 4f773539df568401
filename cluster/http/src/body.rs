//! Limits the size of each request body, and the memory of all request and response bodies together.
//!
//! Small bodies are exempt, so that large ones cannot block the serializers' lookups.

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use ottla_platform::memory::{Pool, Reservation};

use crate::refusal::{Refusal, RefusalKind};

const EXEMPT_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct BodyBudget {
    memory: Pool,
    /// The listeners have equal parts of the pool, so that one's clients cannot block another's.
    listeners: usize,
    /// This listener's part, which admits bodies.
    quota: Pool,
}

/// The memory for a body, or for what a service makes of one. Dropping it returns it to the budget.
#[derive(Debug)]
pub struct BodyMemory {
    memory: Reservation,
    quota: Reservation,
}

impl BodyMemory {
    /// # Errors
    /// Other requests use the listener's memory.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Refusal> {
        if !self.quota.try_grow(self.due(bytes).saturating_sub(self.quota.bytes())) {
            let message = "too many large requests are in progress: retry in a moment";
            return Err(Refusal::new(RefusalKind::TooManyRequests, message));
        }
        self.memory.resize(bytes.max(self.memory.bytes()));
        Ok(())
    }

    /// Charges exactly `body` until its last clone is dropped. This cannot fail, so it suits the response to
    /// a request that has had its effect.
    #[must_use]
    pub fn attach(mut self, body: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        let bytes = body.as_ref().len();
        self.quota.resize(self.due(bytes));
        self.memory.resize(bytes);
        self.quota.attach(self.memory.attach(body))
    }

    /// A list of all schemas may exceed the quota, and must leave room for other clients.
    fn due(&self, bytes: usize) -> usize {
        bytes.saturating_sub(EXEMPT_BYTES).min(self.quota.pool().capacity() / 2)
    }
}

impl BodyBudget {
    pub(crate) fn new(memory: &Pool, listeners: usize) -> Self {
        Self { memory: memory.clone(), listeners: listeners.max(1), quota: Pool::new(0) }
    }

    pub(crate) fn empty(&self) -> BodyMemory {
        self.quota.set_capacity(EXEMPT_BYTES.max(self.memory.capacity() / self.listeners));
        BodyMemory { memory: self.memory.charge(0), quota: self.quota.charge(0) }
    }

    /// Charges bytes as they arrive: a declared length costs the client nothing.
    pub(crate) async fn read(
        &self,
        incoming: &mut Incoming,
        bytes_max: usize,
    ) -> Result<Bytes, Refusal> {
        if incoming.size_hint().lower() > bytes_max as u64 {
            return Err(Refusal::body_too_large(bytes_max));
        }
        let mut memory = self.empty();
        let mut body = Vec::new();
        while let Some(frame) = incoming.frame().await {
            let frame = frame.map_err(|error| Refusal::new(RefusalKind::BadRequest, error))?;
            let Some(data) = frame.data_ref() else { continue };
            if body.len() + data.len() > bytes_max {
                return Err(Refusal::body_too_large(bytes_max));
            }
            memory.grow_to(body.len() + data.len())?;
            body.extend_from_slice(data);
        }
        Ok(memory.attach(body))
    }

    /// Charges a response until the client has read it.
    pub(crate) fn hold(&self, body: Bytes) -> Result<Bytes, Refusal> {
        let mut memory = self.empty();
        memory.grow_to(body.len())?;
        Ok(memory.attach(body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_responses_block_only_large_ones() {
        let pool = Pool::new(1 << 20);
        let budget = BodyBudget::new(&pool, 2);
        let hold = |bytes| budget.hold(vec![0_u8; bytes].into());
        let status = |bytes| hold(bytes).map_or_else(|refusal| refusal.status(), |_| 200);
        let unread = [hold(1 << 20), hold(1 << 20)];
        assert_eq!(pool.usage().used, 2 << 20);
        assert!(
            BodyBudget::new(&pool, 2).hold(vec![0; 1 << 20].into()).is_ok(),
            "another listener"
        );
        assert_eq!([status(EXEMPT_BYTES), status(EXEMPT_BYTES + 1)], [200, 429]);
        drop(unread);
        assert_eq!(pool.usage().used, 0);
        assert_eq!(status(EXEMPT_BYTES + 1), 200);
    }
}
