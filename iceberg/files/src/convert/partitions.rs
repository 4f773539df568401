//! [`Partitions`]: writes one file for each table partition, with one open writer at a time.
//!
//! The first partition that fills most of a batch is compressed as its rows arrive. The rows of the others
//! are held until the end.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use ottla_config::iceberg::Transform;
use ottla_iceberg_model::manifest::ENTRIES_MAX;
use ottla_iceberg_model::partitioning::{
    self, PartitionSpec, PartitionValue, SourceValue, VALUE_BYTES_MAX,
};
use ottla_iceberg_model::schema::{Primitive, Schema, Type};

use super::batch::{Batch, Slot};
use super::layout::Layout;
use super::row::Refusal;
use crate::parquet_file::FileWriter;
use crate::{FileError, NewFile};

/// A column's page headers, footer entry and statistics in a finished file.
const COLUMN_BYTES: usize = 500;
/// The batch that is being filled, its spare capacity, and the two that it is split into.
const BATCH_COPIES: usize = 4;

struct Source {
    transform: Transform,
    ty: Primitive,
    /// `None` for a column that is not written.
    node: Option<usize>,
}

impl Source {
    fn value(&self, batch: &Batch, index: usize) -> PartitionValue {
        let value = match (self.node.and_then(|node| batch.get(Slot { node, index })), &self.ty) {
            (None, _) => SourceValue::Null,
            (Some(bytes), Primitive::String | Primitive::Binary) => SourceValue::Bytes(bytes),
            (Some(&[flag]), _) => SourceValue::Boolean(flag != 0),
            (Some(&[a, b, c, d]), _) => {
                SourceValue::Number(i32::from_ne_bytes([a, b, c, d]).into())
            }
            (Some(bytes), _) => SourceValue::Number(i64::from_ne_bytes(
                bytes.try_into().expect("the spec has no decimal source"),
            )),
        };
        partitioning::apply(self.transform, &self.ty, value)
    }
}

#[derive(Default)]
struct HeldRows {
    /// Each row's batch, and its index there.
    rows: Vec<(u32, u32)>,
    cost: usize,
}

struct OpenFile {
    partition: usize,
    writer: FileWriter,
    /// What the writer's memory grows by if the waiting rows do not compress and its output `Vec` doubles.
    growth_bytes: usize,
}

impl OpenFile {
    fn write(&mut self, mut batch: Batch) -> Result<(), FileError> {
        if batch.rows() == 0 {
            return Ok(());
        }
        let bytes = batch.shrink();
        let (arrays, before) = (batch.into_arrow()?, self.writer.memory_bytes());
        self.writer.write(&arrays)?;
        let after = self.writer.memory_bytes();
        let has_encoded = after < before;
        self.growth_bytes = if has_encoded { after } else { self.growth_bytes + 2 * bytes };
        Ok(())
    }
}

pub(super) struct Partitions {
    pub(super) batch_bytes: usize,
    layout: Arc<Layout>,
    sources: Vec<Source>,
    numbers: BTreeMap<Vec<PartitionValue>, usize>,
    key: Vec<PartitionValue>,
    /// The partition and cost of each row of the next batch.
    assigned: Vec<(usize, usize)>,
    streamed: Option<OpenFile>,
    batches: Vec<Batch>,
    /// By partition.
    held: Vec<HeldRows>,
    /// The held rows and the files that they become.
    held_bytes: usize,
    /// The open file, and the writer of the largest held partition.
    writer_bytes: usize,
}

impl Partitions {
    pub(super) fn new(
        layout: Arc<Layout>,
        schema: &Schema,
        spec: &PartitionSpec,
        batch_bytes: usize,
    ) -> Result<Self, FileError> {
        let sources = spec.fields.iter().map(|field| {
            let column = schema.fields.iter().find(|column| column.id == field.source_id)?;
            let Type::Primitive(ty) = column.ty.clone() else { return None };
            Some(Source {
                transform: field.parsed_transform()?,
                ty,
                node: layout.by_id.get(&column.id).copied(),
            })
        });
        let sources =
            spec.value_types(schema).and_then(|_| sources.collect()).ok_or_else(|| {
                FileError::Unsupported(format!(
                    "cannot write the table's partition spec {}",
                    spec.spec_id
                ))
            })?;
        Ok(Self {
            batch_bytes,
            layout,
            sources,
            numbers: BTreeMap::new(),
            key: Vec::new(),
            assigned: Vec::new(),
            streamed: None,
            batches: Vec::new(),
            held: Vec::new(),
            held_bytes: 0,
            writer_bytes: 0,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// The peak until the end of [`Self::finish`], with the batch that is being filled.
    pub(super) fn memory_bytes(&self) -> usize {
        self.held_bytes + self.writer_bytes + BATCH_COPIES * self.batch_bytes
    }

    pub(super) fn check_last_row(&self, batch: &Batch) -> Result<(), Refusal> {
        let whole = self.sources.iter().filter(|source| source.transform == Transform::Identity);
        for node in whole.filter_map(|source| source.node) {
            if batch
                .get(Slot { node, index: batch.rows() - 1 })
                .is_some_and(|value| value.len() > VALUE_BYTES_MAX)
            {
                let name = self.layout.nodes[node].field.name();
                return Err(Refusal::Invalid(format!(
                    "the partition column {name} has more than {VALUE_BYTES_MAX} bytes"
                )));
            }
        }
        Ok(())
    }

    /// Returns false if the row would need one file too many.
    pub(super) fn assign_last_row(&mut self, batch: &Batch, cost: usize) -> bool {
        self.key.clear();
        self.key.extend(self.sources.iter().map(|source| source.value(batch, batch.rows() - 1)));
        if let Some(partition) = self.numbers.get(&self.key) {
            self.assigned.push((*partition, cost));
            return true;
        }
        if self.held.len() == ENTRIES_MAX {
            return false;
        }
        for value in &self.key {
            self.held_bytes +=
                if let PartitionValue::String(text) = value { text.len() } else { 0 };
        }
        self.held_bytes += self.layout.nodes.len() * COLUMN_BYTES;
        self.numbers.insert(mem::take(&mut self.key), self.held.len());
        self.assigned.push((self.held.len(), cost));
        self.held.push(HeldRows::default());
        true
    }

    /// Takes the rows that were assigned since the last call.
    pub(super) fn add(&mut self, batch: Batch) -> Result<(), FileError> {
        let mut assigned = mem::take(&mut self.assigned);
        let mut counts = vec![0; self.held.len()];
        assigned.iter().for_each(|(partition, _)| counts[*partition] += 1);
        if self.streamed.is_none()
            && let Some(dominant) = counts.iter().position(|count| 2 * count > assigned.len())
        {
            self.streamed = Some(self.open(dominant)?);
        }
        match &mut self.streamed {
            Some(file) if counts[file.partition] == assigned.len() => file.write(batch)?,
            Some(file) if counts[file.partition] > 0 => {
                let (mut own, mut other) = (Batch::new(&self.layout), Batch::new(&self.layout));
                for (index, (partition, _)) in assigned.iter().enumerate() {
                    let part = if *partition == file.partition { &mut own } else { &mut other };
                    part.copy_row(&batch, index);
                }
                drop(batch);
                assigned.retain(|(partition, _)| *partition != file.partition);
                file.write(own)?;
                self.hold(other, &assigned);
            }
            _ => self.hold(batch, &assigned),
        }
        let streamed =
            self.streamed.as_ref().map_or(0, |file| file.writer.memory_bytes() + file.growth_bytes);
        self.writer_bytes =
            streamed + 3 * self.held.iter().map(|held| held.cost).max().unwrap_or(0);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Vec<NewFile>, FileError> {
        let mut streamed = match self.streamed.take() {
            Some(file) => Some((file.partition, file.writer.finish()?)),
            None => None,
        };
        let files = mem::take(&mut self.numbers).into_iter().map(|(key, partition)| {
            let mut new = match streamed.take_if(|streamed| streamed.0 == partition) {
                Some((_, new)) => new,
                None => self.open(partition)?.writer.finish()?,
            };
            new.file.partition = key;
            Ok(new)
        });
        files.collect()
    }

    fn hold(&mut self, mut batch: Batch, assigned: &[(usize, usize)]) {
        for ((partition, cost), index) in assigned.iter().zip(0..) {
            let held = &mut self.held[*partition];
            held.rows.push((self.batches.len() as u32, index));
            held.cost += cost;
        }
        self.held_bytes += 2 * (batch.shrink() + assigned.len() * size_of::<(u32, u32)>());
        self.batches.push(batch);
    }

    /// Begins a partition's file with its held rows.
    fn open(&mut self, partition: usize) -> Result<OpenFile, FileError> {
        let writer = FileWriter::new(Arc::clone(&self.layout.schema))?;
        let mut file = OpenFile { partition, writer, growth_bytes: 0 };
        let mut batch = Batch::new(&self.layout);
        for (source, index) in mem::take(&mut self.held[partition]).rows {
            batch.copy_row(&self.batches[source as usize], index as usize);
            if batch.cost >= self.batch_bytes {
                file.write(batch.take())?;
            }
        }
        file.write(batch)?;
        Ok(file)
    }
}
