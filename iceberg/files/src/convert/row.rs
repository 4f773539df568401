//! [`RowWriter`]: begins a row, and ends it with Kafka's columns or rolls it back.

use std::sync::Arc;

use ottla_iceberg_model::columns::TIMESTAMP_COLUMN;
use ottla_iceberg_model::cursor::Row;
use ottla_schema::{PayloadError, Primitive, TimeUnit};

use super::batch::{Batch, Slot};
use super::json_text::{JsonText, SCRATCH_BYTES};
use super::layout::Layout;
use super::scalar;

const NO_TIMESTAMP: i64 = -1;
const ERROR_BYTES_MAX: usize = 1_000;

/// Why a record's value was not written to columns.
pub(super) enum Refusal {
    NeedsSchema,
    NeedsColumns,
    TooLarge,
    Invalid(String),
}

impl From<PayloadError> for Refusal {
    fn from(error: PayloadError) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// The bytes to decode. A tombstone has none.
pub(super) fn value<'a>(row: &Row<'a>) -> Result<Option<&'a [u8]>, Refusal> {
    if let Some(error) = row.error {
        return Err(Refusal::Invalid(error.to_owned()));
    }
    match row.headers.clone().into_iter().flatten().find_map(Result::err) {
        Some(error) => Err(Refusal::Invalid(format!("its headers cannot be read: {error}"))),
        None => Ok(row.value),
    }
}

pub(super) fn headers<'a>(row: &Row<'a>) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
    row.headers.clone().into_iter().flatten().flatten()
}

pub(super) struct RowWriter {
    pub(super) batch: Batch,
    index: usize,
    rest: JsonText,
    cost_before: usize,
    cost_max: usize,
}

impl RowWriter {
    pub(super) fn new(layout: &Arc<Layout>) -> Self {
        Self {
            batch: Batch::new(layout),
            index: 0,
            rest: JsonText::default(),
            cost_before: 0,
            cost_max: 0,
        }
    }

    /// The cost of the row without its value.
    pub(super) fn kafka_bytes(&self, row: &Row<'_>) -> usize {
        let layout = &self.batch.layout;
        let [.., list, _, _, _] = layout.kafka;
        let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers =
            headers(row).map(|(key, value)| layout.nodes[list].cost + key.len() + len(value));
        layout.nodes[layout.root].cost + len(row.key) + headers.sum::<usize>()
    }

    /// The value's columns may cost `limit` bytes.
    pub(super) fn begin(&mut self, limit: usize) {
        self.cost_before = self.batch.cost;
        self.index = self.batch.add_row();
        self.cost_max = self.batch.cost + limit;
        self.rest.clear();
    }

    /// The current row's place in a top-level column.
    pub(super) fn slot(&self, node: usize) -> Slot {
        Slot { node, index: self.index }
    }

    /// The open object of `_kafka_rest`.
    pub(super) fn rest(&mut self) -> &mut JsonText {
        if !self.rest.is_open() {
            self.rest.open(*b"{}");
        }
        &mut self.rest
    }

    pub(super) fn has_rest(&self) -> bool {
        self.rest.is_open()
    }

    pub(super) fn cost(&self) -> usize {
        self.batch.cost - self.cost_before
    }

    pub(super) fn is_too_large(&self, pending_bytes: usize) -> bool {
        self.batch.cost + self.rest.bytes.len() + pending_bytes > self.cost_max
    }

    pub(super) fn roll_back(&mut self) {
        self.batch.truncate(self.slot(self.batch.layout.root));
        if self.cost() > SCRATCH_BYTES / 4 {
            self.batch.shrink();
        }
        self.batch.cost = self.cost_before;
    }

    /// Fills one of the layout's `record_types`, if the table has it.
    pub(super) fn set(&mut self, node: Option<usize>, value: Primitive<'_>) {
        if let Some(slot) = node.map(|node| self.slot(node)) {
            scalar::store(&mut self.batch, slot, value);
        }
    }

    /// Makes the current row's key fields null again.
    pub(super) fn drop_key_fields(&mut self) {
        if let [.., Some(node)] = self.batch.layout.record_types {
            self.batch.truncate(self.slot(node));
        }
    }

    pub(super) fn end(&mut self, row: &Row<'_>, keeps_value: bool, message: Option<&str>) {
        let [partition, offset, epoch, timestamp, key, headers, value, rest, error] =
            self.batch.layout.kafka.map(|node| self.slot(node));
        scalar::store(&mut self.batch, partition, Primitive::Int(row.partition));
        scalar::store(&mut self.batch, offset, Primitive::Long(row.offset));
        scalar::store(&mut self.batch, epoch, Primitive::Int(row.epoch));
        let time = Primitive::Timestamp(row.timestamp_ms.into(), TimeUnit::Millis);
        if row.timestamp_ms != NO_TIMESTAMP
            && scalar::store(&mut self.batch, timestamp, time).is_none()
        {
            self.rest().key(TIMESTAMP_COLUMN);
            self.rest.primitive(Primitive::Long(row.timestamp_ms));
        }
        if row.headers.is_some() {
            self.write_headers(row, headers);
        }
        if self.rest.is_open() {
            self.rest.close();
            self.batch.set(rest, &self.rest.bytes);
            self.rest.clear();
        }
        let message =
            message.map(|text| &text.as_bytes()[..text.floor_char_boundary(ERROR_BYTES_MAX)]);
        for (slot, bytes) in
            [(key, row.key), (value, row.value.filter(|_| keeps_value)), (error, message)]
        {
            if let Some(bytes) = bytes {
                self.batch.set(slot, bytes);
            }
        }
    }

    fn write_headers(&mut self, row: &Row<'_>, list: Slot) {
        self.batch.open(list);
        for (position, (key, value)) in headers(row).enumerate() {
            let entry = self.batch.add_element(list.node);
            let [key_slot, value_slot] =
                self.batch.layout.entry(list.node).map(|node| Slot { node, ..entry });
            self.batch.open(entry);
            let text = String::from_utf8_lossy(key);
            self.batch.set(key_slot, text.as_bytes());
            if text.as_bytes() != key {
                self.rest().key(&format!("_kafka_headers[{position}].key"));
                self.rest.primitive(Primitive::Bytes(key));
            }
            if let Some(value) = value {
                self.batch.set(value_slot, value);
            }
        }
    }
}
