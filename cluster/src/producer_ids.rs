//! Hands out producer ids from the block that the controller allocated to this broker.
//!
//! No id is used twice: a block is durable in the metadata log before its first id is used.

use ottla_protocol::error_code::ErrorCode;
use parking_lot::Mutex;

use crate::controller_client::ControllerClient;

#[derive(Debug, Default)]
pub struct ProducerIds {
    /// The next id and the first one beyond the block.
    block: Mutex<(i64, i64)>,
}

impl ProducerIds {
    /// An id, if the block has one left.
    #[must_use]
    pub fn try_next(&self) -> Option<i64> {
        let mut block = self.block.lock();
        let id = block.0;
        (id < block.1).then(|| {
            block.0 += 1;
            id
        })
    }

    /// Returns an id, requesting a new block if necessary.
    ///
    /// # Errors
    /// The controller's error code, if it allocates no block.
    pub async fn next(&self, client: &ControllerClient) -> Result<i64, ErrorCode> {
        loop {
            if let Some(id) = self.try_next() {
                return Ok(id);
            }
            let (first, count) = client.producer_ids().await?;
            let mut block = self.block.lock();
            // Two callers may have requested blocks concurrently. The later block is used only if the earlier
            // one is exhausted; otherwise its ids stay unused.
            if block.0 >= block.1 {
                *block = (first, first + count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_ends() {
        let ids = ProducerIds { block: Mutex::new((5, 7)) };
        assert_eq!((ids.try_next(), ids.try_next(), ids.try_next()), (Some(5), Some(6), None));
    }
}
