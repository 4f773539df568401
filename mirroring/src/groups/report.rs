//! Turns the results of thousands of groups into a few findings.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::error::ClientError;
use ottla_mirroring_model::admin::{Findings, Problem};
use ottla_mirroring_model::entries::name_some;
use ottla_mirroring_model::share_groups::Redelivery;
use ottla_protocol::error_code::ErrorCode;

use super::side::Side;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// Whether a commit was refused because the group has members.
pub(super) const fn has_members(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NonEmptyGroup
            | ErrorCode::UnknownMemberId
            | ErrorCode::IllegalGeneration
            | ErrorCode::RebalanceInProgress
    )
}

/// Each finding with the groups that it concerns.
#[derive(Debug, Default)]
pub(crate) struct Report {
    notes: BTreeMap<String, BTreeSet<String>>,
    problems: BTreeMap<Problem, BTreeSet<String>>,
    pub(super) is_retriable: bool,
}

impl Report {
    pub(super) fn note(&mut self, group: &str, text: impl Into<String>) {
        self.notes.entry(text.into()).or_default().insert(group.to_owned());
    }

    pub(super) fn note_ahead(&mut self, group: &str, side: Side<'_>) {
        let place = side.name();
        self.note(group, format!("groups that are further ahead on {place} are not moved back; `ottla group seek` can do that"));
    }

    pub(super) fn note_redeliveries(&mut self, group: &str, partitions: &[Redelivery]) {
        let (mut here, mut on_source) = (0_i64, 0_i64);
        for partition in partitions {
            match *partition {
                Redelivery::Here(count) => here = here.saturating_add(count),
                Redelivery::OnSource(count) => on_source = on_source.saturating_add(count),
                Redelivery::Unknown => self.note(
                    group,
                    "share groups may get acknowledged records again; the source does not report \
                     how many",
                ),
            }
        }
        for (count, place) in [(here, "this cluster"), (on_source, "the source")] {
            if count > 0 {
                let text = format!("share groups get acknowledged records again on {place}");
                self.note(&format!("{group} ({count})"), text);
            }
        }
    }

    pub(super) fn clear_problems(&mut self) {
        self.problems.clear();
        self.is_retriable = false;
    }

    pub(crate) fn list_failed(&mut self, side: Side<'_>, error: &ClientError) {
        let cause = format!("cannot list all groups of {}: {error}", side.name());
        let fix = match side {
            Side::Source(_) => crate::source::problem(error).fix,
            Side::Local(_) => "check `ottla cluster health`".to_owned(),
        };
        self.problems.entry(Problem::new(cause, fix)).or_default();
        self.is_retriable |= error.retriable();
    }

    pub(crate) fn failed(&mut self, side: Side<'_>, access: Access, group: &str, code: ErrorCode) {
        let place = side.name();
        let (verb, needed) = match access {
            Access::Read => ("read", "Describe"),
            Access::Write => ("commit", "Read"),
        };
        let (reason, advice) = match code {
            code if has_members(code) => {
                return self
                    .note(group, format!("groups with members on {place} keep their offsets"));
            }
            ErrorCode::UnsupportedVersion => {
                return self.note(
                    group,
                    format!("{place} has no API to {verb} the offsets of these groups"),
                );
            }
            ErrorCode::GroupAuthorizationFailed | ErrorCode::TopicAuthorizationFailed => (
                "access is denied",
                format!("allow the mirror's principal {needed} on these groups and their topics"),
            ),
            ErrorCode::UnstableOffsetCommit => {
                ("an open transaction is changing them", "stop these applications".to_owned())
            }
            ErrorCode::GroupIdNotFound => {
                ("a group of another type has the same name", format!("delete it on {place}"))
            }
            ErrorCode::OffsetMetadataTooLarge => (
                "their metadata is too large",
                format!("raise offset.metadata.max.bytes on {place}"),
            ),
            _ => (code.name(), format!("check the brokers of {place}")),
        };
        let problem = Problem::new(
            format!("cannot {verb} the offsets of groups on {place} ({reason})"),
            format!("{advice}, or run `ottla mirror create` with --exclude-groups"),
        );
        self.problems.entry(problem).or_default().insert(group.to_owned());
        self.is_retriable |= code.retriable();
    }
}

impl From<Report> for Findings {
    fn from(report: Report) -> Self {
        let text = |text: String, groups: BTreeSet<String>| match groups.is_empty() {
            true => text,
            false => format!("{text}: {}", name_some(groups)),
        };
        let problem =
            |(found, groups): (Problem, _)| Problem::new(text(found.cause, groups), found.fix);
        Self {
            problems: report.problems.into_iter().map(problem).collect(),
            notes: report.notes.into_iter().map(|(note, groups)| text(note, groups)).collect(),
            ..Self::default()
        }
    }
}
