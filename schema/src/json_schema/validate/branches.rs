//! Validates the keywords that combine subschemas: `allOf`, `anyOf`, `oneOf`, `not` and `if`.

use super::failure::Cause;
use super::{Checked, Validator};
use crate::json_schema::document::Instance;
use crate::json_schema::graph::{Combinator, Combined, Conditional, NodeId};
use crate::json_schema::pattern::Verdict;

impl<'a> Validator<'a> {
    /// Checks a subschema that is allowed to fail. Only an exceeded limit is an error.
    pub(super) fn verdict(&mut self, node: NodeId, value: Instance<'_>) -> Checked<'a, Verdict> {
        match self.attempt(node, value) {
            Err(failure) if !failure.is_limit() => Ok(Verdict::No),
            result => result,
        }
    }

    /// Checks a subschema, and undoes its effects if it fails.
    fn attempt(&mut self, node: NodeId, value: Instance<'_>) -> Checked<'a, Verdict> {
        let (assumptions, evaluated) = (self.assumptions, self.evaluated.len());
        if let Err(failure) = self.check(node, value) {
            self.assumptions = assumptions;
            self.evaluated.truncate(evaluated);
            return Err(failure);
        }
        Ok(if self.assumptions == assumptions { Verdict::Yes } else { Verdict::Maybe })
    }

    pub(super) fn combined(&mut self, combined: &Combined, value: Instance<'_>) -> Checked<'a> {
        if combined.combinator == Combinator::All {
            return combined.branches.iter().try_for_each(|branch| self.check(*branch, value));
        }
        let candidates = match &combined.by_const {
            Some(index) => index.get(self.canonical(value)?).map(Vec::as_slice).unwrap_or_default(),
            None => &combined.branches,
        };
        self.alternatives(combined.combinator, candidates, value)
    }

    /// If one failed branch is more relevant than all others, its failure is reported: it names the field.
    fn alternatives(
        &mut self,
        combinator: Combinator,
        branches: &[NodeId],
        value: Instance<'_>,
    ) -> Checked<'a> {
        let no_branch = Cause::NoBranch(combinator).at(value);
        let (mut reported, mut best) = (no_branch, None);
        let (mut has_match, mut may_match) = (false, false);
        for branch in branches {
            match self.attempt(*branch, value) {
                Ok(Verdict::Yes) => match combinator {
                    Combinator::Any if !self.graph.has_unevaluated => return Ok(()),
                    Combinator::One if has_match => return Err(Cause::SeveralBranches.at(value)),
                    _ => has_match = true,
                },
                Ok(_) => may_match = true,
                Err(failure) if failure.is_limit() => return Err(failure),
                Err(failure) => {
                    let relevance = Some(failure.relevance(value));
                    if relevance >= best {
                        reported = if relevance == best { no_branch } else { failure };
                        best = relevance;
                    }
                }
            }
        }
        if has_match || may_match { Ok(()) } else { Err(reported) }
    }

    pub(super) fn not(&mut self, node: NodeId, value: Instance<'_>) -> Checked<'a> {
        match self.verdict(node, value)? {
            Verdict::Yes => Err(Cause::Not.at(value)),
            Verdict::No | Verdict::Maybe => Ok(()),
        }
    }

    pub(super) fn conditional(
        &mut self,
        conditional: &Conditional,
        value: Instance<'_>,
    ) -> Checked<'a> {
        let branch = match self.verdict(conditional.condition, value)? {
            Verdict::Yes => conditional.then,
            Verdict::No => conditional.otherwise,
            Verdict::Maybe => return self.unchecked(value),
        };
        branch.map_or(Ok(()), |branch| self.check(branch, value))
    }
}
