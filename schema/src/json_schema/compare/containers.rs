//! Compares the properties of objects and the items of arrays.
//!
//! A property or tuple item that only one schema lists is compared with the other schema's content model:
//! open, closed, or partially open with a schema for additional values.

use super::problem::{Member, Presence, Problem};
use super::shape::{Shape, View};
use super::{CompareResult, Comparison, Segment};
use crate::json_schema::graph::{Additional, NodeId};
use crate::json_schema::pattern::Verdict;
use crate::options::Policy;

impl<'a> Comparison<'a> {
    pub(super) fn objects(&mut self, reader: View<'a>, writer: View<'a>) -> CompareResult {
        let (read, written) = (reader.node().properties(), writer.node().properties());
        for (name, id) in &written.named {
            self.charge_bytes(name.len())?;
            if read.get(name).is_none() {
                self.path.push(Segment::Property(name));
                let rule = self.rule_for(reader, name)?;
                self.removed(Member::Property, reader, rule, writer.to(*id))?;
                self.path.pop();
            }
        }
        for (name, id) in &read.named {
            self.charge_bytes(name.len())?;
            self.path.push(Segment::Property(name));
            self.property(name, *id, reader, writer)?;
            self.path.pop();
        }
        self.additional(Member::Property, reader, writer)?;
        self.dependencies(reader, writer)
    }

    /// Compares one of the reader's properties.
    fn property(
        &mut self,
        name: &str,
        id: NodeId,
        reader: View<'a>,
        writer: View<'a>,
    ) -> CompareResult {
        let property = reader.to(id);
        let presence = if !reader.node().required().contains(name) {
            Presence::Optional
        } else if property.node().default.is_some()
            || self.resolve(property)?.node().default.is_some()
        {
            Presence::RequiredWithDefault
        } else {
            Presence::Required
        };
        let Some(written) = writer.node().properties().get(name) else {
            let rule = self.rule_for(writer, name)?;
            return self.added(Member::Property, presence, property, writer, rule);
        };
        if presence == Presence::Required && !writer.node().required().contains(name) {
            self.report(Problem::BecameRequired);
        }
        self.compare(property, writer.to(written)).map(drop)
    }

    /// An object's rule for a property that it does not list.
    fn rule_for(&mut self, object: View<'a>, name: &str) -> CompareResult<Additional> {
        let properties = object.node().properties();
        for (pattern, id) in &properties.patterns {
            // A step of a comparison is more work than a step of a validation.
            self.charge(pattern.steps(name).div_ceil(16))?;
            if pattern.matches(name) != Verdict::No {
                return Ok(Additional::Schema(*id));
            }
        }
        Ok(properties.additional)
    }

    pub(super) fn arrays(&mut self, reader: View<'a>, writer: View<'a>) -> CompareResult {
        let (read, written) = (reader.node().items(), writer.node().items());
        if let Some(every) = read.every {
            let every = self.resolve(reader.to(every))?;
            self.path.push(Segment::EveryItem);
            if let Some(written) = written.every {
                self.compare(every, writer.to(written))?;
            } else if !matches!(every.shape(), Shape::Any) {
                self.report(Problem::ItemsAdded);
            }
            self.path.pop();
        }
        for position in 0..read.tuple.len().max(written.tuple.len()) {
            self.path.push(Segment::Position(position));
            match (read.tuple.get(position), written.tuple.get(position)) {
                (Some(read), Some(written)) => {
                    self.compare(reader.to(*read), writer.to(*written)).map(drop)
                }
                (Some(id), None) => self.added(
                    Member::Item,
                    Presence::Optional,
                    reader.to(*id),
                    writer,
                    written.additional,
                ),
                (None, Some(id)) => {
                    self.removed(Member::Item, reader, read.additional, writer.to(*id))
                }
                (None, None) => Ok(()),
            }?;
            self.path.pop();
        }
        self.additional(Member::Item, reader, writer)
    }

    fn is_strict_about(&self, member: Member) -> bool {
        self.policy == Policy::Strict || member == Member::Item
    }

    /// Only the reader lists `added`. `rule` is the writer's rule for it.
    fn added(
        &mut self,
        member: Member,
        presence: Presence,
        added: View<'a>,
        writer: View<'a>,
        rule: Additional,
    ) -> CompareResult {
        let is_any = matches!(self.resolve(added)?.shape(), Shape::Any);
        if matches!(rule, Additional::Unspecified | Additional::Allowed) {
            if presence == Presence::Required || (!is_any && self.is_strict_about(member)) {
                self.report(Problem::AddedToOpen(member, presence));
            }
            return Ok(());
        }
        if let Additional::Schema(id) = rule
            && !self.compare(added, writer.to(id))?
            && self.is_strict_about(member)
        {
            self.report(Problem::AddedNotCovered(member));
        }
        if presence == Presence::Required {
            self.report(Problem::RequiredAdded);
        }
        Ok(())
    }

    /// Only the writer lists `removed`. `rule` is the reader's rule for it.
    fn removed(
        &mut self,
        member: Member,
        reader: View<'a>,
        rule: Additional,
        removed: View<'a>,
    ) -> CompareResult {
        let is_false = matches!(self.resolve(removed)?.shape(), Shape::False);
        let problem = match rule {
            Additional::Forbidden if !is_false => Problem::RemovedFromClosed(member),
            Additional::Schema(id) if !self.compare(reader.to(id), removed)? => {
                Problem::RemovedNotCovered(member)
            }
            _ => return Ok(()),
        };
        if self.is_strict_about(member) {
            self.report(problem);
        }
        Ok(())
    }

    fn additional(&mut self, member: Member, reader: View<'a>, writer: View<'a>) -> CompareResult {
        let rule = |view: View<'_>| match member {
            Member::Property => view.node().properties().additional,
            Member::Item => view.node().items().additional,
        };
        match (rule(reader), rule(writer)) {
            (Additional::Unspecified | Additional::Allowed, _) | (_, Additional::Forbidden) => {}
            (Additional::Forbidden, _) if !self.is_strict_about(member) => {}
            (Additional::Forbidden, _) => self.report(Problem::AdditionalRemoved(member)),
            (Additional::Schema(read), Additional::Schema(written)) => {
                self.path.push(match member {
                    Member::Property => Segment::Property("*"),
                    Member::Item => Segment::EveryItem,
                });
                self.compare(reader.to(read), writer.to(written))?;
                self.path.pop();
            }
            (Additional::Schema(_), _) => self.report(Problem::AdditionalNarrowed(member)),
        }
        Ok(())
    }

    fn dependencies(&mut self, reader: View<'a>, writer: View<'a>) -> CompareResult {
        for (name, read) in reader.node().dependencies().into_iter().flatten() {
            for text in read.required.iter().chain([name]) {
                self.charge_bytes(text.len())?;
            }
            let written = writer.node().dependencies().and_then(|written| written.get(name));
            let kind = match written.map(|written| &written.required) {
                None => (!read.required.is_empty()).then_some("DEPENDENCY_ARRAY_ADDED"),
                Some(names) if read.required.is_subset(names) => None,
                Some(names) if names.is_subset(&read.required) => Some("DEPENDENCY_ARRAY_EXTENDED"),
                Some(_) => Some("DEPENDENCY_ARRAY_CHANGED"),
            };
            if let Some(kind) = kind {
                self.report(Problem::Dependency(kind, name));
            }
            let Some(read) = read.schema else { continue };
            if let Some(written) = written.and_then(|written| written.schema) {
                self.compare(reader.to(read), writer.to(written))?;
            } else {
                self.report(Problem::Dependency("DEPENDENCY_SCHEMA_ADDED", name));
            }
        }
        Ok(())
    }
}
