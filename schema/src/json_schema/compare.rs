//! Decides whether a reader's schema can read a writer's data, by the rules of Confluent's registry.
//!
//! The rules compare keyword by keyword, and are no proof of inclusion. They ignore `contains`,
//! `propertyNames`, the `unevaluated` keywords, and changes within `if`, `then`, `else` and
//! `patternProperties`.

mod branches;
mod constraints;
mod containers;
mod problem;
mod shape;

use std::collections::BTreeMap;

use self::problem::Problem;
use self::shape::{Shape, View, ViewKey};
use super::graph::{Graph, ROOT, Type};
use super::text::excerpt;
use crate::error::{Incompatibility, SchemaError};
use crate::limits::{COMPARISON_STEPS, PAYLOAD_DEPTH};
use crate::options::Policy;

/// The deepest nesting of pairs of subschemas.
const DEPTH_MAX: usize = 3 * PAYLOAD_DEPTH;

const REPORTED_MAX: usize = 100;

enum Limit {
    Steps,
    Depth,
}

type CompareResult<T = ()> = Result<T, Limit>;

pub(super) fn incompatibilities(
    reader: &Graph,
    writer: &Graph,
    policy: Policy,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let mut comparison = Comparison { policy, ..Comparison::default() };
    let limit = match comparison.compare(View::new(reader, ROOT), View::new(writer, ROOT)) {
        Ok(_) => return Ok(comparison.reported),
        Err(Limit::Steps) => format!("takes more than {COMPARISON_STEPS} steps"),
        Err(Limit::Depth) => format!("is nested more than {DEPTH_MAX} subschemas deep"),
    };
    Err(SchemaError::invalid(format!(
        "the compatibility check {limit}: simplify the schema, or set the compatibility \
         level to NONE"
    )))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    InProgress,
    /// In progress, and a recursive reference has assumed that the pair is compatible.
    Assumed,
    Compatible,
    Incompatible,
}

#[derive(Clone, Copy)]
enum Segment<'a> {
    Property(&'a str),
    Position(usize),
    EveryItem,
}

#[derive(Default)]
struct Comparison<'a> {
    policy: Policy,
    steps: u64,
    depth: usize,
    path: Vec<Segment<'a>>,
    states: BTreeMap<[ViewKey; 2], State>,
    /// The pairs that were found compatible, in order. They are forgotten if an assumption turns out wrong.
    compatible: Vec<[ViewKey; 2]>,
    /// Counts all problems, reported or not.
    problems: usize,
    /// Set while only a verdict is needed.
    is_quiet: bool,
    reported: Vec<Incompatibility>,
}

impl<'a> Comparison<'a> {
    /// Reports the pair's problems, and returns whether there are none.
    fn compare(&mut self, reader: View<'a>, writer: View<'a>) -> CompareResult<bool> {
        let (reader, writer) = (self.resolve(reader)?, self.resolve(writer)?);
        let pair = [reader.key(), writer.key()];
        if let Some(verdict) = self.known_verdict(pair) {
            return Ok(verdict);
        }
        if self.depth == DEPTH_MAX {
            return Err(Limit::Depth);
        }
        self.states.insert(pair, State::InProgress);
        let (problems, first_dependent) = (self.problems, self.compatible.len());
        self.depth += 1;
        self.shapes(reader, writer)?;
        self.depth -= 1;
        if self.problems == problems {
            self.states.insert(pair, State::Compatible);
            self.compatible.push(pair);
        } else if self.states.insert(pair, State::Incompatible) == Some(State::Assumed) {
            self.forget_compatible(first_dependent);
        }
        Ok(self.problems == problems)
    }

    fn forget_compatible(&mut self, first: usize) {
        for pair in self.compatible.drain(first..) {
            self.states.remove(&pair);
        }
    }

    fn known_verdict(&mut self, pair: [ViewKey; 2]) -> Option<bool> {
        let is_reporting = self.is_reporting();
        let state = self.states.get_mut(&pair)?;
        match state {
            State::InProgress => *state = State::Assumed,
            State::Assumed | State::Compatible => {}
            // It is compared again to report its problems at this path.
            State::Incompatible if is_reporting => return None,
            State::Incompatible => self.problems += 1,
        }
        Some(*state != State::Incompatible)
    }

    /// Whether the pair is compatible. Reports nothing.
    fn reads(&mut self, reader: View<'a>, writer: View<'a>) -> CompareResult<bool> {
        let before = (self.is_quiet, self.problems);
        self.is_quiet = true;
        let verdict = self.compare(reader, writer);
        (self.is_quiet, self.problems) = before;
        verdict
    }

    fn shapes(&mut self, reader: View<'a>, writer: View<'a>) -> CompareResult {
        match (reader.shape(), writer.shape()) {
            (Shape::Any, _) | (_, Shape::False) => {}
            (Shape::Combined(_), _) | (_, Shape::Combined(_)) => self.combined(reader, writer)?,
            (Shape::Type(read), Shape::Type(written)) if read.widened() == written.widened() => {
                if (read, written) == (Type::Integer, Type::Number) {
                    self.report(Problem::TypeNarrowed);
                }
                self.constraints(read.widened(), reader.node(), writer.node())?;
                match read {
                    Type::Object => self.objects(reader, writer)?,
                    Type::Array => self.arrays(reader, writer)?,
                    _ => {}
                }
            }
            (Shape::Enum(read), Shape::Enum(written))
            | (Shape::Const(read), Shape::Const(written)) => {
                self.values(read, written)?;
            }
            (Shape::Not(read), Shape::Not(written)) => {
                if !self.reads(writer.to(written), reader.to(read))? {
                    self.report(Problem::NotExtended);
                }
            }
            (Shape::Conditional, Shape::Conditional) | (Shape::Format, Shape::Format) => {}
            _ => self.report(Problem::TypeChanged(reader, writer)),
        }
        Ok(())
    }

    /// Follows `$ref`s. A cycle of nothing but `$ref`s restricts nothing.
    fn resolve(&mut self, mut view: View<'a>) -> CompareResult<View<'a>> {
        for _ in 0..view.graph.nodes.len() {
            self.charge(1)?;
            let Some(target) = view.target() else { break };
            view = target;
        }
        Ok(view)
    }

    fn is_reporting(&self) -> bool {
        !self.is_quiet && self.reported.len() < REPORTED_MAX
    }

    fn report(&mut self, problem: Problem<'_>) {
        self.problems += 1;
        if !self.is_reporting() {
            return;
        }
        let mut path = String::new();
        for segment in &self.path {
            path += &match segment {
                Segment::Property(name) if path.is_empty() => excerpt(name),
                Segment::Property(name) => format!(".{}", excerpt(name)),
                Segment::Position(position) => format!("[{position}]"),
                Segment::EveryItem => "[]".to_owned(),
            };
        }
        self.reported.push(problem.at(&path));
    }

    fn charge_bytes(&mut self, bytes: usize) -> CompareResult {
        self.charge(1 + bytes / 256)
    }

    fn charge(&mut self, steps: usize) -> CompareResult {
        self.steps += steps as u64;
        if self.steps > COMPARISON_STEPS { Err(Limit::Steps) } else { Ok(()) }
    }
}
