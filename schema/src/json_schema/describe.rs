//! Derives types from a schema's constraints, following `$ref`, `allOf` and alternatives to null.
//!
//! A subschema without a single type is `Any`, and so is each one that is left when the steps run out.

use std::collections::{BTreeMap, VecDeque};

use super::graph::{self, Graph, Keyword, Node, NodeId, ROOT, StringFormat};
use super::input::{Branch, Walk};
use crate::description::{Description, Field, RecordType, Type, TypeId};
use crate::value::TimeUnit;

const MAP_KEY: TypeId = TypeId(0);
pub(super) const ROOT_TYPE: TypeId = TypeId(1);

pub(super) fn describe(graph: &Graph) -> Description {
    let mut builder = Builder {
        graph,
        walk: Walk::new(graph),
        types: Description::new(vec![Type::String]),
        known: BTreeMap::new(),
        pending: VecDeque::new(),
    };
    builder.type_id(vec![ROOT]);
    while let Some((id, nodes)) = builder.pending.pop_front() {
        builder.types.types[id.0] = builder.describe(&nodes).unwrap_or(Type::Any);
    }
    builder.types
}

struct Builder<'a> {
    graph: &'a Graph,
    walk: Walk<'a>,
    types: Description,
    /// By the subschemas that a value must satisfy.
    known: BTreeMap<Vec<NodeId>, TypeId>,
    /// A queue, because a chain of references can be deeper than the stack.
    pending: VecDeque<(TypeId, Vec<&'a Node>)>,
}

impl Builder<'_> {
    fn type_id(&mut self, ids: Vec<NodeId>) -> TypeId {
        let all = &self.graph.nodes;
        let mut ids = self.walk.expand_ids(ids, Branch::Only).unwrap_or_default();
        // All references to a definition get the same type.
        let is_reference = |keyword: &Keyword| {
            matches!(keyword, Keyword::Ref(_) | Keyword::DynamicRef(..) | Keyword::Combined(_))
        };
        ids.retain(|id| all[*id].format.is_some() || !all[*id].keywords.iter().all(is_reference));
        *self.known.entry(ids).or_insert_with_key(|ids| {
            let id = self.types.add(Type::Any);
            self.pending.push_back((id, ids.iter().map(|id| &all[*id]).collect()));
            id
        })
    }

    fn describe(&mut self, nodes: &[&Node]) -> Option<Type> {
        Some(match self.single_type(nodes)? {
            graph::Type::Null => Type::Null,
            graph::Type::Boolean => Type::Bool,
            graph::Type::Integer => Type::Long,
            graph::Type::Number => Type::Number,
            graph::Type::String => match nodes.iter().find_map(|node| node.format) {
                Some(StringFormat::Date) => Type::Date,
                Some(StringFormat::DateTime) => Type::Timestamp(TimeUnit::Nanos),
                Some(StringFormat::Other) | None => Type::String,
            },
            graph::Type::Array => Type::Array(
                self.type_id(nodes.iter().filter_map(|node| node.items().every).collect()),
            ),
            graph::Type::Object => self.object(nodes)?,
        })
    }

    /// The type that all values besides null have.
    fn single_type(&mut self, nodes: &[&Node]) -> Option<graph::Type> {
        use graph::Type::{Integer, Null, Number, Object, String};
        let mut allowed = graph::Type::ALL.to_vec();
        for keyword in nodes.iter().flat_map(|node| &node.keywords) {
            match keyword {
                Keyword::Type(types) => {
                    allowed.retain(|ty| types.contains(ty) || types.contains(&ty.widened()))
                }
                Keyword::Const(values) | Keyword::Enum(values) => {
                    self.walk.charge(values.len() / 8)?;
                    if values.values().all(|text| text.starts_with('"') || text == "null") {
                        allowed.retain(|ty| *ty == String);
                    }
                }
                _ => {}
            }
        }
        // Many schemas list properties and leave out `"type": "object"`.
        if allowed == graph::Type::ALL {
            return nodes.iter().any(|node| !node.properties().named.is_empty()).then_some(Object);
        }
        allowed.retain(|ty| *ty != Null);
        match allowed[..] {
            [] => Some(Null),
            [only] | [only @ Number, Integer] => Some(only),
            _ => None,
        }
    }

    fn object(&mut self, nodes: &[&Node]) -> Option<Type> {
        let all = || nodes.iter().map(|node| node.properties());
        let mut by_name = BTreeMap::<&str, Vec<NodeId>>::new();
        for (name, id) in all().flat_map(|properties| &properties.named) {
            self.walk.charge(name.len() / 16)?;
            by_name.entry(name).or_default().push(*id);
        }
        if by_name.is_empty() {
            let uniform = all().filter(|properties| properties.patterns.is_empty());
            let ids = uniform.filter_map(|properties| properties.additional.schema()).collect();
            return Some(Type::Map { key: MAP_KEY, value: self.type_id(ids) });
        }
        let mut named = Vec::from_iter(by_name);
        // Nodes are numbered in the order of the schema's text.
        named.sort_by_key(|(_, ids)| ids[0]);
        let fields =
            named.into_iter().map(|(name, ids)| Field::new(name.into(), self.type_id(ids)));
        Some(Type::Record(RecordType::new(None, fields.collect())))
    }
}
