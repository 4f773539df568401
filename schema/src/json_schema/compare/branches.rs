//! Compares `allOf`, `anyOf` and `oneOf`. Branches are matched one to one, in any order.

use std::collections::{BTreeMap, VecDeque};

use super::problem::Problem;
use super::shape::View;
use super::{CompareResult, Comparison};
use crate::json_schema::graph::Combinator::{self, All, Any, One};

/// A matching between the branches of a reader and a writer.
struct Matching<'a> {
    readers: Vec<View<'a>>,
    writers: Vec<View<'a>>,
    writer_of: Vec<Option<usize>>,
    reader_of: Vec<Option<usize>>,
    /// The reader's branch after the last match. Most branches keep their order, so a search starts here.
    next_reader: usize,
}

impl<'a> Comparison<'a> {
    /// At least one of the two is combined.
    pub(super) fn combined(&mut self, reader: View<'a>, writer: View<'a>) -> CompareResult {
        let mut matching = self.matching(reader, writer)?;
        let (read, written) = (reader.combinator(), writer.combinator());
        // Around a single branch, the combinator makes no difference.
        if read != written {
            if let (Some(_), [only]) = (written, &matching.writers[..]) {
                return self.compare(reader, *only).map(drop);
            }
            if let (Some(_), [only]) = (read, &matching.readers[..]) {
                return self.compare(*only, writer).map(drop);
            }
        }
        let needed = matching.needed(read, written);
        if let Some(needed) = needed
            && self.match_branches(&mut matching)? >= needed
        {
            return Ok(());
        }
        if self.writer_is_reader_branch(reader, &matching.readers, writer)? {
            return Ok(());
        }
        match (needed, read.and(written)) {
            (Some(_), _) => self.report_unmatched(&matching, reader, writer)?,
            (None, None) => self.report(Problem::TypeChanged(reader, writer)),
            (None, Some(_)) => self.report(Problem::CombinatorChanged(reader, writer)),
        }
        Ok(())
    }

    fn matching(&mut self, reader: View<'a>, writer: View<'a>) -> CompareResult<Matching<'a>> {
        let mut branches = |view: View<'a>| -> CompareResult<Vec<_>> {
            view.branches().into_iter().map(|branch| self.resolve(branch)).collect()
        };
        let (readers, writers) = (branches(reader)?, branches(writer)?);
        let (writer_of, reader_of) = (vec![None; readers.len()], vec![None; writers.len()]);
        Ok(Matching { readers, writers, writer_of, reader_of, next_reader: 0 })
    }

    /// Whether the whole writer is one of the reader's alternatives, as when an enum is made nullable.
    fn writer_is_reader_branch(
        &mut self,
        reader: View<'a>,
        branches: &[View<'a>],
        writer: View<'a>,
    ) -> CompareResult<bool> {
        if matches!(reader.combinator(), Some(Any | One)) {
            for branch in branches {
                if branch.combinator().is_some() && self.reads(*branch, writer)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Finds a maximum matching, and returns its size.
    fn match_branches(&mut self, matching: &mut Matching<'a>) -> CompareResult<usize> {
        let mut size = 0;
        for writer in 0..matching.writers.len() {
            if size < matching.readers.len() && self.augment(matching, writer)? {
                size += 1;
            }
        }
        Ok(size)
    }

    /// Searches breadth-first for an augmenting path from a writer's branch.
    fn augment(&mut self, matching: &mut Matching<'a>, start: usize) -> CompareResult<bool> {
        let mut reached_from = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        while let Some(writer) = queue.pop_front() {
            for offset in 0..matching.readers.len() {
                let reader = (matching.next_reader + offset) % matching.readers.len();
                if reached_from.contains_key(&reader) {
                    self.charge(1)?;
                    continue;
                }
                if self.reads(matching.readers[reader], matching.writers[writer])? {
                    reached_from.insert(reader, writer);
                    let Some(displaced) = matching.writer_of[reader] else {
                        matching.apply_path(reader, &reached_from);
                        return Ok(true);
                    };
                    queue.push_back(displaced);
                }
            }
        }
        Ok(false)
    }

    /// Reports the differences within a changed branch if there is one, because they name the field.
    fn report_unmatched(
        &mut self,
        matching: &Matching<'a>,
        reader: View<'a>,
        writer: View<'a>,
    ) -> CompareResult {
        let (problem, changed) = matching.explain(reader, writer);
        let first = self.reported.len();
        if let Some((reader, writer)) = changed.filter(|_| self.is_reporting()) {
            self.compare(reader, writer)?;
        }
        for incompatibility in &mut self.reported[first..] {
            incompatibility.kind = problem.kind();
        }
        if self.reported.len() == first {
            self.report(problem);
        }
        Ok(())
    }
}

impl<'a> Matching<'a> {
    /// How many pairs of branches must match. `None` if the change of combinator is never compatible.
    fn needed(&self, read: Option<Combinator>, written: Option<Combinator>) -> Option<usize> {
        let (readers, writers) = (self.readers.len(), self.writers.len());
        match (read, written) {
            (Some(All) | None, Some(All)) => Some(readers),
            (Some(Any), Some(All)) => Some(readers.min(writers).max(1)),
            (Some(Any), _) | (Some(One), Some(One) | None) => Some(writers),
            _ => None,
        }
    }

    fn apply_path(&mut self, end: usize, reached_from: &BTreeMap<usize, usize>) {
        self.next_reader = end + 1;
        let mut next = Some(end);
        while let Some((&reader, &writer)) =
            next.and_then(|reader| reached_from.get_key_value(&reader))
        {
            self.writer_of[reader] = Some(writer);
            next = self.reader_of[writer].replace(reader);
        }
    }

    /// Why too few branches match, and an unmatched pair that looks like two versions of one branch.
    fn explain(
        &self,
        reader: View<'a>,
        writer: View<'a>,
    ) -> (Problem<'a>, Option<(View<'a>, View<'a>)>) {
        let unmatched = |views: &[View<'a>], partners: &[Option<usize>]| -> Vec<View<'a>> {
            let pairs = views.iter().zip(partners);
            pairs.filter(|(_, partner)| partner.is_none()).map(|(view, _)| *view).collect()
        };
        let readers = unmatched(&self.readers, &self.writer_of);
        let writers = unmatched(&self.writers, &self.reader_of);
        let (read, written) =
            (*readers.first().unwrap_or(&reader), *writers.first().unwrap_or(&writer));
        let problem = match (reader.combinator(), writer.combinator()) {
            (None, _) | (_, None) => Problem::TypeChanged(reader, writer),
            (Some(All), _) if readers.len() > writers.len() => {
                return (Problem::BranchAdded(read), None);
            }
            (_, Some(Any | One)) if readers.len() < writers.len() => {
                return (Problem::BranchRemoved(written), None);
            }
            _ => Problem::BranchChanged(read, written),
        };
        let similar = readers.iter().find(|branch| branch.name() == written.name());
        (problem, similar.map(|read| (*read, written)))
    }
}
