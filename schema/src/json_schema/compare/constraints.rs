//! Compares the keywords that hold no subschema: bounds, `multipleOf`, `pattern`, `uniqueItems` and `enum`.

use super::problem::Problem;
use super::{CompareResult, Comparison};
use crate::json_schema::graph::{Bound, Keyword, Node, Number, Type, Values};
use crate::json_schema::text::excerpt;

impl Comparison<'_> {
    /// The writer must have each of the reader's constraints on this type, and at least as strictly.
    pub(super) fn constraints(&mut self, ty: Type, reader: &Node, writer: &Node) -> CompareResult {
        for read in reader.keywords.iter().filter(|keyword| keyword.applies_to() == Some(ty)) {
            let Some([keyword, added, tightened]) = names(read) else { continue };
            let written = writer.keywords.iter().find(|other| names(other) == names(read));
            self.charge_bytes(text(read).len() + written.map_or(0, |other| text(other).len()))?;
            let kind = match written {
                None => added,
                Some(written) if implies(written, read) => continue,
                Some(written @ Keyword::MultipleOf(_)) if implies(read, written) => {
                    "MULTIPLE_OF_EXPANDED"
                }
                Some(_) => tightened,
            };
            let values = (operand(read), written.map(operand));
            self.report(Problem::Constraint { kind, keyword, values: &values });
        }
        Ok(())
    }

    pub(super) fn values(&mut self, read: &Values, written: &Values) -> CompareResult {
        let mut missing = Vec::new();
        for (canonical, text) in written {
            self.charge_bytes(canonical.len())?;
            if !read.contains_key(canonical) {
                missing.push(text.as_str());
            }
        }
        if !missing.is_empty() {
            let is_subset = read.len() + missing.len() == written.len();
            let kind = if is_subset { "ENUM_ARRAY_NARROWED" } else { "ENUM_ARRAY_CHANGED" };
            self.report(Problem::ValuesRemoved(kind, &missing));
        }
        Ok(())
    }
}

/// A constraint's keyword, and the error types for adding and for tightening it.
fn names(keyword: &Keyword) -> Option<[&'static str; 3]> {
    Some(match keyword {
        Keyword::Range(bound, _) => match bound {
            Bound::Min => ["minimum", "MINIMUM_ADDED", "MINIMUM_INCREASED"],
            Bound::Max => ["maximum", "MAXIMUM_ADDED", "MAXIMUM_DECREASED"],
            Bound::ExclusiveMin => {
                ["exclusiveMinimum", "EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"]
            }
            Bound::ExclusiveMax => {
                ["exclusiveMaximum", "EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"]
            }
        },
        Keyword::Length(ty, bound, _) => match (ty, bound) {
            (Type::String, Bound::Min) => ["minLength", "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"],
            (Type::String, _) => ["maxLength", "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"],
            (Type::Array, Bound::Min) => ["minItems", "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"],
            (Type::Array, _) => ["maxItems", "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"],
            (_, Bound::Min) => {
                ["minProperties", "MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"]
            }
            _ => ["maxProperties", "MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"],
        },
        Keyword::MultipleOf(_) => ["multipleOf", "MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"],
        Keyword::Pattern(_) => ["pattern", "PATTERN_ADDED", "PATTERN_CHANGED"],
        Keyword::UniqueItems => ["uniqueItems", "UNIQUE_ITEMS_ADDED", "UNIQUE_ITEMS_ADDED"],
        _ => return None,
    })
}

/// Whether one constraint is at least as strict as another with the same keyword.
fn implies(strict: &Keyword, loose: &Keyword) -> bool {
    match (strict, loose) {
        (Keyword::Range(bound, strict), Keyword::Range(_, loose)) => {
            let ordering = strict.value.compare(&loose.value);
            ordering.is_eq() || bound.allows(ordering)
        }
        (Keyword::Length(_, bound, strict), Keyword::Length(_, _, loose)) => {
            bound.allows(strict.cmp(loose))
        }
        (Keyword::MultipleOf(strict), Keyword::MultipleOf(loose)) => divides(loose, strict),
        _ => text(strict) == text(loose),
    }
}

/// Only whole numbers may change.
fn divides(divisor: &Number, multiple: &Number) -> bool {
    let (divisor, multiple) = (&divisor.value, &multiple.value);
    divisor.compare(multiple).is_eq() || (divisor.is_integer() && multiple.is_multiple_of(divisor))
}

fn text(keyword: &Keyword) -> &str {
    match keyword {
        Keyword::Range(_, number) | Keyword::MultipleOf(number) => &number.text,
        Keyword::Pattern(pattern) => &pattern.source,
        _ => "",
    }
}

/// The keyword's value, for a message.
fn operand(keyword: &Keyword) -> String {
    match keyword {
        Keyword::Length(_, _, limit) => limit.to_string(),
        Keyword::UniqueItems => "true".to_owned(),
        _ => excerpt(text(keyword)),
    }
}
