//! Network I/O for client connections, their shared limits, and client state kept between requests.
//!
//! Contains buffers, memory budgets, connection limits, framing, response segments and the state that
//! handlers keep. It does not handle requests or run connection tasks.

pub mod client_state;
pub mod encoded_items;
pub mod frame_pool;
pub mod inbound;
pub mod limits;
pub mod outbound;
pub mod response;
pub mod response_memory;

use std::sync::Arc;
use std::time::Duration;

use self::frame_pool::FramePool;
use self::response_memory::ResponseMemory;

/// The request limits and memory pools that all connections share.
#[derive(Debug)]
pub struct RequestLimits {
    /// `socket.request.max.bytes`
    pub frame_bytes_max: usize,
    /// `fetch.max.bytes`
    pub fetch_bytes_max: u32,
    /// `connections.max.idle.ms`
    pub idle_max: Duration,
    pub responses: Arc<ResponseMemory>,
    pub frames: FramePool,
}
