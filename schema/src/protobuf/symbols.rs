//! The tree of packages, messages, enums and extensions, and the resolution of names in it.

use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;

use super::lexer::NAME_BYTES_MAX;
use crate::error::SchemaError;

/// The default is the root scope.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SymbolId(usize);

/// A position in `Tables::messages`.
pub(super) type MessageId = usize;

/// A position in `Tables::enums`.
pub(super) type EnumId = usize;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Definition {
    #[default]
    Package,
    Message(MessageId),
    Enum(EnumId),
    Extension {
        repeated: bool,
    },
}

#[derive(Debug, Default)]
struct Symbol {
    name: Arc<str>,
    /// The length of the full name with its leading dot.
    qualified_bytes: usize,
    parent: Option<SymbolId>,
    children: BTreeMap<Arc<str>, SymbolId>,
    definition: Definition,
}

#[derive(Debug)]
pub(super) struct Symbols(Vec<Symbol>);

impl Default for Symbols {
    fn default() -> Self {
        Self(vec![Symbol::default()])
    }
}

impl Symbols {
    /// Adds a symbol unless it exists. The first definition of a name stays, except that of a package.
    pub(super) fn define(
        &mut self,
        parent: SymbolId,
        name: &str,
        definition: Definition,
    ) -> Result<SymbolId, SchemaError> {
        if let Some(id) = self.child(parent, name) {
            if self.definition(id) == Definition::Package {
                self.0[id.0].definition = definition;
            }
            return Ok(id);
        }
        let bytes = self.0[parent.0].qualified_bytes + name.len();
        if bytes > NAME_BYTES_MAX {
            return Err(SchemaError::invalid(format!(
                "the full name of {name} is longer than {NAME_BYTES_MAX} bytes"
            )));
        }
        let (id, name) = (SymbolId(self.0.len()), Arc::from(name));
        self.0[parent.0].children.insert(Arc::clone(&name), id);
        let (parent, children) = (Some(parent), BTreeMap::new());
        self.0.push(Symbol { name, qualified_bytes: bytes + 1, parent, children, definition });
        Ok(id)
    }

    pub(super) fn definition(&self, id: SymbolId) -> Definition {
        self.0[id.0].definition
    }

    pub(super) fn child(&self, parent: SymbolId, name: &str) -> Option<SymbolId> {
        self.0[parent.0].children.get(name).copied()
    }

    pub(super) fn short_name(&self, id: SymbolId) -> &str {
        &self.0[id.0].name
    }

    /// The name with its package and enclosing messages, without a leading dot.
    pub(super) fn full_name(&self, id: SymbolId) -> String {
        let mut parts: Vec<&str> = self.scopes(id).map(|id| self.short_name(id)).collect();
        parts.pop();
        parts.reverse();
        parts.join(".")
    }

    pub(super) fn resolve_type(&self, scope: SymbolId, name: &str) -> Option<SymbolId> {
        self.matches(scope, name)
            .find(|id| matches!(self.definition(*id), Definition::Message(_) | Definition::Enum(_)))
    }

    pub(super) fn resolve_extension(&self, scope: SymbolId, name: &str) -> Option<SymbolId> {
        self.matches(scope, name)
            .find(|id| matches!(self.definition(*id), Definition::Extension { .. }))
    }

    /// The symbols that `name` can mean in `scope`, innermost first.
    fn matches(&self, scope: SymbolId, name: &str) -> impl Iterator<Item = SymbolId> {
        let (scope, name) = match name.strip_prefix('.') {
            Some(name) => (SymbolId::default(), name),
            None => (scope, name),
        };
        self.scopes(scope).filter_map(move |scope| {
            name.split('.').try_fold(scope, |id, part| self.child(id, part))
        })
    }

    fn scopes(&self, innermost: SymbolId) -> impl Iterator<Item = SymbolId> {
        iter::successors(Some(innermost), |id| self.0[id.0].parent)
    }
}
