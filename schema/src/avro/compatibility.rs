//! Decides whether a reader's schema can read a writer's data, by Avro's rules of schema resolution.
//!
//! It builds the graph of the pairs of types that meet, then spreads each mismatch to the pairs that depend
//! on it. A cycle without a mismatch is compatible. Nothing recurses, because a path through two recursive
//! schemas can be far longer than either is deep.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use super::budget::{Budget, Exceeded};
use super::mismatch::Mismatch;
use super::model::{Kind, Model, Record, Type, TypeId};
use crate::error::{Incompatibility, SchemaError};
use crate::limits::COMPARISON_STEPS;

const REPORTED_MAX: usize = 100;
const PATH_BYTES_MAX: usize = 1_000;

type PairId = usize;

pub(super) fn compare(reader: &Model, writer: &Model) -> Result<Vec<Incompatibility>, SchemaError> {
    let mut graph = Graph {
        reader,
        writer,
        pairs: Vec::new(),
        ids: BTreeMap::new(),
        branches_by_name: BTreeMap::new(),
        budget: Budget::new(COMPARISON_STEPS, "steps for comparing two schemas"),
    };
    let root = graph.pair(reader.root, writer.root);
    let mut next = root;
    while next < graph.pairs.len() {
        graph.expand(next)?;
        next += 1;
    }
    graph.propagate_failures();
    Ok(graph.report(root)?)
}

#[derive(Default)]
struct Pair<'a> {
    reader: TypeId,
    writer: TypeId,
    mismatches: Vec<Mismatch<'a>>,
    children: Vec<(Edge<'a>, PairId)>,
    parents: Vec<PairId>,
    /// How many more children may fail. A reader's union needs only one of its branches.
    tolerated: usize,
    has_failed: bool,
}

#[derive(Clone, Copy)]
enum Edge<'a> {
    Field(&'a str),
    Item,
    Branch,
}

struct Graph<'a> {
    reader: &'a Model,
    writer: &'a Model,
    pairs: Vec<Pair<'a>>,
    ids: BTreeMap<(TypeId, TypeId), PairId>,
    /// The branches of the reader's unions, by short name and alias.
    branches_by_name: BTreeMap<TypeId, BTreeMap<&'a str, BTreeSet<TypeId>>>,
    budget: Budget,
}

impl<'a> Graph<'a> {
    fn pair(&mut self, reader: TypeId, writer: TypeId) -> PairId {
        *self.ids.entry((reader, writer)).or_insert_with(|| {
            self.pairs.push(Pair { reader, writer, ..Pair::default() });
            self.pairs.len() - 1
        })
    }

    fn link(&mut self, parent: PairId, edge: Edge<'a>, reader: TypeId, writer: TypeId) {
        let child = self.pair(reader, writer);
        self.pairs[parent].children.push((edge, child));
        self.pairs[child].parents.push(parent);
    }

    /// Finds a pair's own mismatches and its children.
    fn expand(&mut self, id: PairId) -> Result<(), Exceeded> {
        let Pair { reader: reader_id, writer: writer_id, .. } = self.pairs[id];
        let (reader, writer) = (&self.reader[reader_id], &self.writer[writer_id]);
        self.budget.spend(1 + reader.aliases().len())?;
        if kinds_match(reader, writer) && !names_match(reader, writer) {
            self.pairs[id].mismatches.push(Mismatch::Name);
        }
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                self.budget.spend(branches.len())?;
                branches.iter().for_each(|branch| self.link(id, Edge::Branch, reader_id, *branch));
            }
            (Kind::Union(branches), _) => self.expand_union(id, branches)?,
            (Kind::Record(reader), Kind::Record(writer)) => {
                self.expand_record(id, reader, writer)?
            }
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                self.link(id, Edge::Item, *reader, *writer);
            }
            (&Kind::Fixed(reader), &Kind::Fixed(writer)) if reader != writer => {
                self.pairs[id].mismatches.push(Mismatch::Size { reader, writer });
            }
            (Kind::Enum(reader), Kind::Enum(writer)) => {
                self.budget.spend(writer.symbols.len())?;
                let is_known = |symbol: &str| reader.positions.contains_key(symbol);
                if !reader.default.as_deref().is_some_and(is_known)
                    && !writer.symbols.iter().all(|symbol| is_known(symbol))
                {
                    self.pairs[id].mismatches.push(Mismatch::Symbols { reader, writer });
                }
            }
            _ if kinds_match(reader, writer) => {}
            _ => self.pairs[id].mismatches.push(Mismatch::Type),
        }
        Ok(())
    }

    fn expand_union(&mut self, id: PairId, branches: &[TypeId]) -> Result<(), Exceeded> {
        let Pair { reader: union, writer: writer_id, .. } = self.pairs[id];
        let writer = &self.writer[writer_id];
        let by_name = self.branches_by_name.entry(union).or_default();
        if by_name.is_empty() {
            for branch in branches {
                let branch_type = &self.reader[*branch];
                self.budget.spend(1 + branch_type.aliases().len())?;
                for name in branch_type
                    .aliases()
                    .iter()
                    .map(|alias| &*alias.short)
                    .chain([short_name(branch_type)])
                {
                    by_name.entry(name).or_default().insert(*branch);
                }
            }
        }
        for branch in by_name.get(short_name(writer)).cloned().unwrap_or_default() {
            let reader = &self.reader[branch];
            self.budget.spend(1 + reader.aliases().len())?;
            if kinds_match(reader, writer) && names_match(reader, writer) {
                self.link(id, Edge::Branch, branch, writer_id);
            }
        }
        let pair = &mut self.pairs[id];
        match pair.children.len() {
            0 => pair.mismatches.push(Mismatch::Branch),
            candidates => pair.tolerated = candidates - 1,
        }
        Ok(())
    }

    fn expand_record(
        &mut self,
        id: PairId,
        reader: &'a Record,
        writer: &Record,
    ) -> Result<(), Exceeded> {
        for field in &reader.fields {
            self.budget.spend(1 + field.aliases.len())?;
            let names = iter::once(&*field.name).chain(field.aliases.iter().map(String::as_str));
            let mut found = names.filter_map(|name| writer.field(name));
            match found.next() {
                Some(first) if found.any(|other| other.name != first.name) => {
                    self.pairs[id].mismatches.push(Mismatch::AmbiguousAlias(field));
                }
                Some(written) => {
                    self.link(id, Edge::Field(&field.name), field.type_id, written.type_id)
                }
                None if field.default.is_some() => {}
                None => self.pairs[id].mismatches.push(Mismatch::MissingDefault(field)),
            }
        }
        Ok(())
    }

    fn propagate_failures(&mut self) {
        let mut pending: Vec<_> =
            (0..self.pairs.len()).filter(|id| !self.pairs[*id].mismatches.is_empty()).collect();
        while let Some(id) = pending.pop() {
            let pair = &mut self.pairs[id];
            if pair.tolerated > 0 {
                pair.tolerated -= 1;
            } else {
                pair.has_failed = true;
                pending.append(&mut pair.parents);
            }
        }
    }

    /// Lists the mismatches that make `root` fail. Those of a named type appear once, at its first use.
    fn report(&mut self, root: PairId) -> Result<Vec<Incompatibility>, Exceeded> {
        let top = &self.reader[self.reader.root];
        let mut path = top.name().map_or_else(|| top.to_string(), |name| name.short.to_string());
        let (mut found, mut visited) = (Vec::new(), BTreeSet::new());
        let mut pending = vec![(Edge::Branch, root, path.len(), None)];
        while let Some((edge, id, parent_length, mut kind)) = pending.pop() {
            let pair = &self.pairs[id];
            let (reader, writer) = (&self.reader[pair.reader], &self.writer[pair.writer]);
            let is_named = reader.named.is_some() && writer.named.is_some();
            if !pair.has_failed || found.len() == REPORTED_MAX || (is_named && !visited.insert(id))
            {
                continue;
            }
            self.budget.spend(pair.children.len())?;
            path.truncate(parent_length);
            extend_path(&mut path, edge, reader);
            // Java reports anything inside a reader's union as a missing branch. The message gives the cause.
            if matches!(reader.kind, Kind::Union(_)) {
                kind = Some(Mismatch::Branch.kind());
            }
            for mismatch in pair.mismatches.iter().take(REPORTED_MAX - found.len()) {
                let cause = mismatch.describe(&path, reader, writer);
                found.push(Incompatibility { kind: kind.unwrap_or(cause.kind), ..cause });
            }
            pending.extend(
                pair.children.iter().rev().map(|(edge, id)| (*edge, *id, path.len(), kind)),
            );
        }
        Ok(found)
    }
}

fn extend_path(path: &mut String, edge: Edge<'_>, reader: &Type) {
    match edge {
        _ if path.ends_with("...") => {}
        _ if path.len() > PATH_BYTES_MAX => path.push_str("..."),
        Edge::Field(name) => path.extend([".", name]),
        Edge::Item => path.push_str("[]"),
        // The branches of a top-level union have no field name that would identify them.
        Edge::Branch if path == "union" && reader.named.is_some() => {
            path.extend([".", short_name(reader)])
        }
        Edge::Branch => {}
    }
}

fn short_name(ty: &Type) -> &str {
    ty.name().map_or("", |name| &name.short)
}

fn names_match(reader: &Type, writer: &Type) -> bool {
    short_name(reader) == short_name(writer)
        || writer.name().is_some_and(|name| reader.aliases().contains(name))
}

/// Whether the kinds are equal, or the writer's can be promoted to the reader's.
fn kinds_match(reader: &Type, writer: &Type) -> bool {
    match (&reader.kind, &writer.kind) {
        (Kind::Long, Kind::Int)
        | (Kind::Float, Kind::Int | Kind::Long)
        | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
        | (Kind::String, Kind::Bytes)
        | (Kind::Bytes, Kind::String) => true,
        (reader, writer) => reader.keyword() == writer.keyword(),
    }
}
