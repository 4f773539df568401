//! Estimates the heap memory of coordinator state from its contents, without asking the allocator.
//!
//! The estimates are upper ones: B-tree nodes count as half full, which ascending keys leave them, and a
//! shared string counts for each reference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::Uuid;

/// An allocation's header, or its rounding to a size class.
pub(crate) const ALLOCATION: usize = 16;
/// The entries in a full node of the standard library's B-tree.
const NODE_ENTRIES: usize = 11;

/// One entry's part of the nodes of a large B-tree.
#[must_use]
pub const fn slot_bytes<K, V>() -> usize {
    2 * (size_of::<K>() + size_of::<V>()) + 4
}

/// The nodes of a B-tree with `len` entries.
#[must_use]
pub fn tree_bytes<K, V>(len: usize) -> usize {
    let root = NODE_ENTRIES * (size_of::<K>() + size_of::<V>()) + 2 * ALLOCATION;
    match len {
        0 => 0,
        1..=NODE_ENTRIES => root,
        _ => root + len * slot_bytes::<K, V>(),
    }
}

pub trait HeapSize {
    /// False if no value owns heap memory, so that a collection need not be scanned.
    const HAS_HEAP: bool = true;

    fn heap_bytes(&self) -> usize;
}

/// Implements [`HeapSize`] as the sum of a struct's fields. Those after the semicolon own no memory. Every
/// field must be listed, so that a new one cannot be forgotten.
macro_rules! heap_size {
    ($type:ty: $($field:ident),+ $(; $($other:ident),+)?) => {
        impl $crate::heap_size::HeapSize for $type {
            fn heap_bytes(&self) -> usize {
                let Self { $($field,)+ $($($other: _,)+)? } = self;
                0 $(+ $crate::heap_size::HeapSize::heap_bytes($field))+
            }
        }
    };
    ($($type:ty),+) => {
        $(impl $crate::heap_size::HeapSize for $type {
            const HAS_HEAP: bool = false;

            fn heap_bytes(&self) -> usize {
                0
            }
        })+
    };
}
pub(crate) use heap_size;

heap_size!(i16, i32, i64, usize, Uuid, ottla_protocol::model::Offset);

fn sum<'a, T: HeapSize + 'a>(values: impl IntoIterator<Item = &'a T>) -> usize {
    if T::HAS_HEAP { values.into_iter().map(T::heap_bytes).sum() } else { 0 }
}

impl HeapSize for str {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapSize for Bytes {
    fn heap_bytes(&self) -> usize {
        self.len() + 3 * ALLOCATION
    }
}

impl<T: HeapSize + ?Sized> HeapSize for Arc<T> {
    fn heap_bytes(&self) -> usize {
        2 * ALLOCATION + size_of_val::<T>(self) + T::heap_bytes(self)
    }
}

impl<T: HeapSize> HeapSize for Option<T> {
    fn heap_bytes(&self) -> usize {
        sum(self)
    }
}

impl<A: HeapSize, B: HeapSize> HeapSize for (A, B) {
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes() + self.1.heap_bytes()
    }
}

impl<T: HeapSize> HeapSize for Vec<T> {
    fn heap_bytes(&self) -> usize {
        ALLOCATION + size_of_val(self.as_slice()) + sum(self)
    }
}

impl<T: HeapSize> HeapSize for BTreeSet<T> {
    fn heap_bytes(&self) -> usize {
        tree_bytes::<T, ()>(self.len()) + sum(self)
    }
}

impl<K: HeapSize, V: HeapSize> HeapSize for BTreeMap<K, V> {
    fn heap_bytes(&self) -> usize {
        tree_bytes::<K, V>(self.len()) + sum(self.keys()) + sum(self.values())
    }
}

/// The last measured size of each entry of a table, and their sum.
#[derive(Clone, Debug)]
pub struct Sizes<K> {
    by_key: BTreeMap<K, usize>,
    sum: usize,
}

impl<K: Ord + Clone> Sizes<K> {
    pub const EMPTY: Self = Self { by_key: BTreeMap::new(), sum: 0 };

    /// `None` removes the entry.
    pub fn set(&mut self, key: &K, bytes: Option<usize>) {
        let before = match bytes {
            Some(bytes) => self.by_key.insert(key.clone(), bytes),
            None => self.by_key.remove(key),
        };
        self.sum = self.sum + bytes.unwrap_or(0) - before.unwrap_or(0);
    }

    /// Includes this table itself.
    #[must_use]
    pub fn total(&self) -> usize {
        self.sum + tree_bytes::<K, usize>(self.by_key.len())
    }
}
