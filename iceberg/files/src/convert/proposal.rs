//! [`Proposal`]: a copy of the table's columns that evolves for the rows ahead.
//!
//! Invariant: the result fits the first row, whatever the later ones needed.

use std::collections::BTreeSet;

use ottla_iceberg_model::columns::{Columns, JsonKind, RecordShape};

use super::json_mode::{JsonIndex, Scratch, Typed};
use super::json_scanner::scan;
use super::plan::{Payload, PlanKey};

pub(super) struct Proposal {
    columns: Columns,
    index: JsonIndex<i32>,
    /// The new long columns whose values so far are exact as doubles.
    undecided: BTreeSet<i32>,
    schemas: BTreeSet<PlanKey>,
    first_shape: Option<RecordShape>,
}

impl Proposal {
    pub(super) fn new(columns: &Columns) -> Self {
        Self {
            columns: columns.clone(),
            index: JsonIndex::new(columns, |id| id),
            undecided: BTreeSet::new(),
            schemas: BTreeSet::new(),
            first_shape: None,
        }
    }

    pub(super) fn add_schema(&mut self, payload: &Payload<'_>) {
        if !self.schemas.contains(&payload.key) && payload.validate().is_ok() {
            let shape = payload.shape();
            self.columns.evolve(&shape);
            self.schemas.insert(payload.key);
            self.first_shape.get_or_insert(shape);
        }
    }

    pub(super) fn add_json(&mut self, value: &[u8]) {
        // Text that only starts like JSON adds no columns.
        if scan(value, |_| {}).is_err() {
            return;
        }
        let mut scratch = Scratch::default();
        let _checked_above = scan(value, |property| {
            if let Some(typed) = Typed::new(&property, &mut scratch) {
                self.add_property(&typed);
            }
        });
    }

    fn add_property(&mut self, typed: &Typed<'_>) {
        let fits_double = typed.value_as(JsonKind::Double).is_some();
        let columns = self.index.columns(typed.name);
        if let Some((_, id)) = columns.iter().find(|(kind, _)| typed.value_as(*kind).is_some()) {
            if !fits_double {
                self.undecided.remove(id);
            }
            return;
        }
        if fits_double && let Some(id) = columns.iter().find_map(|(_, id)| self.undecided.take(id))
        {
            self.columns.change_to_double(id);
        } else if self.index.can_add {
            let last_id = self.columns.last_id;
            self.columns.evolve(&RecordShape::of_json_property(typed.name, typed.kind));
            if typed.kind == JsonKind::Long && fits_double && self.columns.last_id > last_id {
                self.undecided.insert(self.columns.last_id);
            }
        } else {
            return;
        }
        self.index = JsonIndex::new(&self.columns, |id| id);
    }

    pub(super) fn finish(mut self) -> Columns {
        // A later schema's renames can change which columns the first one matches.
        if let Some(shape) = &self.first_shape {
            self.columns.evolve(shape);
        }
        self.columns
    }
}
