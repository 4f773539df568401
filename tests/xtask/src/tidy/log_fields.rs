//! Finds log fields that have the name of a key that every JSON log line has. A parser keeps only one of the two.

use super::Problem;
use crate::source::Source;

const MACROS: [&str; 5] = ["trace!(", "debug!(", "info!(", "warn!(", "error!("];
const RESERVED: [&str; 4] = ["timestamp", "level", "message", "target"];

pub(super) fn check(source: &Source) -> Vec<Problem> {
    let code = source.code.join("\n");
    let mut problems = Vec::new();
    for (at, call) in MACROS.iter().flat_map(|call| code.match_indices(call)) {
        for name in field_names(&code[at + call.len()..]).filter(|name| RESERVED.contains(name)) {
            let message =
                format!("every log line has the key `{name}`: give this field another name");
            problems.push(Problem::at(source, code[..at].matches('\n').count(), message));
        }
    }
    problems
}

/// The fields of the call whose arguments begin `code`. They end at the message, which is blanked out.
fn field_names(code: &str) -> impl Iterator<Item = &str> {
    let mut depth = 1;
    let ends_argument = move |next: char| {
        depth += i32::from("([{".contains(next)) - i32::from(")]}".contains(next));
        next == ',' && depth == 1 || depth == 0
    };
    let arguments = code.split_inclusive(ends_argument).map_while(|one| one.strip_suffix(','));
    let names = arguments.filter_map(|one| one.split('=').next());
    let names = names.map(|name| name.trim().trim_start_matches(['%', '?']));
    names.take_while(|name| name.starts_with(char::is_alphabetic))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(text: &str) -> usize {
        check(&Source::parse("a/src/x.rs", text)).len()
    }

    #[test]
    fn a_field_with_a_reserved_name_is_found() {
        assert_eq!(count("info!(feature, level = of(a, b), \"changed\");"), 1);
        assert_eq!(count("tracing::warn!(\n    code,\n    message,\n    \"rejected\"\n);"), 1);
        assert_eq!(count("error!(?target, %timestamp, \"failed\");"), 2);
    }

    #[test]
    fn values_and_format_arguments_may_have_such_names() {
        assert_eq!(count("warn!(reason = message, size = of(a, level, b), \"rejected\");"), 0);
        assert_eq!(count("warn!(\"{} {}\", level, message);\nf(a, level, b);"), 0);
        assert_eq!(count("warn!(target: \"a\", code, \"rejected\");\nf(a, level, b);"), 0);
    }
}
