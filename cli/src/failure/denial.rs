//! Names the permission that a denied command lacks, as `acl grant` and `acl check` commands.
//!
//! Kafka's error code gives only the resource's type, so the operation follows from the command. It is the
//! strongest one that the command needs: Read, Write, Delete and Alter imply Describe, and AlterConfigs
//! implies DescribeConfigs. The schema registry names the permission in its own messages.

use ottla_protocol::error_code::ErrorCode;

use crate::escape;

/// The fix for a missing permission. `resource` is spelled as in `acl grant`.
///
/// The error does not say whether a deny ACL is the cause, so the fix covers both cases.
pub(crate) fn grant_hint(operation: &str, resource: &str) -> String {
    let resource = escape::bash_quote(resource);
    let checked = match operation {
        // `acl check` takes a single operation.
        "--produce" => format!("write topic:{resource}"),
        _ => format!("{operation} {resource}"),
    };
    format!(
        "an administrator can allow it with `ottla acl grant USER {operation} {resource}`, unless \
         `ottla acl check USER {checked}` shows a deny ACL, which must be revoked first"
    )
}

/// The fix for a failure of `command`; `None` unless `code` is a denial.
pub(super) fn hint(command: &str, code: &str, name: Option<&str>) -> Option<String> {
    // A benchmark creates, writes and reads, and the error does not say which of these was denied.
    if command.starts_with("bench ") {
        return None;
    }
    let (operation, kind) = match code {
        "TOPIC_AUTHORIZATION_FAILED" => (topic_operation(command), "topic"),
        "GROUP_AUTHORIZATION_FAILED" => (group_operation(command), "group"),
        "TRANSACTIONAL_ID_AUTHORIZATION_FAILED" => (transaction_operation(command), "txn"),
        "CLUSTER_AUTHORIZATION_FAILED" => {
            return Some(grant_hint(cluster_operation(command), "cluster"));
        }
        _ => return None,
    };
    // `acl grant` would take a final `*` for a prefix, and allow more than this resource.
    let name = name.filter(|name| !name.is_empty() && !name.ends_with('*')).unwrap_or("NAME");
    Some(grant_hint(operation, &format!("{kind}:{name}")))
}

/// The denied resource's name in the subject of a client error, such as "offsets of group app".
pub(super) fn resource_name(subject: &str, code: ErrorCode) -> Option<&str> {
    let after = |noun: &str| subject.split_once(noun).map(|(_, name)| name);
    match code {
        ErrorCode::GroupAuthorizationFailed => after("group "),
        ErrorCode::TransactionalIdAuthorizationFailed => after("transactional id "),
        ErrorCode::TopicAuthorizationFailed if subject.contains(' ') => {
            subject.strip_prefix("topic ")
        }
        // A partition, such as `orders-0`.
        ErrorCode::TopicAuthorizationFailed => subject.rsplit_once('-').map(|(topic, _)| topic),
        _ => None,
    }
}

fn topic_operation(command: &str) -> &'static str {
    match command {
        "consume" | "group seek" | "group delete-offsets" => "read",
        "txn producers" | "txn hanging" | "txn abort" | "partition verify" => "read",
        "produce" => "write",
        "topic create" => "create",
        "topic delete" | "topic trim" | "topic erase-rows" => "delete",
        "topic grow" => "alter",
        "topic set" | "topic unset" | "config set" | "config unset" => "alter-configs",
        _ => "describe",
    }
}

fn group_operation(command: &str) -> &'static str {
    match command {
        "consume" | "group seek" | "group remove-members" => "read",
        "group delete" | "group delete-offsets" => "delete",
        "config set" | "config unset" => "alter-configs",
        _ => "describe",
    }
}

fn transaction_operation(command: &str) -> &'static str {
    match command {
        "produce" | "txn abort" => "write",
        _ => "describe",
    }
}

fn cluster_operation(command: &str) -> &'static str {
    match command.split_once(' ').unwrap_or((command, "")) {
        ("config" | "quota", "set" | "unset") => "alter-configs",
        ("config" | "quota", _) => "describe-configs",
        ("mirror", "status") => "describe",
        ("acl", "grant" | "revoke")
        | ("mirror", _)
        | ("user", "set" | "delete" | "import")
        | ("broker", "drain" | "maintain" | "resume" | "remove")
        | ("topic", "compact" | "drop-table")
        | ("partition", "accept-loss")
        | ("cluster", "scrub" | "finalize-upgrade")
        | ("partition", "move" | "rebalance" | "elect" | "cancel" | "unpin")
        | ("cluster", "backup" | "restore" | "quorum add" | "quorum remove")
        | ("txn", "abort") => "alter",
        ("produce", _) => "idempotent-write",
        _ => "describe",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_quoted_and_never_guessed() {
        let group = ErrorCode::GroupAuthorizationFailed;
        for (subject, code, expected) in [
            ("offsets of group my group $a", group, r"group:my\ group\ \$a`"),
            ("group a*", group, "group:NAME`"),
            ("group app-1", ErrorCode::TopicAuthorizationFailed, "topic:NAME`"),
        ] {
            let fix = hint("consume", code.name(), resource_name(subject, code)).unwrap();
            assert_eq!(fix.matches(expected).count(), 2, "{fix}");
        }
        assert_eq!(hint("consume", "TIMED_OUT", None), None);
    }
}
