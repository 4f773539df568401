//! [`Batch`]: rows in Arrow's buffers.
//!
//! Arrow's own builders cannot take back half a row, and need a call for every null. Here a column is padded
//! with nulls when its next value arrives.

use std::mem;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type,
    TimestampMicrosecondType,
};
use arrow_array::{
    ArrayRef, ArrowPrimitiveType, BinaryArray, BooleanArray, ListArray, MapArray, PrimitiveArray,
    RecordBatch, StringArray, StructArray,
};
use arrow_buffer::{BooleanBuffer, Buffer, MutableBuffer, NullBuffer, OffsetBuffer};
use arrow_schema::{ArrowError, DataType};

use super::layout::{Layout, Storage};

/// The place of one value. `index` counts rows, or the elements of the nearest list around the node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) node: usize,
    pub(super) index: usize,
}

#[derive(Default)]
struct Column {
    valid: Vec<bool>,
    /// Where each value ends in `data`, or each list among the elements.
    ends: Vec<i32>,
    data: MutableBuffer,
}

impl Column {
    fn end(&self) -> i32 {
        self.ends.last().copied().unwrap_or(0)
    }

    fn range(&self, index: usize) -> Range<usize> {
        index.checked_sub(1).map_or(0, |before| self.ends[before] as usize)
            ..self.ends[index] as usize
    }

    /// Drops values, or adds nulls.
    fn resize(&mut self, storage: Storage, len: usize) {
        self.valid.resize(len, false);
        match storage {
            Storage::Fixed(width) => self.data.resize(len * width, 0),
            Storage::Bytes | Storage::List => {
                self.ends.resize(len, self.end());
                self.data.truncate(self.end() as usize);
            }
            Storage::Struct => {}
        }
    }
}

pub(super) struct Batch {
    pub(super) layout: Arc<Layout>,
    columns: Vec<Column>,
    /// The bytes of one copy of the rows, with all their nulls.
    pub(super) cost: usize,
}

impl Batch {
    pub(super) fn new(layout: &Arc<Layout>) -> Self {
        let columns = layout.nodes.iter().map(|_| Column::default()).collect();
        Self { layout: Arc::clone(layout), columns, cost: 0 }
    }

    pub(super) fn take(&mut self) -> Self {
        let empty = Self::new(&self.layout);
        mem::replace(self, empty)
    }

    pub(super) fn rows(&self) -> usize {
        self.columns[self.layout.root].valid.len()
    }

    /// Adds a row of nulls, and returns its index.
    pub(super) fn add_row(&mut self) -> usize {
        let slot = Slot { node: self.layout.root, index: self.rows() };
        self.cost += self.layout.nodes[slot.node].cost;
        self.open(slot);
        slot.index
    }

    /// Adds a null to the node's last list, and returns its place.
    pub(super) fn add_element(&mut self, list: usize) -> Slot {
        let end = self.columns[list].ends.last_mut().expect("a list is opened before its elements");
        let slot = Slot { node: self.layout.element(list), index: *end as usize };
        *end += 1;
        self.cost += self.layout.nodes[slot.node].cost;
        slot
    }

    /// The indexes of a list's elements.
    pub(super) fn elements(&self, list: Slot) -> Range<usize> {
        self.columns[list.node].range(list.index)
    }

    /// Sets an empty list, or a struct of nulls.
    pub(super) fn open(&mut self, slot: Slot) {
        self.set(slot, &[]);
    }

    /// The slot must be the node's last. A number has its column's width and the machine's byte order.
    #[inline]
    pub(super) fn set(&mut self, slot: Slot, bytes: &[u8]) {
        let (column, storage) =
            (&mut self.columns[slot.node], self.layout.nodes[slot.node].storage);
        if column.valid.len() != slot.index {
            column.resize(storage, slot.index);
        }
        column.valid.push(true);
        column.data.extend_from_slice(bytes);
        if matches!(storage, Storage::Bytes | Storage::List) {
            column.ends.push(column.end() + bytes.len() as i32);
            self.cost += bytes.len();
        }
    }

    /// `None` for a null. A list or struct has no bytes.
    #[inline]
    pub(super) fn get(&self, Slot { node, index }: Slot) -> Option<&[u8]> {
        let column = &self.columns[node];
        column.valid.get(index)?.then(|| match self.layout.nodes[node].storage {
            Storage::Fixed(width) => &column.data[index * width..][..width],
            Storage::Bytes => &column.data[column.range(index)],
            Storage::List | Storage::Struct => &[],
        })
    }

    /// Removes the node's values from this slot on. The caller restores `cost`.
    pub(super) fn truncate(&mut self, slot: Slot) {
        let (column, storage) =
            (&mut self.columns[slot.node], self.layout.nodes[slot.node].storage);
        if column.valid.len() <= slot.index {
            return;
        }
        column.resize(storage, slot.index);
        let index = if storage == Storage::List { column.end() as usize } else { slot.index };
        for child in 0..self.layout.nodes[slot.node].children.len() {
            self.truncate(Slot { node: self.layout.nodes[slot.node].children[child], index });
        }
    }

    pub(super) fn copy_row(&mut self, source: &Self, index: usize) {
        let to = self.add_row();
        self.copy(source, Slot { node: self.layout.root, index }, to);
    }

    fn copy(&mut self, source: &Self, from: Slot, to: usize) {
        let Some(bytes) = source.get(from) else { return };
        self.set(Slot { index: to, ..from }, bytes);
        let node = &source.layout.nodes[from.node];
        if node.storage == Storage::List {
            for index in source.elements(from) {
                let element = self.add_element(from.node);
                self.copy(source, Slot { index, ..element }, element.index);
            }
        } else {
            for child in &node.children {
                self.copy(source, Slot { node: *child, ..from }, to);
            }
        }
    }

    /// Frees the spare capacity, and returns the bytes that remain.
    pub(super) fn shrink(&mut self) -> usize {
        let sizes = self.columns.iter_mut().map(|Column { valid, ends, data }| {
            valid.shrink_to_fit();
            ends.shrink_to_fit();
            data.shrink_to_fit();
            size_of::<Column>() + valid.capacity() + 4 * ends.capacity() + data.capacity()
        });
        sizes.sum()
    }

    pub(super) fn into_arrow(mut self) -> Result<RecordBatch, ArrowError> {
        let layout = Arc::clone(&self.layout);
        let rows = self.array(&layout, layout.root, self.rows())?;
        RecordBatch::try_new(Arc::clone(&layout.schema), rows.as_struct().columns().to_vec())
    }

    fn array(&mut self, layout: &Layout, node: usize, len: usize) -> Result<ArrayRef, ArrowError> {
        let (mut column, node) = (mem::take(&mut self.columns[node]), &layout.nodes[node]);
        column.resize(node.storage, len);
        let child_len = if node.storage == Storage::List { column.end() as usize } else { len };
        let children = node.children.iter().map(|child| self.array(layout, *child, child_len));
        let mut children = children.collect::<Result<Vec<_>, _>>()?;
        let Column { valid, ends, data } = column;
        let nulls = NullBuffer::new(BooleanBuffer::collect_bool(len, |index| valid[index]));
        let nulls = (nulls.null_count() > 0).then_some(nulls);
        let offsets = || OffsetBuffer::new([&[0][..], &ends].concat().into());
        let (ty, data) = (node.field.data_type(), Buffer::from(data));
        Ok(match ty {
            DataType::Boolean => Arc::new(BooleanArray::new(
                BooleanBuffer::collect_bool(len, |index| data[index] != 0),
                nulls,
            )),
            DataType::Int32 => numbers::<Int32Type>(ty, data, nulls)?,
            DataType::Int64 => numbers::<Int64Type>(ty, data, nulls)?,
            DataType::Float32 => numbers::<Float32Type>(ty, data, nulls)?,
            DataType::Float64 => numbers::<Float64Type>(ty, data, nulls)?,
            DataType::Decimal128(..) => numbers::<Decimal128Type>(ty, data, nulls)?,
            DataType::Date32 => numbers::<Date32Type>(ty, data, nulls)?,
            DataType::Timestamp(..) => numbers::<TimestampMicrosecondType>(ty, data, nulls)?,
            DataType::Utf8 => Arc::new(StringArray::try_new(offsets(), data, nulls)?),
            DataType::Struct(fields) => {
                Arc::new(StructArray::try_new(fields.clone(), children, nulls)?)
            }
            DataType::List(field) => Arc::new(ListArray::try_new(
                Arc::clone(field),
                offsets(),
                children.remove(0),
                nulls,
            )?),
            DataType::Map(field, _) => {
                let entries = children[0].as_struct().clone();
                Arc::new(MapArray::try_new(Arc::clone(field), offsets(), entries, nulls, false)?)
            }
            _ => Arc::new(BinaryArray::try_new(offsets(), data, nulls)?),
        })
    }
}

fn numbers<T: ArrowPrimitiveType>(
    ty: &DataType,
    data: Buffer,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, ArrowError> {
    Ok(Arc::new(PrimitiveArray::<T>::try_new(data.into(), nulls)?.with_data_type(ty.clone())))
}
