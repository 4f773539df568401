//! [`Problem`]: the incompatible changes, each with Confluent's error type, a message and the accepted fixes.
//!
//! "Added" and "removed" describe the step from the writer to the reader.

use self::Member::{Item, Property};
use super::shape::View;
use crate::error::Incompatibility;
use crate::json_schema::text::{excerpt, excerpts};

const PATH_BYTES_MAX: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Member {
    Property,
    Item,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Optional,
    RequiredWithDefault,
    Required,
}

/// In a pair, the reader's part comes first.
#[derive(Clone, Copy)]
pub(super) enum Problem<'a> {
    TypeChanged(View<'a>, View<'a>),
    TypeNarrowed,
    CombinatorChanged(View<'a>, View<'a>),
    BranchChanged(View<'a>, View<'a>),
    BranchAdded(View<'a>),
    BranchRemoved(View<'a>),
    NotExtended,
    Constraint { kind: &'static str, keyword: &'static str, values: &'a (String, Option<String>) },
    ValuesRemoved(&'static str, &'a [&'a str]),
    Dependency(&'static str, &'a str),
    BecameRequired,
    RequiredAdded,
    ItemsAdded,
    AddedToOpen(Member, Presence),
    AddedNotCovered(Member),
    RemovedFromClosed(Member),
    RemovedNotCovered(Member),
    AdditionalRemoved(Member),
    AdditionalNarrowed(Member),
}

/// The message, the fix for a new reader and the fix for a new writer.
type MessageAndFixes = [String; 3];

impl Problem<'_> {
    pub(super) fn at(self, path: &str) -> Incompatibility {
        let path = match path.ceil_char_boundary(path.len().saturating_sub(PATH_BYTES_MAX)) {
            0 => path.to_owned(),
            start => format!("...{}", &path[start..]),
        };
        let [message, reader_fix, writer_fix] = self.texts();
        Incompatibility { kind: self.kind(), path, message, reader_fix, writer_fix }
    }

    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::TypeChanged(..) => "TYPE_CHANGED",
            Self::TypeNarrowed => "TYPE_NARROWED",
            Self::CombinatorChanged(..) => "COMBINED_TYPE_CHANGED",
            Self::BranchChanged(..) => "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
            Self::BranchAdded(_) => "PRODUCT_TYPE_EXTENDED",
            Self::BranchRemoved(_) => "SUM_TYPE_NARROWED",
            Self::NotExtended => "NOT_TYPE_EXTENDED",
            Self::Constraint { kind, .. }
            | Self::ValuesRemoved(kind, _)
            | Self::Dependency(kind, _) => kind,
            Self::BecameRequired => "REQUIRED_ATTRIBUTE_ADDED",
            Self::RequiredAdded => "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
            Self::ItemsAdded => "SCHEMA_ADDED",
            Self::AddedToOpen(Item, _) => "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
            Self::AddedToOpen(Property, presence) => match presence {
                Presence::Optional => "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                Presence::Required => "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                Presence::RequiredWithDefault => {
                    "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL"
                }
            },
            Self::AddedNotCovered(Property) => {
                "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
            }
            Self::AddedNotCovered(Item) => "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
            Self::RemovedFromClosed(Property) => "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
            Self::RemovedFromClosed(Item) => "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
            Self::RemovedNotCovered(Property) => {
                "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
            }
            Self::RemovedNotCovered(Item) => {
                "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
            }
            Self::AdditionalRemoved(Property) => "ADDITIONAL_PROPERTIES_REMOVED",
            Self::AdditionalRemoved(Item) => "ADDITIONAL_ITEMS_REMOVED",
            Self::AdditionalNarrowed(Property) => "ADDITIONAL_PROPERTIES_NARROWED",
            Self::AdditionalNarrowed(Item) => "ADDITIONAL_ITEMS_NARROWED",
        }
    }

    fn texts(self) -> MessageAndFixes {
        match self {
            Self::TypeChanged(read, written)
            | Self::CombinatorChanged(read, written)
            | Self::BranchChanged(read, written) => {
                type_changed(&read.describe(), &written.describe())
            }
            Self::TypeNarrowed => type_changed("integer", "number"),
            Self::BranchAdded(branch) => {
                restricted(&format!("the constraint {}", branch.describe()))
            }
            Self::BranchRemoved(branch) => {
                not_allowed(&format!("the branch {}", branch.describe()))
            }
            Self::NotExtended => [
                "the reader's \"not\" excludes values that the writer allows".to_owned(),
                "keep the schema in \"not\", or narrow it".to_owned(),
                "keep the schema in \"not\", or widen it".to_owned(),
            ],
            Self::Constraint { keyword, values: (read, None), .. } => {
                restricted(&format!("{keyword} {read}"))
            }
            Self::Constraint { keyword, values: (read, Some(written)), .. } => [
                format!("{keyword} is {read} for the reader and {written} for the writer"),
                format!("keep {keyword} {written}, or remove it"),
                format!("keep {keyword} {read}"),
            ],
            Self::ValuesRemoved(_, values) => not_allowed(&excerpts(values.iter().copied())),
            Self::Dependency(_, name) => [
                format!("the reader has more dependencies for {:?} than the writer", excerpt(name)),
                "remove the new dependencies".to_owned(),
                "keep the dependencies".to_owned(),
            ],
            Self::BecameRequired | Self::RequiredAdded => [
                "the reader requires the property, and the writer may omit it".to_owned(),
                "give the property a default, or remove it from \"required\"".to_owned(),
                "keep the property, and keep it in \"required\"".to_owned(),
            ],
            Self::ItemsAdded => restricted("the schema for all items"),
            Self::AddedToOpen(member, presence) => added_to_open(member, presence),
            Self::AddedNotCovered(member) => not_covered(member, "reader", "writer"),
            Self::RemovedNotCovered(member) => {
                let [message, adding, removing] = not_covered(member, "writer", "reader");
                [message, removing, adding]
            }
            Self::RemovedFromClosed(member) => removed_from_closed(member),
            Self::AdditionalRemoved(member) => {
                restricted(&format!("the value false for {}", member.additional()))
            }
            Self::AdditionalNarrowed(member) => {
                restricted(&format!("the schema for {}", member.additional()))
            }
        }
    }
}

impl Member {
    fn name(self) -> &'static str {
        match self {
            Property => "property",
            Item => "item",
        }
    }

    /// The keyword for additional items differs between the drafts.
    fn additional(self) -> &'static str {
        match self {
            Property => "additionalProperties",
            Item => "additional items",
        }
    }
}

const SET_LENIENT: &str = "set the subject's compatibilityPolicy to LENIENT";

fn type_changed(read: &str, written: &str) -> MessageAndFixes {
    [
        format!("the reader expects {read}, and the writer allows {written}"),
        format!("keep {written}, alone or as a branch of anyOf"),
        format!("keep {read}"),
    ]
}

fn restricted(what: &str) -> MessageAndFixes {
    [format!("only the reader has {what}"), format!("remove {what}"), format!("keep {what}")]
}

fn not_allowed(what: &str) -> MessageAndFixes {
    [format!("only the writer allows {what}"), format!("keep {what}"), format!("remove {what}")]
}

fn added_to_open(member: Member, presence: Presence) -> MessageAndFixes {
    let (name, additional) = (member.name(), member.additional());
    let message = format!(
        "only the reader lists the {name}, and the writer allows any value there, because it does \
         not set {additional} to false"
    );
    let keep = format!("keep the {name}, or set {additional} to false");
    match (member, presence) {
        (Item, _) => [message, "remove the item, or give it the schema {}".to_owned(), keep],
        (Property, Presence::Required) => [
            message,
            format!("remove the property from \"required\", and {SET_LENIENT}"),
            "keep the property, and keep it in \"required\"".to_owned(),
        ],
        (Property, _) => [
            message,
            format!("{SET_LENIENT}, or give the property the schema {{}}"),
            format!("{keep}, or {SET_LENIENT}"),
        ],
    }
}

fn removed_from_closed(member: Member) -> MessageAndFixes {
    let (name, additional) = (member.name(), member.additional());
    let or_lenient = if member == Property { format!(", or {SET_LENIENT}") } else { String::new() };
    [
        format!("only the writer lists the {name}, and the reader sets {additional} to false"),
        format!("keep the {name}, or allow {additional}{or_lenient}"),
        format!("remove the {name}{or_lenient}"),
    ]
}

/// The fix for the schema that lists the member comes first.
fn not_covered(member: Member, listing: &str, other: &str) -> MessageAndFixes {
    let name = member.name();
    let rule = match member {
        Property => "patternProperties or additionalProperties",
        Item => member.additional(),
    };
    [
        format!("only the {listing} lists the {name}, and it conflicts with the {other}'s {rule}"),
        format!("give the {name} the earlier schema of {rule}"),
        format!("keep the {name}"),
    ]
}
