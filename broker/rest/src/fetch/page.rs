//! Writes fetched records as a JSON array, up to a size. This module is pure.
//!
//! Invariant: every committed record below the next offset is on the page, in some form.

use ottla_client::records::{Chunk, RecordView, Step};
use ottla_protocol::records::decompress::decompressed_len;
use ottla_protocol::records::{BatchIter, Codec};
use ottla_user_client::decoder::{Decoder, Part};

use crate::error::{Code, RestError};
use crate::json::{self, write, write_base64, write_value};
use crate::media_type::FetchFormat;
use crate::route::FetchQuery;

/// Deeper JSON comes as base64, because many parsers would fail on the whole page.
const DEPTH_MAX: usize = 100;
/// Compressed records are about this much more work than their size.
const COMPRESSION_RATIO: usize = 16;
/// What `Chunk::visit` decompresses at most.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;

#[derive(Debug)]
pub(super) struct Page {
    pub(super) next_offset: i64,
    format: FetchFormat,
    bytes_max: usize,
    /// An opening bracket, and each record with a comma.
    json: Vec<u8>,
    is_full: bool,
}

/// The records of one response that fit the page.
#[derive(Debug, Default)]
pub(super) struct Addition {
    json: Vec<u8>,
    next_offset: i64,
    fills_page: bool,
    /// A key or value names a schema, and was not decoded with it.
    pub(super) has_undecoded: bool,
}

impl Page {
    pub(super) fn new(query: &FetchQuery, format: FetchFormat) -> Self {
        Self {
            next_offset: query.offset,
            format,
            bytes_max: query.bytes_max,
            json: vec![b'['],
            is_full: false,
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.json.len() == 1
    }

    pub(super) const fn is_full(&self) -> bool {
        self.is_full || self.room() == 0
    }

    pub(super) const fn bytes(&self) -> usize {
        self.json.len()
    }

    pub(super) const fn room(&self) -> usize {
        self.bytes_max.saturating_sub(self.json.len())
    }

    pub(super) fn render(
        &self,
        chunk: &Chunk,
        decoder: &mut Decoder,
    ) -> Result<Addition, RestError> {
        let mut addition = Addition { next_offset: chunk.from, ..Addition::default() };
        let visited = chunk.visit(|record| {
            let before = addition.json.len();
            let is_first = self.is_empty() && before == 0;
            if !is_first && decoder.is_over_budget(1) {
                return Step::Stop;
            }
            addition.write_record(record, self.format, decoder);
            if !is_first && addition.json.len() > self.room() {
                addition.json.truncate(before);
                return Step::Stop;
            }
            addition.next_offset = record.offset + 1;
            Step::Next
        });
        match visited {
            Ok(Step::Next) => addition.next_offset = chunk.next_position().offset,
            Err(error) if addition.json.is_empty() => {
                let fix =
                    "the header Ottla-Next-Offset cannot pass it, so continue at a later offset";
                return Err(RestError::new(Code::FAILED, format!("{error}; {fix}")));
            }
            Ok(Step::Stop) | Err(_) => addition.fills_page = true,
        }
        Ok(addition)
    }

    pub(super) fn append(&mut self, addition: Addition) {
        self.json.extend(addition.json);
        self.next_offset = addition.next_offset;
        self.is_full = addition.fills_page;
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.json.pop_if(|last| *last == b',');
        self.json.extend_from_slice(b"]\n");
        self.json.shrink_to_fit();
        self.json
    }
}

impl Addition {
    fn write_record(
        &mut self,
        record: &RecordView<'_>,
        format: FetchFormat,
        decoder: &mut Decoder,
    ) {
        let RecordView { topic, partition, offset, timestamp, .. } = record;
        self.json.extend_from_slice(br#"{"topic":"#);
        write_value(&mut self.json, topic);
        write(
            &mut self.json,
            format_args!(r#","partition":{partition},"offset":{offset},"timestamp":{timestamp}"#),
        );
        for (part, data) in [(Part::Key, record.key), (Part::Value, record.value)] {
            write(&mut self.json, format_args!(r#","{}":"#, part.name()));
            match data.filter(|_| format == FetchFormat::Json) {
                Some(data) => self.write_json(record, part, data, decoder),
                None => write_base64(&mut self.json, data),
            }
        }
        self.json.extend_from_slice(br#","headers":["#);
        for (name, value) in &record.headers {
            self.json.extend_from_slice(br#"{"name":"#);
            write_value(&mut self.json, String::from_utf8_lossy(name));
            self.json.extend_from_slice(br#","value":"#);
            write_base64(&mut self.json, *value);
            self.json.extend_from_slice(b"},");
        }
        self.json.pop_if(|last| *last == b',');
        self.json.extend_from_slice(b"]},");
    }

    /// Decodes with a schema, or copies JSON. Anything else is base64, with a member that says so.
    fn write_json(
        &mut self,
        record: &RecordView<'_>,
        part: Part,
        data: &[u8],
        decoder: &mut Decoder,
    ) {
        let header = record.headers.iter().rfind(|(name, _)| *name == part.header().as_bytes());
        let failure = match decoder
            .decode_bytes(part, data, header.and_then(|(_, value)| *value))
            .map(|decoded| decoded.json)
        {
            Some(Ok(decoded)) => return write(&mut self.json, format_args!("{decoded}")),
            Some(Err(reason)) => Some(reason),
            None => {
                let start = self.json.len();
                let raw = serde_json::from_slice(data);
                if raw.is_ok_and(|raw| json::compact(raw, DEPTH_MAX, &mut self.json).is_ok()) {
                    return;
                }
                self.json.truncate(start);
                None
            }
        };
        write_base64(&mut self.json, Some(data));
        write(&mut self.json, format_args!(r#","{}_encoding":"base64""#, part.name()));
        if let Some(reason) = failure {
            self.has_undecoded = true;
            write(&mut self.json, format_args!(r#","{}_error":"#, part.name()));
            write_value(&mut self.json, reason);
        }
    }
}

/// About as many bytes as take the same work to copy.
pub(super) fn work_bytes(chunk: &Chunk) -> usize {
    let mut batches = BatchIter::new(&chunk.records).map_while(Result::ok);
    let is_compressed = batches.any(|batch| batch.header().attributes.codec() != Some(Codec::None));
    chunk.records.len() * if is_compressed { COMPRESSION_RATIO } else { 1 }
}

/// The size of the largest batch after decompression.
pub(super) fn largest_batch(chunk: &Chunk) -> usize {
    let sizes =
        BatchIter::new(&chunk.records).map_while(Result::ok).filter_map(|batch| {
            match batch.header().attributes.codec()? {
                Codec::None => Some(batch.payload().len()),
                codec => decompressed_len(codec, batch.payload(), DECOMPRESSED_BYTES_MAX).ok(),
            }
        });
    sizes.max().unwrap_or(0)
}
