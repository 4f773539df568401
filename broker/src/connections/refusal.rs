//! Tells a client that a controller listener cannot authenticate it.
//!
//! After a closed connection, Kafka's clients retry until their timeout. An authentication error ends them at
//! once, and shows the reason. This module responds just far enough to send that error.
//! Invariant: it reads a few small requests for a short time, and reveals nothing about the cluster.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Request, StrBytes};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::{self, RequestHead, SIZE_PREFIX};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::api::dispatch;
use crate::net::response::{ResponseFrame, StoredRecords};
use crate::platform::clock::Clock;
use crate::platform::stream::Stream;

/// For the client and for the log.
pub(crate) const REASON: &str = "This controller listener requires authentication, but has no way \
    to authenticate clients. Connect to a broker (--bootstrap-server), or give the controller \
    listener SASL or ssl.client.auth=required";

const TIMEOUT: Duration = Duration::from_secs(5);
/// ApiVersions, its repetition in an older version, and the request that gets the error.
const REQUESTS_MAX: usize = 3;
const REQUEST_BYTES_MAX: usize = 4096;

/// Responds to the client's first requests, of which `buffered` holds the bytes already read, and closes.
pub(crate) async fn respond(mut stream: Stream, buffered: BytesMut, clock: &Clock) {
    let deadline = clock.mono().plus(TIMEOUT);
    tokio::select! {
        biased;
        _ = exchange(&mut stream, buffered) => {}
        () = clock.sleep_until(deadline) => {}
    }
}

async fn exchange(stream: &mut Stream, mut buffer: BytesMut) -> Option<()> {
    for _ in 0..REQUESTS_MAX {
        let request = next_request(stream, &mut buffer).await?;
        let head = frame::parse_request(&request).ok()?.head;
        let response = if head.api_key == frame::API_VERSIONS {
            dispatch::controller_api_versions(&request).ok()?
        } else {
            error_response(&head)?
        };
        stream.write_all(&response).await.ok()?;
        stream.flush().await.ok()?;
        if head.api_key != frame::API_VERSIONS {
            break;
        }
    }
    stream.shutdown().await.ok()
}

async fn next_request(stream: &mut Stream, buffer: &mut BytesMut) -> Option<Bytes> {
    loop {
        if let Some(prefix) = buffer.first_chunk::<SIZE_PREFIX>() {
            let size = usize::try_from(i32::from_be_bytes(*prefix)).ok();
            let size = size.filter(|size| *size <= REQUEST_BYTES_MAX)?;
            if buffer.len() >= SIZE_PREFIX + size {
                buffer.advance(SIZE_PREFIX);
                return Some(buffer.split_to(size).freeze());
            }
        }
        stream.read_buf(buffer).await.ok().filter(|read| *read > 0)?;
    }
}

/// For the two requests with which an admin client continues.
fn error_response(head: &RequestHead) -> Option<Bytes> {
    let (version, id, none) = (head.api_version, head.correlation_id, StoredRecords::default());
    let encoded = match head.api_key {
        DescribeClusterRequest::KEY => {
            let response = DescribeClusterResponse::default()
                .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
                .with_error_message(Some(StrBytes::from_static_str(REASON)));
            ResponseFrame::encode(&response, version, id, none)
        }
        SaslHandshakeRequest::KEY => {
            let code = ErrorCode::IllegalSaslState.code();
            let response = SaslHandshakeResponse::default().with_error_code(code);
            ResponseFrame::encode(&response, version, id, none)
        }
        _ => return None,
    };
    Some(dispatch::frame_bytes(&encoded.ok()?))
}
