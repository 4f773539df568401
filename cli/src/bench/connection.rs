//! A blocking connection for benchmarks, which pipelines requests with a writer and a reader thread.
//!
//! It handles framing and the in-flight limit, independent of the workload. The async client's connections
//! are not used, because their timers have only millisecond resolution.
//! Invariant: responses arrive in request order, as Kafka guarantees, and their correlation id is checked.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};
use ottla_client::Client;
use ottla_client::connection::{MAX_RESPONSE_BYTES, api_name, encode_frame};

use super::rate_limit::{RateLimit, Window};
use crate::failure::Failure;

/// The correlation id of every request. Responses are matched by their order.
const CORRELATION_ID: i32 = 7;

#[derive(Debug)]
pub(super) struct BlockingConnection {
    stream: TcpStream,
    address: String,
    client_id: String,
    version: i16,
}

/// An encoded request.
pub(super) type Frame = Bytes;

impl BlockingConnection {
    /// Opens a dedicated connection to broker `id`, for requests of type `R`.
    pub(super) async fn open<R: Request>(client: &Client, id: i32) -> Result<Self, Failure> {
        let address = client.address(id)?;
        let connection = client.open(&address).await.map_err(|error| error.at_broker(id))?;
        let version = connection.version_of::<R>()?;
        let lost = |error: io::Error| connection_lost(&address, &error);
        let stream = connection.into_std().map_err(lost)?;
        let timeout = client.options().request_timeout;
        stream.set_read_timeout(Some(timeout)).map_err(lost)?;
        stream.set_write_timeout(Some(timeout)).map_err(lost)?;
        let client_id = client.options().client_id.clone();
        Ok(Self { stream, address, client_id, version })
    }

    /// Sets how long to wait for a response.
    pub(super) fn set_read_timeout(&self, timeout: Duration) -> Result<(), Failure> {
        self.stream
            .set_read_timeout(Some(timeout))
            .map_err(|error| connection_lost(&self.address, &error))
    }

    pub(super) fn encode<R: Request>(&self, request: &R) -> Result<Frame, Failure> {
        encode_frame(&self.client_id, CORRELATION_ID, self.version, request)
            .map_err(|cause| Failure::item(&*self.address, "MALFORMED", cause))
    }

    pub(super) fn send(&self, frame: &[u8]) -> Result<(), Failure> {
        (&self.stream).write_all(frame).map_err(|error| connection_lost(&self.address, &error))
    }

    pub(super) fn receive<R: Request>(&self) -> Result<R::Response, Failure> {
        let mut response =
            self.read_frame().map_err(|error| connection_lost(&self.address, &error))?;
        let malformed = |cause: String| {
            let message = format!("cannot decode the {} response: {cause}", api_name(R::KEY));
            Failure::item(&*self.address, "MALFORMED", message)
        };
        let header =
            ResponseHeader::decode(&mut response, R::Response::header_version(self.version))
                .map_err(|error| malformed(error.to_string()))?;
        if header.correlation_id != CORRELATION_ID {
            return Err(malformed("unexpected correlation id".to_owned()));
        }
        R::Response::decode(&mut response, self.version)
            .map_err(|error| malformed(error.to_string()))
    }

    fn read_frame(&self) -> io::Result<Bytes> {
        let mut prefix = [0; 4];
        (&self.stream).read_exact(&mut prefix)?;
        let length = u32::from_be_bytes(prefix) as usize;
        if length > MAX_RESPONSE_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("{length} bytes")));
        }
        let mut response = Vec::new();
        let read = (&self.stream).take(length as u64).read_to_end(&mut response)?;
        if read < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(response.into())
    }

    /// Keeps `in_flight` requests in flight until the window ends. `next` builds a request's frame from its
    /// sequence number and scheduled time. `on_response` receives each response with that time.
    pub(super) fn pipeline<R: Request>(
        &self,
        rate_limit: RateLimit,
        window: Window,
        in_flight: usize,
        mut next: impl FnMut(u64, Instant) -> Result<Frame, Failure> + Send,
        mut on_response: impl FnMut(R::Response, Instant) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if in_flight == 1 {
            // Use a single thread, so that the latency does not include a thread wake-up.
            for number in 0.. {
                let Some(due) = rate_limit.wait(&window, number) else { break };
                self.send(&next(number, due)?)?;
                on_response(self.receive::<R>()?, due)?;
            }
            return Ok(());
        }
        // The reader holds one more entry while it waits for the response.
        let (sent, due_times) = sync_channel(in_flight.saturating_sub(1));
        std::thread::scope(|scope| {
            let writer = scope.spawn(move || -> Result<(), Failure> {
                for number in 0.. {
                    let Some(due) = rate_limit.wait(&window, number) else { break };
                    // The reader has failed and closed the channel.
                    if sent.send(due).is_err() {
                        break;
                    }
                    self.send(&next(number, due)?)?;
                }
                Ok(())
            });
            let read =
                due_times.into_iter().try_for_each(|due| on_response(self.receive::<R>()?, due));
            if read.is_err() {
                // Unblock the writer, in case the peer has stopped reading. The socket may be closed already.
                self.stream.shutdown(Shutdown::Both).ok();
            }
            let written = writer.join().unwrap_or_else(|_| {
                Err(Failure::item(&*self.address, "INTERNAL", "the request writer thread panicked"))
            });
            read.and(written)
        })
    }
}

fn connection_lost(address: &str, error: &io::Error) -> Failure {
    let cause = ottla_client::connection::cause_text(error);
    Failure::new("CONNECTION_LOST", cause, crate::exit::Exit::Unreachable).with_target(address)
}
