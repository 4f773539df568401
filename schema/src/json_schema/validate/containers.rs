//! Validates the keywords of objects and arrays, and tracks which of their values have been evaluated.

use std::collections::{BTreeMap, BTreeSet};

use super::failure::Cause;
use super::{Checked, Validator};
use crate::json_schema::document::{Instance, Kind};
use crate::json_schema::graph::{
    Additional, Bound, Contains, Dependency, Items, NodeId, Properties,
};
use crate::json_schema::pattern::Verdict;

/// The charge for storing a value and sorting it among others. It also bounds the memory for them.
const SORT_STEPS: usize = 8;

impl<'a> Validator<'a> {
    pub(super) fn required(
        &mut self,
        names: &'a BTreeSet<String>,
        object: Instance<'_>,
    ) -> Checked<'a> {
        for name in names {
            self.charge_text(name)?;
            if !object.has_property(name) {
                return Err(Cause::Missing(name).at(object));
            }
        }
        Ok(())
    }

    pub(super) fn properties(
        &mut self,
        properties: &Properties,
        object: Instance<'_>,
    ) -> Checked<'a> {
        for (name, value) in object.properties() {
            self.charge_text(name.text())?;
            let mut unnamed = properties.additional;
            for (pattern, node) in &properties.patterns {
                match self.matches(pattern, name)? {
                    Verdict::No => continue,
                    Verdict::Yes => self.child(Additional::Schema(*node), value)?,
                    Verdict::Maybe => {}
                }
                unnamed = Additional::Allowed;
            }
            self.child(properties.get(name.text()).map_or(unnamed, Additional::Schema), value)?;
        }
        Ok(())
    }

    pub(super) fn property_names(&mut self, node: NodeId, object: Instance<'_>) -> Checked<'a> {
        for (name, _) in object.properties() {
            if self.verdict(node, name)? == Verdict::No {
                return Err(Cause::PropertyName.at(name));
            }
        }
        Ok(())
    }

    pub(super) fn dependencies(
        &mut self,
        dependencies: &'a BTreeMap<String, Dependency>,
        object: Instance<'_>,
    ) -> Checked<'a> {
        for (name, _) in object.properties() {
            self.charge_text(name.text())?;
            let Some(dependency) = dependencies.get(name.text()) else { continue };
            self.required(&dependency.required, object)?;
            if let Some(node) = dependency.schema {
                self.check(node, object)?;
            }
        }
        Ok(())
    }

    pub(super) fn items(&mut self, items: &Items, array: Instance<'_>) -> Checked<'a> {
        for (position, item) in array.items().enumerate() {
            self.charge(1)?;
            self.child(items.rule_at(position), item)?;
        }
        Ok(())
    }

    pub(super) fn unique_items(&mut self, array: Instance<'_>) -> Checked<'a> {
        // Nothing can repeat, and reading the item at every level of a deep tree would be quadratic.
        if array.count() == 1 {
            return Ok(());
        }
        let mut seen = BTreeSet::new();
        for item in array.items() {
            self.charge(2 * SORT_STEPS)?;
            if !seen.insert(self.canonical(item)?.to_vec()) {
                return Err(Cause::Duplicate.at(item));
            }
        }
        Ok(())
    }

    pub(super) fn contains(&mut self, contains: &Contains, array: Instance<'_>) -> Checked<'a> {
        let (mut certain, mut possible) = (0, 0);
        for item in array.items() {
            let evaluated = self.evaluated.len();
            let verdict = self.verdict(contains.schema, item)?;
            self.evaluated.truncate(evaluated);
            certain += usize::from(verdict == Verdict::Yes);
            possible += usize::from(verdict != Verdict::No);
            if contains.evaluates && verdict != Verdict::No {
                self.child(Additional::Allowed, item)?;
            }
        }
        match contains.max {
            Some(max) if certain > max => Err(Cause::Contains(Bound::Max, max).at(array)),
            _ if possible < contains.min => {
                Err(Cause::Contains(Bound::Min, contains.min).at(array))
            }
            _ => Ok(()),
        }
    }

    /// The entries of `evaluated` from `first` on belong to the subschema that has this keyword.
    pub(super) fn unevaluated(
        &mut self,
        node: NodeId,
        container: Instance<'_>,
        first: usize,
    ) -> Checked<'a> {
        let mut evaluated = self.evaluated.split_off(first);
        evaluated.sort_unstable();
        for value in children(container) {
            let rule = match evaluated.binary_search(&value.index) {
                Ok(_) => Additional::Allowed,
                Err(_) => Additional::Schema(node),
            };
            self.child(rule, value)?;
        }
        Ok(())
    }

    /// Assumes that the value matches a subschema that cannot be checked, and that may evaluate anything.
    pub(super) fn unchecked(&mut self, value: Instance<'_>) -> Checked<'a> {
        self.assumptions += 1;
        if !self.graph.has_unevaluated {
            return Ok(());
        }
        children(value).try_for_each(|child| self.child(Additional::Allowed, child))
    }

    /// Checks an item or a property's value, and records that it was evaluated.
    fn child(&mut self, rule: Additional, value: Instance<'_>) -> Checked<'a> {
        let evaluated = self.evaluated.len();
        match rule {
            Additional::Unspecified => return Ok(()),
            Additional::Forbidden => return Err(Cause::Forbidden.at(value)),
            Additional::Allowed => {}
            Additional::Schema(node) => self.check(node, value)?,
        }
        if !self.graph.has_unevaluated {
            return Ok(());
        }
        self.evaluated.truncate(evaluated);
        self.evaluated.push(value.index);
        self.charge(SORT_STEPS)
    }
}

/// An array's items or an object's values.
fn children(container: Instance<'_>) -> impl Iterator<Item = Instance<'_>> {
    let names = usize::from(container.kind() == Kind::Object);
    container.items().skip(names).step_by(1 + names)
}
