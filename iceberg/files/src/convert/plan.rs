//! Builds the [`Plan`] that leads each of a schema's fields to its column.

use std::sync::Arc;

use ottla_iceberg_model::columns::{
    Binding, BoundMember, Cast, Columns, Encoding, Part, RecordShape,
};

use super::layout::Layout;

/// Where a value goes.
#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) node: usize,
    pub(super) kind: Kind,
}

/// The numbers are indexes into [`Plan::members`] for a struct, and otherwise into [`Plan::items`].
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Leaf,
    Cast(Cast),
    Json,
    Struct(usize),
    List(usize),
    Map(usize),
}

/// A field or union branch. Without a target it goes to `_kafka_rest`.
pub(super) type Member = (Arc<str>, Option<Target>);

#[derive(Default)]
pub(super) struct Plan {
    pub(super) root: Option<Target>,
    /// The struct around `root`, if that is a key which is no record.
    pub(super) wrapper: Option<usize>,
    /// The name of the record or message.
    pub(super) type_name: Option<String>,
    pub(super) members: Vec<Vec<Member>>,
    pub(super) items: Vec<Target>,
}

impl Plan {
    /// `None` if the columns must change first.
    pub(super) fn new(
        shape: &RecordShape,
        part: Part,
        columns: &Columns,
        layout: &Layout,
    ) -> Option<Self> {
        let (mut evolved, mut plan) = (columns.clone(), Self::default());
        let (members, node) = match (part, layout.record_types) {
            (Part::Value, _) => (evolved.evolve(shape), Some(layout.root)),
            (Part::Key, [.., fields]) => (evolved.evolve_key(shape), fields),
        };
        if evolved != *columns {
            return None;
        }
        let index = plan.add_members(members, layout);
        if shape.is_wrapped {
            plan.root = plan.members[index].first().and_then(|member| member.1);
            plan.wrapper = node.filter(|_| part == Part::Key);
        } else {
            plan.root = node.map(|node| Target { node, kind: Kind::Struct(index) });
        }
        Some(plan)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let members: usize = self.members.iter().map(|members| 1 + members.capacity()).sum();
        (members + self.items.capacity()) * size_of::<Member>()
    }

    fn add_members(&mut self, members: Vec<BoundMember>, layout: &Layout) -> usize {
        let members = members.into_iter().map(|BoundMember { name, column }| {
            (
                name,
                column.and_then(|(id, binding)| {
                    Some(self.target(*layout.by_id.get(&id)?, binding, layout))
                }),
            )
        });
        let members = members.collect();
        self.members.push(members);
        self.members.len() - 1
    }

    fn add_item(&mut self, node: usize, binding: Binding, layout: &Layout) -> usize {
        let target = self.target(node, binding, layout);
        self.items.push(target);
        self.items.len() - 1
    }

    fn target(&mut self, node: usize, binding: Binding, layout: &Layout) -> Target {
        let kind = match binding {
            Binding::Leaf(Encoding::Json, _) => Kind::Json,
            Binding::Leaf(_, cast) => cast.map_or(Kind::Leaf, Kind::Cast),
            Binding::Struct(members) => Kind::Struct(self.add_members(members, layout)),
            Binding::List(item) => Kind::List(self.add_item(layout.element(node), *item, layout)),
            Binding::Map(item) => Kind::Map(self.add_item(layout.entry(node)[1], *item, layout)),
        };
        Target { node, kind }
    }
}
