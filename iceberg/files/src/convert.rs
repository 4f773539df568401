//! [`Converter`]: turns records into the Parquet files of one job, within a memory budget.
//!
//! Invariant: a record's content never stops it. A value goes to its column or to `_kafka_rest`, or the whole
//! record goes to `_kafka_value` with an error.

mod batch;
mod cast;
mod json_mode;
mod json_scanner;
mod json_text;
mod layout;
mod partitions;
mod plan;
mod proposal;
mod row;
mod scalar;
mod schema_mode;

use std::fmt;
use std::sync::Arc;

use ottla_config::iceberg::Mode;
use ottla_iceberg_model::columns::Columns;
use ottla_iceberg_model::cursor::Row;
use ottla_iceberg_model::partitioning::PartitionSpec;

use self::json_mode::JsonDecoder;
use self::layout::Layout;
use self::partitions::Partitions;
pub use self::plan::{Resolved, Resolver};
use self::proposal::Proposal;
use self::row::{Refusal, RowWriter};
use self::schema_mode::SchemaDecoder;
use crate::{FileError, NewFile};

/// Rows are encoded once they take this fraction of the memory.
const BATCH_DIVISOR: usize = 64;
/// A row may be this much larger than its record. It is fixed, so that a table's rows do not depend on the
/// broker's memory.
const ROW_GROWTH_BYTES: usize = 5 << 20;
/// The copies of a large row while it is encoded: its own, dictionary, two bounds, page and output.
const ROW_COPIES: usize = 6;
/// The Protobuf and JSON Schema decoders index a payload, with up to this many bytes for each of its bytes.
const DECODER_COPIES: usize = 16;

#[derive(Clone, Debug)]
pub struct Settings {
    pub mode: Mode,
    pub columns: Columns,
    pub spec: PartitionSpec,
    /// Only a first row that is too large by itself exceeds this.
    pub memory_bytes: usize,
}

/// Only `Taken` takes the row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Push {
    Taken,
    /// The job has used its memory or its number of files. Never the result for its first row.
    Full,
    /// The resolver returned `None`.
    NeedsSchema,
    /// The table must first adopt the columns that [`Converter::propose`] finds.
    NeedsColumns,
}

#[derive(Debug)]
pub struct Output {
    pub files: Vec<NewFile>,
    pub error_rows: u64,
    pub rest_rows: u64,
    /// With these columns, the first proposed row is taken.
    pub columns: Option<Columns>,
}

pub struct Converter {
    settings: Settings,
    rows: RowWriter,
    json: JsonDecoder,
    schemas: SchemaDecoder,
    partitions: Partitions,
    proposal: Option<Proposal>,
    error_rows: u64,
    rest_rows: u64,
}

impl fmt::Debug for Converter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Converter").field("mode", &self.settings.mode).finish_non_exhaustive()
    }
}

impl Converter {
    /// # Errors
    /// Another program has given the table a column or a partition spec that cannot be written.
    pub fn new(settings: Settings) -> Result<Self, FileError> {
        let layout = Arc::new(Layout::new(&settings.columns)?);
        let batch_bytes = settings.memory_bytes / BATCH_DIVISOR;
        Ok(Self {
            rows: RowWriter::new(&layout),
            json: JsonDecoder::new(&settings.columns, &layout),
            schemas: SchemaDecoder::default(),
            partitions: Partitions::new(
                layout,
                &settings.columns.schema,
                &settings.spec,
                batch_bytes,
            )?,
            proposal: None,
            error_rows: 0,
            rest_rows: 0,
            settings,
        })
    }

    /// # Errors
    /// The Parquet writer failed.
    pub fn push(&mut self, row: &Row<'_>, resolve: &mut Resolver<'_>) -> Result<Push, FileError> {
        let value_bytes = row.value.map_or(0, <[u8]>::len);
        let row_max = ROW_GROWTH_BYTES + value_bytes;
        let free = self.free_row_bytes(value_bytes);
        let kafka_bytes = self.rows.kafka_bytes(row);
        if kafka_bytes + value_bytes > free {
            return Ok(Push::Full);
        }
        let limit = row_max.min(free - kafka_bytes);
        self.rows.begin(limit);
        let decoded = self.decode(row, resolve);
        let error = match decoded.and_then(|()| self.partitions.check_last_row(&self.rows.batch)) {
            Ok(()) => None,
            Err(refusal) => {
                self.rows.roll_back();
                let error = match refusal {
                    Refusal::NeedsSchema => return Ok(Push::NeedsSchema),
                    Refusal::NeedsColumns => return Ok(Push::NeedsColumns),
                    Refusal::TooLarge if limit < row_max => return Ok(Push::Full),
                    Refusal::TooLarge => {
                        format!("its columns would take more than {row_max} bytes of memory")
                    }
                    Refusal::Invalid(error) => error,
                };
                self.rows.begin(limit);
                Some(error)
            }
        };
        let keeps_value = error.is_some() || self.settings.mode == Mode::Raw;
        let has_rest = self.rows.has_rest();
        self.rows.end(row, keeps_value, error.as_deref());
        if !self.partitions.assign_last_row(&self.rows.batch, self.rows.cost()) {
            self.rows.roll_back();
            return Ok(Push::Full);
        }
        self.rest_rows += u64::from(has_rest);
        self.error_rows += u64::from(error.is_some());
        if self.rows.batch.cost >= self.partitions.batch_bytes {
            self.partitions.add(self.rows.batch.take())?;
        }
        Ok(Push::Taken)
    }

    /// Adds the columns that the row needs to [`Output::columns`]. It does not take the row.
    pub fn propose(&mut self, row: &Row<'_>, resolve: &mut Resolver<'_>) {
        let Ok(Some(value)) = row::value(row) else { return };
        let proposal = self.proposal.get_or_insert_with(|| Proposal::new(&self.settings.columns));
        match self.settings.mode {
            Mode::Raw => {}
            Mode::Json => proposal.add_json(value),
            Mode::Schema => {
                if let Ok(payload) = plan::Payload::resolve(row, value, resolve) {
                    proposal.add_schema(&payload);
                }
            }
        }
    }

    /// # Errors
    /// The Parquet writer failed.
    pub fn finish(mut self) -> Result<Output, FileError> {
        self.partitions.add(self.rows.batch.take())?;
        let columns = self.proposal.map(Proposal::finish);
        Ok(Output {
            files: self.partitions.finish()?,
            error_rows: self.error_rows,
            rest_rows: self.rest_rows,
            columns: columns.filter(|columns| *columns != self.settings.columns),
        })
    }

    fn decode(&mut self, row: &Row<'_>, resolve: &mut Resolver<'_>) -> Result<(), Refusal> {
        let Some(value) = row::value(row)? else { return Ok(()) };
        match self.settings.mode {
            Mode::Raw => Ok(()),
            Mode::Json => self.json.decode(value, &mut self.rows),
            Mode::Schema => {
                let payload = plan::Payload::resolve(row, value, resolve)?;
                self.schemas.decode(&payload, &self.settings.columns, &mut self.rows)
            }
        }
    }

    /// The highest cost that the next row may have.
    fn free_row_bytes(&self, value_bytes: usize) -> usize {
        if self.partitions.is_empty() {
            return usize::MAX;
        }
        let decoder =
            if self.settings.mode == Mode::Schema { DECODER_COPIES * value_bytes } else { 0 };
        let used = self.partitions.memory_bytes() + self.schemas.memory_bytes() + decoder;
        self.settings.memory_bytes.saturating_sub(used) / ROW_COPIES
    }
}
