//! Formats one line of the audit log, and escapes the names that clients chose. It does no I/O.
//!
//! Invariants: for any name, a line is one JSON object of bounded length without a line break. No field holds
//! a secret.

use ottla_protocol::model::Timestamp;
use ottla_registry::{Audit, ErrorCode};
use ottla_registry_server::Caller;
use ottla_security::acl::{AccessRequest, Rule};
use ottla_security::calendar::format_utc_millis;
use serde::Serialize;

/// Longer names are truncated.
const NAME_CHARS_MAX: usize = 256;

#[derive(Serialize, Debug)]
struct Line<'a> {
    time: String,
    /// The broker that writes the line.
    node: i32,
    event: &'static str,
    #[serde(flatten)]
    fields: Fields<'a>,
}

#[derive(Serialize, Debug)]
#[serde(untagged)]
enum Fields<'a> {
    Access {
        allowed: bool,
        principal: String,
        host: &'a str,
        operation: &'static str,
        resource: &'static str,
        name: &'a str,
        /// The kind of rule that made the decision.
        rule: &'static str,
        /// The principal's group that the rule names.
        #[serde(skip_serializing_if = "Option::is_none")]
        group: Option<&'a str>,
    },
    Login {
        allowed: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        principal: Option<String>,
        host: String,
        listener: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    Schema {
        allowed: bool,
        principal: &'a str,
        host: String,
        operation: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        subject: Option<&'a str>,
        detail: &'a str,
        /// The REST API's error code, if the request failed.
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<u32>,
    },
    Lost {
        lines: u64,
    },
}

/// Builds a line with this node id and timestamp.
#[derive(Clone, Copy, Debug)]
pub(super) struct LineBuilder {
    pub(super) node: i32,
    pub(super) at: Timestamp,
}

impl LineBuilder {
    /// The line for an authorization decision.
    pub(super) fn access(self, query: &AccessRequest<'_>, allowed: bool, rule: Rule<'_>) -> String {
        self.line(
            "access",
            Fields::Access {
                allowed,
                principal: truncate_name(&query.principal.to_string()).to_owned(),
                host: query.host,
                operation: query.operation.name(),
                resource: query.resource.name(),
                name: truncate_name(query.name),
                group: rule.group().map(truncate_name),
                rule: match rule {
                    Rule::SuperUser | Rule::SuperGroup(_) => "super user",
                    Rule::Acl(_) => "ACL",
                    Rule::NoMatch => "no ACL for it",
                    Rule::NoAcl => "no ACL",
                },
            },
        )
    }

    /// The line for a successful or failed authentication.
    pub(super) fn login(
        self,
        (host, listener): (String, &str),
        result: Result<String, String>,
    ) -> String {
        let shorten = |text: String| truncate_name(&text).to_owned();
        let allowed = result.is_ok();
        let (principal, reason) = match result {
            Ok(principal) => (Some(shorten(principal)), None),
            Err(reason) => (None, Some(shorten(reason))),
        };
        self.line("login", Fields::Login { allowed, principal, host, listener, reason })
    }

    /// The line for a change to the schema registry, or a denied request.
    pub(super) fn schema(self, caller: &Caller, event: &Audit) -> String {
        let principal = caller.principal.to_string();
        let fields = Fields::Schema {
            allowed: is_allowed(event),
            principal: truncate_name(&principal),
            host: caller.address.to_canonical().to_string(),
            operation: event.action,
            subject: event.subject.as_deref().map(truncate_name),
            detail: truncate_name(&event.detail),
            error: event.error.map(ErrorCode::number),
        };
        self.line("schema", fields)
    }

    /// The line that reports how many earlier lines were lost.
    pub(super) fn lost(self, lines: u64) -> String {
        self.line("lost", Fields::Lost { lines })
    }

    fn line(self, event: &'static str, fields: Fields<'_>) -> String {
        let line = Line { time: format_utc_millis(self.at.0), node: self.node, event, fields };
        // Serializing strings and numbers cannot fail.
        escape_invisible(&serde_json::to_string(&line).unwrap_or_default())
    }
}

/// Whether the ACLs allowed a request to the schema registry.
pub(super) fn is_allowed(event: &Audit) -> bool {
    event.error != Some(ErrorCode::Forbidden)
}

/// Truncates a client-supplied name for logging.
pub(super) fn truncate_name(name: &str) -> &str {
    name.char_indices().nth(NAME_CHARS_MAX).map_or(name, |(end, _)| &name[..end])
}

/// Escapes characters that would change how a terminal or editor shows the rest. In JSON they occur only
/// inside strings.
fn escape_invisible(json: &str) -> String {
    let is_invisible = |c: char| {
        c.is_control()
            || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
            || matches!(c, '\u{2060}'..='\u{206f}' | '\u{feff}')
    };
    let mut text = String::with_capacity(json.len());
    for c in json.chars() {
        if is_invisible(c) {
            text.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            text.push(c);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_security::Principal;
    use ottla_security::acl::{Operation, ResourceKind};

    #[test]
    fn hostile_names_are_escaped_and_truncated() {
        let builder = LineBuilder { node: 3, at: Timestamp(1_766_307_600_123) };
        let principal = Principal::user("ann\"\n\u{202e}}{\u{9b}31m");
        let name = "x".repeat(9_000);
        let (operation, resource) = (Operation::Write, ResourceKind::Topic);
        let query = AccessRequest {
            principal: &principal,
            host: "10.0.0.7",
            operation,
            resource,
            name: &name,
        };
        let line = builder.access(&query, false, Rule::NoAcl);
        assert!(line.chars().all(|c| !c.is_control() && c != '\u{202e}'), "{line}");
        assert!(line.len() < 600);
        let read: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(read["principal"], format!("User:{}", principal.name));
        assert_eq!(read["time"], "2025-12-21T09:00:00.123Z");
        assert_eq!((&read["operation"], &read["allowed"]), (&"WRITE".into(), &false.into()));
    }
}
