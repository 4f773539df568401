//! An async TLS stream on rustls' unbuffered API.
//!
//! Handles the client and server handshakes, records and alerts. It does not verify certificates or decide
//! which peers to accept. It reads many records at once, which takes half the CPU time of 4 KB reads.
//! Invariants: an idle connection holds no buffer. A peer cannot make it buffer more than [`INCOMING_MAX`]
//! plus one read.

use std::fmt;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use ottla_platform::stream::{Stream, StreamWrapper};
use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{
    ConnectionState, EncodeTlsData, EncryptError, InsufficientSizeError, UnbufferedStatus,
    WriteTraffic,
};
use rustls::{CommonState, Error};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The maximum size of a record's plaintext, and of a record on the wire.
const RECORD_MAX: usize = 16 * 1024;
const WIRE_MAX: usize = RECORD_MAX + 2 * 1024 + 5;
/// An upper bound on a record's overhead, for all supported ciphers.
const RECORD_OVERHEAD: usize = 64;
/// The read sizes during and after the handshake.
const HANDSHAKE_READ_SIZE: usize = 4 * 1024;
const READ_SIZE: usize = 64 * 1024;
/// The limit on received bytes that do not yet form a message. No legitimate handshake message is this long.
const INCOMING_MAX: usize = 64 * 1024;
/// The most plaintext that one write accepts.
const WRITE_MAX: usize = 64 * 1024;

/// The operations common to rustls' client and server connections.
pub(super) trait TlsConnection: Send + Sync + Unpin {
    type Data;

    fn process<'c, 'i>(
        &'c mut self,
        incoming: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, Self::Data>;

    fn state(&self) -> &CommonState;
}

impl TlsConnection for UnbufferedServerConnection {
    type Data = ServerConnectionData;

    fn process<'c, 'i>(
        &'c mut self,
        incoming: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(incoming)
    }

    fn state(&self) -> &CommonState {
        self
    }
}

impl TlsConnection for UnbufferedClientConnection {
    type Data = ClientConnectionData;

    fn process<'c, 'i>(
        &'c mut self,
        incoming: &'i mut [u8],
    ) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(incoming)
    }

    fn state(&self) -> &CommonState {
        self
    }
}

/// The data to encrypt as soon as the connection is writable.
#[derive(Clone, Copy)]
enum Payload<'a> {
    None,
    Data(&'a [u8]),
    /// The alert that ends the stream.
    CloseNotify,
}

/// The result of one step of the TLS state machine.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The step made progress, and another may too.
    Progress,
    /// The payload, if any, is encrypted. Further progress needs more input.
    Writable,
    /// Nothing can be written now.
    Blocked,
}

/// The client or server end of a TLS connection.
pub(super) struct TlsStream<S> {
    socket: Stream,
    tls: S,
    incoming: BytesMut,
    /// Decrypted bytes that have not been read yet.
    plain: BytesMut,
    /// Encrypted bytes that have not been written to the socket yet.
    outgoing: BytesMut,
    /// Whether the peer has sent `close_notify`.
    peer_closed: bool,
    closed: bool,
    /// The error that ended the connection. rustls is not called again after it.
    failure: Option<Error>,
}

impl<S> fmt::Debug for TlsStream<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsStream").field("socket", &self.socket).finish_non_exhaustive()
    }
}

impl<S: TlsConnection> TlsStream<S> {
    /// Runs the handshake.
    ///
    /// # Errors
    /// A socket error, or a rustls error wrapped in an I/O error.
    pub(super) async fn handshake(tls: S, socket: Stream) -> io::Result<Self> {
        let mut stream = Self {
            socket,
            tls,
            incoming: BytesMut::new(),
            plain: BytesMut::new(),
            outgoing: BytesMut::new(),
            peer_closed: false,
            closed: false,
            failure: None,
        };
        poll_fn(|cx| stream.poll_handshake(cx)).await?;
        Ok(stream)
    }

    pub(super) fn state(&self) -> &CommonState {
        self.tls.state()
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            while self.step(cx, None, Payload::None)? == Step::Progress {}
            ready!(self.poll_send(cx))?;
            if !self.tls.state().is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            if ready!(self.poll_fill(cx))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    /// Processes the received bytes once. Plaintext goes to `into`, and any overflow to `plain`.
    fn step(
        &mut self,
        cx: &mut Context<'_>,
        mut into: Option<&mut ReadBuf<'_>>,
        payload: Payload<'_>,
    ) -> io::Result<Step> {
        if let Some(error) = &self.failure {
            return Err(io::Error::new(io::ErrorKind::InvalidData, error.clone()));
        }
        let Self { tls, incoming, plain, outgoing, .. } = self;
        let UnbufferedStatus { mut discard, state } = tls.process(incoming);
        let step = match state {
            Ok(ConnectionState::ReadTraffic(mut traffic)) => loop {
                match traffic.next_record() {
                    None => break Ok(Step::Progress),
                    Some(Err(error)) => break Err(error),
                    Some(Ok(record)) => {
                        discard += record.discard;
                        let mut rest = record.payload;
                        if let Some(into) = &mut into {
                            let (fits, over) = rest.split_at(rest.len().min(into.remaining()));
                            into.put_slice(fits);
                            rest = over;
                        }
                        plain.extend_from_slice(rest);
                    }
                }
            },
            Ok(ConnectionState::EncodeTlsData(data)) => encode(data, outgoing),
            Ok(ConnectionState::TransmitTlsData(data)) => {
                // The encoded bytes are already queued ahead of any later data.
                data.done();
                Ok(Step::Progress)
            }
            Ok(ConnectionState::PeerClosed) => {
                self.peer_closed = true;
                Ok(Step::Progress)
            }
            Ok(ConnectionState::WriteTraffic(traffic)) => encrypt(traffic, payload, outgoing),
            Ok(ConnectionState::BlockedHandshake | ConnectionState::Closed) => Ok(Step::Blocked),
            Ok(_) => Err(Error::General("unexpected TLS connection state".to_owned())),
            Err(error) => Err(error),
        };
        self.incoming.advance(discard);
        step.map_err(|error| self.fail(cx, error))
    }

    /// Tries to send the alert to the peer, and returns the error for the caller.
    fn fail(&mut self, cx: &mut Context<'_>, error: Error) -> io::Error {
        while self.tls.state().wants_write()
            && let Ok(ConnectionState::EncodeTlsData(data)) =
                self.tls.process(&mut self.incoming).state
            && encode(data, &mut self.outgoing).is_ok()
        {}
        let _sent = self.poll_send(cx);
        self.failure = Some(error.clone());
        io::Error::new(io::ErrorKind::InvalidData, error)
    }

    /// Encrypts the payload, after any pending TLS processing.
    fn encrypt(&mut self, cx: &mut Context<'_>, payload: Payload<'_>) -> io::Result<()> {
        loop {
            match self.step(cx, None, payload)? {
                Step::Progress => {}
                Step::Writable => return Ok(()),
                Step::Blocked => return Err(io::ErrorKind::BrokenPipe.into()),
            }
        }
    }

    /// Reads from the socket once. 0 means end of stream.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.incoming.len() >= INCOMING_MAX {
            let long = Error::General("a TLS handshake message is too long".to_owned());
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, long)));
        }
        let size = if self.tls.state().is_handshaking() { HANDSHAKE_READ_SIZE } else { READ_SIZE };
        self.incoming.reserve(size);
        let read = self.socket.poll_read_buf(cx, &mut self.incoming);
        if read.is_pending() && self.incoming.is_empty() {
            self.incoming = BytesMut::new();
        }
        read
    }

    /// Writes the encrypted bytes to the socket. Ready when all are written.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.outgoing.is_empty() {
            let sent = ready!(Pin::new(&mut self.socket).poll_write(cx, &self.outgoing))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.outgoing.advance(sent);
        }
        self.outgoing = BytesMut::new();
        Poll::Ready(Ok(()))
    }

    /// Copies buffered plaintext to `into`.
    fn drain_plaintext(&mut self, into: &mut ReadBuf<'_>) {
        let size = self.plain.len().min(into.remaining());
        into.put_slice(&self.plain[..size]);
        self.plain.advance(size);
        if self.plain.is_empty() {
            self.plain = BytesMut::new();
        }
    }
}

impl<S: TlsConnection> AsyncRead for TlsStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = into.filled().len();
        this.drain_plaintext(into);
        while into.remaining() > 0 {
            let step = this.step(cx, Some(into), Payload::None);
            if matches!(step, Ok(Step::Progress)) {
                continue;
            }
            // Report an error only after the data before it has been read.
            if into.filled().len() > before {
                break;
            }
            step?;
            if this.peer_closed {
                break;
            }
            if !this.outgoing.is_empty() {
                // Reading produced TLS messages that the peer may be waiting for.
                let _sent = this.poll_send(cx)?;
            }
            if ready!(this.poll_fill(cx))? == 0 {
                // Without `close_notify`, a third party may have truncated the stream.
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: TlsConnection> AsyncWrite for TlsStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        let taken = &data[..data.len().min(WRITE_MAX)];
        if !taken.is_empty() {
            this.encrypt(cx, Payload::Data(taken))?;
            let _sent = this.poll_send(cx)?;
        }
        Poll::Ready(Ok(taken.len()))
    }

    /// Small parts share a record.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut parts = parts.iter().filter(|part| !part.is_empty()).peekable();
        let Some(first) = parts.peek() else { return Poll::Ready(Ok(0)) };
        if first.len() >= RECORD_MAX {
            return self.poll_write(cx, first);
        }
        let mut joined = Vec::with_capacity(RECORD_MAX);
        for part in parts {
            let space = RECORD_MAX - joined.len();
            joined.extend_from_slice(&part[..part.len().min(space)]);
            if joined.len() == RECORD_MAX {
                break;
            }
        }
        self.poll_write(cx, &joined)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !std::mem::replace(&mut this.closed, true) && this.failure.is_none() {
            this.encrypt(cx, Payload::CloseNotify)?;
        }
        ready!(this.poll_send(cx))?;
        match ready!(Pin::new(&mut this.socket).poll_shutdown(cx)) {
            // The peer closed the connection first.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            ended => Poll::Ready(ended),
        }
    }
}

impl<S: TlsConnection> StreamWrapper for TlsStream<S> {
    fn wrapped(&self) -> &Stream {
        &self.socket
    }
}

/// Appends a TLS protocol message to the outgoing buffer.
fn encode<D>(mut data: EncodeTlsData<'_, D>, outgoing: &mut BytesMut) -> Result<Step, Error> {
    let encoded = append_with(outgoing, WIRE_MAX, |space| data.encode(space).map_err(|_| None));
    encoded.map(|()| Step::Progress)
}

fn encrypt<D>(
    mut traffic: WriteTraffic<'_, D>,
    payload: Payload<'_>,
    outgoing: &mut BytesMut,
) -> Result<Step, Error> {
    let required_size = |error| match error {
        EncryptError::InsufficientSize(needed) => Some(needed),
        EncryptError::EncryptExhausted => None,
    };
    match payload {
        Payload::None => Ok(()),
        Payload::Data(data) => {
            let records = data.len().div_ceil(RECORD_MAX);
            let size = data.len() + records * RECORD_OVERHEAD;
            append_with(outgoing, size, |space| traffic.encrypt(data, space).map_err(required_size))
        }
        Payload::CloseNotify => append_with(outgoing, RECORD_OVERHEAD, |space| {
            traffic.queue_close_notify(space).map_err(required_size)
        }),
    }
    .map(|()| Step::Writable)
}

/// Lets `write` append up to `size` bytes, and trims the unused space. Retries once if `write` needs more.
fn append_with(
    outgoing: &mut BytesMut,
    size: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, Option<InsufficientSizeError>>,
) -> Result<(), Error> {
    let start = outgoing.len();
    outgoing.resize(start + size, 0);
    let mut written = write(&mut outgoing[start..]);
    if let Err(Some(needed)) = &written {
        outgoing.resize(start + needed.required_size, 0);
        written = write(&mut outgoing[start..]);
    }
    outgoing.truncate(start + written.as_ref().map_or(0, |size| *size));
    match written {
        Ok(_) => Ok(()),
        Err(_) => Err(Error::EncryptError),
    }
}

#[cfg(test)]
mod tests;
