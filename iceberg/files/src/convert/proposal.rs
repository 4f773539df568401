//! [`Proposal`]: a copy of the table's columns that evolves for the rows ahead.
//!
//! Invariants: the result fits the first row, whatever the later ones needed. It equals that of one proposal
//! for each row, so the columns do not depend on where commits fall.

use std::collections::{BTreeMap, BTreeSet};

use ottla_iceberg_model::columns::{Columns, JSON_COLUMNS_MAX, Part, RecordShape};

use super::json_mode::{JsonIndex, Scratch, Typed};
use super::json_scanner::scan;
use super::payload::{Payload, PlanKey};

pub(super) struct Proposal {
    columns: Columns,
    index: JsonIndex<i32>,
    schemas: BTreeSet<PlanKey>,
    first_shapes: BTreeMap<Part, RecordShape>,
}

impl Proposal {
    pub(super) fn new(columns: &Columns) -> Self {
        Self {
            columns: columns.clone(),
            index: JsonIndex::new(columns, |id| id),
            schemas: BTreeSet::new(),
            first_shapes: BTreeMap::new(),
        }
    }

    pub(super) fn add_schema(&mut self, payload: &Payload<'_>) {
        if !self.schemas.contains(&payload.key) && payload.validate().is_ok() {
            let shape = payload.shape(&self.columns.rules);
            evolve(&mut self.columns, payload.part, &shape);
            self.schemas.insert(payload.key);
            self.first_shapes.entry(payload.part).or_insert(shape);
            self.index = JsonIndex::new(&self.columns, |id| id);
        }
    }

    pub(super) fn add_json(&mut self, value: &[u8]) {
        if !self.index.can_add {
            return;
        }
        let (mut scratch, mut missing) = (Scratch::default(), Vec::new());
        let scanned = scan(value, |property| {
            if missing.len() < JSON_COLUMNS_MAX
                && let Some(typed) = Typed::new(&property, &mut scratch)
                && self
                    .index
                    .columns(typed.name)
                    .iter()
                    .all(|(ty, _)| typed.value_as(*ty).is_none())
                && let Some(kind) = typed.new_kind(&self.columns)
                && !missing.iter().any(|(name, other)| name == typed.name && *other == kind)
            {
                missing.push((typed.name.to_owned(), kind));
            }
        });
        // Text that only starts like JSON adds no columns.
        if scanned.is_ok() && !missing.is_empty() {
            self.columns.add_json_columns(missing);
            self.index = JsonIndex::new(&self.columns, |id| id);
        }
    }

    pub(super) fn finish(mut self) -> Columns {
        // Without a history, a later schema's renames can change which columns the first one matches.
        for (part, shape) in &self.first_shapes {
            evolve(&mut self.columns, *part, shape);
        }
        self.columns
    }
}

fn evolve(columns: &mut Columns, part: Part, shape: &RecordShape) {
    match part {
        Part::Key => columns.evolve_key(shape),
        Part::Value => columns.evolve(shape),
    };
}
