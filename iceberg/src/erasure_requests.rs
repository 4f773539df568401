//! The erasure that waits for a table's coordinator, and the coordinator's latest responses.

use std::collections::VecDeque;

use ottla_iceberg_model::erasure::{EraseRequest, EraseResponse};

const RESPONSES_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(crate) struct ErasureRequests {
    /// One at a time. The clients of the others ask again.
    pub(crate) request: Option<EraseRequest>,
    pub(crate) responses: VecDeque<(u64, EraseResponse)>,
}

impl ErasureRequests {
    pub(crate) fn requested(&self) -> Option<EraseRequest> {
        self.request.clone()
    }

    pub(crate) fn respond(&mut self, id: u64, response: EraseResponse) {
        self.forget(id);
        self.responses.truncate(RESPONSES_MAX - 1);
        self.responses.push_front((id, response));
    }

    pub(crate) fn forget(&mut self, id: u64) {
        self.request.take_if(|request| request.id == id);
        self.responses.retain(|(known, _)| *known != id);
    }
}
