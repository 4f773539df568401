//! Why a request does not reach its handler. Each service has its own JSON for that.

use std::fmt::Display;

/// Each kind is an HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    BadRequest = 400,
    Unauthorized = 401,
    Forbidden = 403,
    BodyTooLarge = 413,
    TooManyRequests = 429,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub kind: RefusalKind,
    pub message: String,
}

impl Refusal {
    pub(crate) fn new(kind: RefusalKind, message: impl Display) -> Self {
        Self { kind, message: message.to_string() }
    }

    #[must_use]
    pub fn body_too_large(bytes_max: usize) -> Self {
        let message = format!("the request body exceeds the limit of {bytes_max} bytes");
        Self::new(RefusalKind::BodyTooLarge, message)
    }

    #[must_use]
    pub const fn status(&self) -> u16 {
        self.kind as u16
    }
}
