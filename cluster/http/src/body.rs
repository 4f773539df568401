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
    /// Half of the quota, for which reads wait. A queue in the quota itself would refuse every body
    /// meanwhile.
    reads: Pool,
}

/// The memory for a body, or for what a service makes of one. Dropping it returns it to the budget.
#[derive(Debug)]
pub struct BodyMemory {
    memory: Reservation,
    quota: Reservation,
    read: Reservation,
}

impl BodyMemory {
    /// # Errors
    /// Other requests use the listener's memory, or the broker never has so much for one request.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Refusal> {
        // Two requests of any size fit the quota, and must fit the broker's budget too.
        let bytes_max = self.memory.pool().budget().usage().total / 2;
        if bytes > bytes_max {
            let message = format!(
                "the request needs {bytes} bytes of memory, and may have {bytes_max}, which is half of \
                 ottla.memory.bytes"
            );
            return Err(Refusal::new(RefusalKind::BodyTooLarge, message));
        }
        self.admit(bytes)
    }

    fn admit(&mut self, bytes: usize) -> Result<(), Refusal> {
        if !self.quota.try_grow(self.due(bytes).saturating_sub(self.quota.bytes())) {
            let message = "too many large requests are in progress: retry in a moment";
            return Err(Refusal::new(RefusalKind::TooManyRequests, message));
        }
        self.memory.resize(bytes.max(self.memory.bytes()));
        Ok(())
    }

    /// Adds the memory for a read whose size is not known yet, and waits behind other such reads. Many of
    /// them often begin together, and most are small and short.
    ///
    /// # Errors
    /// As [`Self::grow_to`].
    pub async fn reserve_read(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.read.resize(0);
        self.read = self.read.pool().reserve_strictly(bytes).await;
        self.grow_to(self.memory.bytes() + bytes)
    }

    /// Ends a read, and keeps `bytes`.
    pub fn settle(&mut self, bytes: usize) {
        self.quota.resize(self.due(bytes));
        self.memory.resize(bytes);
        self.read.resize(0);
    }

    /// Charges exactly `body` until its last clone is dropped. This cannot fail, so it suits the response to
    /// a request that has had its effect.
    #[must_use]
    pub fn attach(mut self, body: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        self.settle(body.as_ref().len());
        self.quota.attach(self.memory.attach(body))
    }

    /// A list of all schemas may exceed the quota, and must leave room for other clients.
    fn due(&self, bytes: usize) -> usize {
        bytes.saturating_sub(EXEMPT_BYTES).min(self.quota.pool().capacity() / 2)
    }
}

impl BodyBudget {
    pub(crate) fn new(memory: &Pool, listeners: usize) -> Self {
        Self {
            memory: memory.clone(),
            listeners: listeners.max(1),
            quota: Pool::new(0),
            reads: Pool::new(0),
        }
    }

    pub(crate) fn empty(&self) -> BodyMemory {
        let capacity = EXEMPT_BYTES.max(self.memory.capacity() / self.listeners);
        self.quota.set_capacity(capacity);
        self.reads.set_capacity(capacity / 2);
        BodyMemory {
            memory: self.memory.charge(0),
            quota: self.quota.charge(0),
            read: self.reads.charge(0),
        }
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
            memory.admit(body.len() + data.len())?;
            body.extend_from_slice(data);
        }
        Ok(memory.attach(body))
    }

    /// Charges a response until the client has read it.
    pub(crate) fn hold(&self, body: Bytes) -> Result<Bytes, Refusal> {
        let mut memory = self.empty();
        memory.admit(body.len())?;
        Ok(memory.attach(body))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[tokio::test]
    async fn reads_wait_for_each_other_and_leave_room_for_bodies() {
        let budget = BodyBudget::new(&Pool::new(4 << 20), 1);
        let [mut first, mut second] = [budget.empty(), budget.empty()];
        first.reserve_read(2 << 20).await.unwrap();
        let mut waiting = pin!(second.reserve_read(1 << 20));
        assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert!(budget.empty().grow_to(1 << 20).is_ok());
        first.settle(100);
        waiting.await.unwrap();
    }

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
