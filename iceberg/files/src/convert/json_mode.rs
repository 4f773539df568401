//! Writes the top-level properties of JSON without a schema to their columns.

use std::collections::BTreeMap;

use ottla_iceberg_model::columns::{Cast, Columns, EXACT_INTEGER_MAX, JsonKind, NAME_BYTES_MAX};
use ottla_schema::Primitive;

use super::json_scanner::{self, Property, Token};
use super::json_text::SCRATCH_BYTES;
use super::layout::Layout;
use super::row::{Refusal, RowWriter};
use super::{cast, scalar};

/// Space for an unescaped name and value.
#[derive(Default)]
pub(super) struct Scratch(String, String);

/// A property that a column can hold.
pub(super) struct Typed<'a> {
    pub(super) name: &'a str,
    kind: JsonKind,
    value: Primitive<'a>,
}

impl<'a> Typed<'a> {
    #[inline]
    pub(super) fn new(property: &Property<'a>, scratch: &'a mut Scratch) -> Option<Self> {
        let (kind, value) = match property.value {
            Token::Null => return None,
            Token::Boolean(value) => (JsonKind::Boolean, Primitive::Bool(value)),
            Token::Integer(text) => {
                (JsonKind::Long, text.parse().map_or(Primitive::Number(text), Primitive::Long))
            }
            Token::Fraction(text) => (JsonKind::Double, Primitive::Number(text)),
            Token::String(text) => {
                (JsonKind::String, Primitive::String(text.unescape(&mut scratch.1)?))
            }
            Token::Nested(text) => (JsonKind::Nested, Primitive::String(text)),
        };
        let name = property.name.unescape(&mut scratch.0)?;
        (name.len() <= NAME_BYTES_MAX).then_some(Self { name, kind, value })
    }

    /// Only a declared column takes an integer beyond 64 bits.
    fn is_huge(&self) -> bool {
        matches!((self.kind, self.value), (JsonKind::Long, Primitive::Number(_)))
    }

    /// The kind of the column to add if none fits.
    pub(super) fn new_kind(&self, columns: &Columns) -> Option<JsonKind> {
        match self.value {
            Primitive::Long(integer) => Some(columns.integer_kind(self.name, integer)),
            _ => (!self.is_huge()).then_some(self.kind),
        }
    }

    /// The value for such a column, if it belongs there.
    pub(super) fn value_as(&self, column: ColumnType) -> Option<Primitive<'a>> {
        match (self.value, column) {
            (_, ColumnType::Declared(_)) => Some(self.value),
            (Primitive::Long(integer), ColumnType::Inferred(JsonKind::Double)) => {
                // Some larger integers fit too, but a query of their long column would miss those.
                (integer.unsigned_abs() <= EXACT_INTEGER_MAX)
                    .then_some(Primitive::Double(integer as f64))
            }
            (_, ColumnType::Inferred(kind)) => {
                (kind == self.kind && !self.is_huge()).then_some(self.value)
            }
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum ColumnType {
    /// The property has no other column: a value that cannot be cast goes to `_kafka_rest`.
    Declared(Cast),
    Inferred(JsonKind),
}

/// The columns of each property name. `T` identifies a column.
pub(super) struct JsonIndex<T> {
    /// Sorted by name.
    entries: Vec<Entry<T>>,
    last: usize,
    pub(super) can_add: bool,
}

struct Entry<T> {
    name: String,
    columns: Vec<(ColumnType, T)>,
    /// The entry that followed last time. Most records have their properties in the same order.
    next: usize,
}

impl<T> JsonIndex<T> {
    pub(super) fn new(columns: &Columns, identify: impl Fn(i32) -> T) -> Self {
        let mut by_name = BTreeMap::<&str, Vec<_>>::new();
        for (name, kind, id) in columns.json_columns() {
            by_name.entry(name).or_default().push((ColumnType::Inferred(kind), identify(id)));
        }
        for name in columns.rules.declared.keys() {
            if let Some(id) = columns.declared_column(name) {
                by_name.insert(
                    name,
                    vec![(ColumnType::Declared(columns.rules.cast(name)), identify(id))],
                );
            }
        }
        let entries = by_name.into_iter().map(|(name, columns)| Entry {
            name: name.to_owned(),
            columns,
            next: 0,
        });
        Self { entries: entries.collect(), last: 0, can_add: columns.can_add_json_column() }
    }

    pub(super) fn columns(&mut self, name: &str) -> &[(ColumnType, T)] {
        let Some(last) = self.entries.get(self.last) else { return &[] };
        if self.entries[last.next].name != name {
            match self.entries.binary_search_by_key(&name, |entry| &entry.name) {
                Ok(found) => self.entries[self.last].next = found,
                Err(_) => return &[],
            }
        }
        self.last = self.entries[self.last].next;
        &self.entries[self.last].columns
    }
}

pub(super) struct JsonDecoder {
    index: JsonIndex<usize>,
    scratch: Scratch,
}

impl JsonDecoder {
    pub(super) fn new(columns: &Columns, layout: &Layout) -> Self {
        Self { index: JsonIndex::new(columns, |id| layout.by_id[&id]), scratch: Scratch::default() }
    }

    /// The columns are never larger than the text, so the row's limit needs no check.
    pub(super) fn decode(&mut self, value: &[u8], row: &mut RowWriter) -> Result<(), Refusal> {
        let mut lacks_column = false;
        let scanned = json_scanner::scan(value, |property| {
            if self.store(&property, row, &mut lacks_column).is_none() {
                row.rest().raw(property.text.as_bytes());
            }
        });
        if value.len() > SCRATCH_BYTES {
            self.scratch = Scratch::default();
        }
        scanned?;
        if lacks_column && self.index.can_add { Err(Refusal::NeedsColumns) } else { Ok(()) }
    }

    /// `None` if the property belongs in `_kafka_rest`.
    fn store(
        &mut self,
        property: &Property<'_>,
        row: &mut RowWriter,
        lacks_column: &mut bool,
    ) -> Option<()> {
        let is_repeated = |columns: &[(ColumnType, usize)]| {
            columns.iter().any(|(_, node)| row.batch.get(row.slot(*node)).is_some())
        };
        if matches!(property.value, Token::Null) {
            let name = property.name.unescape(&mut self.scratch.0)?;
            return (!is_repeated(self.index.columns(name))).then_some(());
        }
        let typed = Typed::new(property, &mut self.scratch)?;
        let columns = self.index.columns(typed.name);
        if is_repeated(columns) {
            return None;
        }
        let found = columns
            .iter()
            .find_map(|(ty, node)| Some((*ty, row.slot(*node), typed.value_as(*ty)?)));
        *lacks_column |= found.is_none() && !typed.is_huge();
        let (ty, slot, value) = found?;
        match ty {
            ColumnType::Declared(cast) => cast::store(&mut row.batch, slot, value, cast),
            ColumnType::Inferred(_) => scalar::store(&mut row.batch, slot, value),
        }
    }
}
