//! Builds error responses, and writes error codes into existing responses.
//!
//! It does not choose which requests fail.
//! Invariant: error codes set by a handler are kept, unless the whole response must fail.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::error_code::ErrorCode;

use crate::error_fields::{ErrorFields, ErrorScope, ResponsePatch, ResponseSource, edit_response};
use crate::raw_request::RawRequest;

/// Adds the rejected items to the response for the served part of a request.
type Completion = Box<dyn FnOnce(Bytes) -> Bytes + Send>;

/// How to deliver an injected error.
#[allow(missing_debug_implementations, reason = "holds a closure")]
pub enum Injection {
    /// Send this response frame.
    Response(Bytes),
    /// Serve this remainder of the request, then complete its response.
    Partial(Bytes, Completion),
    /// No response can carry the error: close the connection.
    Closed,
}

/// Replaces the errors of a response with `code`. A response without an error field is returned unchanged.
#[must_use]
pub fn with_error(key: i16, version: i16, frame: Bytes, code: ErrorCode) -> Bytes {
    let edited = edit_response((key, version), ResponseSource::Frame(frame.clone()), |fields| {
        overwrite(fields, code);
    });
    edited.unwrap_or(frame)
}

/// The first error in a response.
#[must_use]
pub fn first_error(key: i16, version: i16, frame: Bytes) -> Option<ErrorCode> {
    let mut first = None;
    edit_response((key, version), ResponseSource::Frame(frame), |fields| {
        fields.visit_errors(&mut |_, code, _| {
            if *code != 0 {
                first = first.or(Some(*code));
            }
        });
    });
    first.map(ErrorCode::from_code)
}

/// Builds the whole error response without running a handler.
pub(crate) fn error_response(
    raw: &RawRequest<'_>,
    patch: Option<ResponsePatch>,
    code: ErrorCode,
) -> Injection {
    let mut patch = patch;
    let source = ResponseSource::Empty(raw.correlation_id);
    let edited = edit_response((raw.key, raw.version), source, |fields| {
        if let Some(patch) = patch.take() {
            patch(fields.as_any_mut());
        }
        replace_denials(fields, code);
    });
    edited.map_or(Injection::Closed, Injection::Response)
}

/// Lets the broker serve the rest of a request, then applies `complete` to the response.
pub(crate) fn serve_remainder(
    raw: &RawRequest<'_>,
    rest: Bytes,
    complete: impl FnOnce(&mut dyn ErrorFields) + Send + 'static,
) -> Injection {
    let api = (raw.key, raw.version);
    let complete = move |frame: Bytes| {
        let mut complete = Some(complete);
        let edited = edit_response(api, ResponseSource::Frame(frame.clone()), |fields| {
            if let Some(complete) = complete.take() {
                complete(fields);
            }
        });
        edited.unwrap_or(frame)
    };
    Injection::Partial(rest, Box::new(complete))
}

/// Replaces authorization errors with `code`. If there are none, fails the whole response.
fn replace_denials(fields: &mut dyn ErrorFields, code: ErrorCode) {
    let mut any = false;
    fields.visit_errors(&mut |_, found, message| {
        if *found != 0 {
            any = true;
            set_error(code, found, message);
        }
    });
    if !any {
        overwrite(fields, code);
    }
}

/// Applies a patch and replaces only the errors that it adds with `code`.
pub(crate) fn patch_with_error(
    change: ResponsePatch,
    code: ErrorCode,
) -> impl FnOnce(&mut dyn ErrorFields) + Send + 'static {
    /// Added temporarily to mark existing errors. Higher than any error code.
    const EXISTING_MARK: i16 = 10_000;
    move |fields: &mut dyn ErrorFields| {
        fields.visit_errors(&mut |_, found, _| {
            if *found != 0 {
                *found += EXISTING_MARK;
            }
        });
        change(fields.as_any_mut());
        fields.visit_errors(&mut |_, found, message| {
            if *found >= EXISTING_MARK - 1 {
                *found -= EXISTING_MARK;
            } else if *found != 0 {
                set_error(code, found, message);
            }
        });
    }
}

/// Sets the error on every item of a response, or at the top level if it has no items.
fn overwrite(fields: &mut dyn ErrorFields, code: ErrorCode) {
    let mut has_items = false;
    fields.visit_errors(&mut |scope, _, _| has_items |= scope == ErrorScope::Item);
    let target = if has_items { ErrorScope::Item } else { ErrorScope::TopLevel };
    fields.visit_errors(&mut |scope, found, message| {
        if scope == target {
            set_error(code, found, message);
        }
    });
}

fn set_error(code: ErrorCode, found: &mut i16, message: Option<&mut Option<StrBytes>>) {
    *found = code.code();
    if let Some(message) = message {
        *message = Some(StrBytes::from_static_str(code.message()));
    }
}
