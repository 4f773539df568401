//! Reads the fields of a record that validation needs, and checks the structure of the rest.
//!
//! This runs for every produced record, so it avoids building a [`super::Record`].
//! Invariant: it rejects exactly the input that `RecordIter` and `Record::headers` together reject.

use crate::records::cursor::Cursor;
use crate::records::record::MalformedRecord;

/// The fields of a record that validation needs.
pub(super) struct RecordSummary {
    /// The record's size, excluding its length prefix.
    pub(super) size: usize,
    /// The size of the key, value and headers, with their lengths.
    pub(super) tail: usize,
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) has_key: bool,
}

/// Consumes the next record and returns its summary.
#[inline]
pub(super) fn read_summary(cursor: &mut Cursor<'_>) -> Result<RecordSummary, MalformedRecord> {
    let declared = cursor.varint()?;
    let Ok(len) = usize::try_from(declared) else {
        return Err(MalformedRecord::Size { declared, actual: 0 });
    };
    let mut body = Cursor::new(cursor.take(len)?);
    body.byte()?;
    let timestamp_delta = body.varlong()?;
    let offset_delta = body.varint()?;
    let tail = body.rest().len();
    let has_key = body.nullable_bytes()?.is_some();
    body.nullable_bytes()?;
    let headers = body.varint()?;
    if headers != 0 {
        skip_headers(&mut body, headers)?;
    }
    if !body.rest().is_empty() {
        return Err(MalformedRecord::Size { declared, actual: len - body.rest().len() });
    }
    Ok(RecordSummary { size: len, tail, timestamp_delta, offset_delta, has_key })
}

fn skip_headers(body: &mut Cursor<'_>, count: i32) -> Result<(), MalformedRecord> {
    if usize::try_from(count).map_or(true, |count| count > body.rest().len()) {
        return Err(MalformedRecord::HeaderCount(count));
    }
    for _ in 0..count {
        let len = body.varint()?;
        body.take(usize::try_from(len).map_err(|_| MalformedRecord::HeaderKey(len))?)?;
        body.nullable_bytes()?;
    }
    Ok(())
}
