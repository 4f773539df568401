//! Checks the limits on file length, function length and line width.

use super::Problem;
use crate::source::Source;

/// The maximum number of non-test lines in a file.
const FILE_LINES_MAX: usize = 800;
/// The same limit for an API handler. Larger handlers are split into submodules.
const API_FILE_LINES_MAX: usize = 300;
const FUNCTION_LINES_MAX: usize = 90;
const LINE_WIDTH_MAX: usize = 100;
/// Comments may be slightly wider, because rustfmt does not wrap them.
const COMMENT_WIDTH_MAX: usize = 110;

pub(super) fn check(source: &Source) -> Vec<Problem> {
    let mut problems = Vec::new();
    let lines = source.product_lines();
    let limit = if is_api_file(&source.path) { API_FILE_LINES_MAX } else { FILE_LINES_MAX };
    if lines > limit {
        let message =
            format!("{lines} product lines, at most {limit}: split the file by responsibility");
        problems.push(Problem::at(source, 0, message));
    }
    for function in source.functions() {
        let lines = function.lines.len();
        if lines > FUNCTION_LINES_MAX && !source.is_test(function.lines.start) {
            let message = format!(
                "fn {} has {lines} lines, at most {FUNCTION_LINES_MAX}: split it into smaller \
                 functions",
                function.name
            );
            problems.push(Problem::at(source, function.lines.start, message));
        }
    }
    if is_generated(source) {
        return problems;
    }
    for (line, text) in source.text.iter().enumerate() {
        let width = text.chars().count();
        // A long literal, URL or import path cannot be wrapped, and rustfmt leaves it.
        let unbreakable =
            text.contains('"') || text.contains("://") || text.trim_start().starts_with("use ");
        let is_prose = source.code[line].trim().is_empty();
        let limit = if is_prose { COMMENT_WIDTH_MAX } else { LINE_WIDTH_MAX };
        if width > limit && !unbreakable && !source.is_test(line) {
            let message = format!("{width} characters wide, at most {limit}");
            problems.push(Problem::at(source, line, message));
        }
    }
    problems
}

/// Generated files say in their header which task writes them.
fn is_generated(source: &Source) -> bool {
    source.text.iter().take(8).any(|line| line.starts_with("//!") && line.contains("`cargo xtask"))
        && source.text.iter().take(8).any(|line| line.contains("edited by hand"))
}

fn is_api_file(path: &str) -> bool {
    path.strip_prefix("broker/src/api/").is_some_and(|rest| !rest.contains('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::messages;

    fn found(path: &str, text: &str) -> Vec<String> {
        messages(&check(&Source::parse(path, text)))
    }

    #[test]
    fn long_files_are_found_without_their_tests() {
        let long = "a;\n".repeat(801);
        assert!(found("a/src/x.rs", &long)[0].contains("801 product lines, at most 800"));
        let tested = format!("a;\n#[cfg(test)]\nmod tests {{\n{long}}}\n");
        assert!(found("a/src/x.rs", &tested).is_empty());
        assert!(found("a/src/x/tests.rs", &long).is_empty());
        assert!(found("broker/src/api/fetch.rs", &"a;\n".repeat(301))[0].contains("at most 300"));
        assert!(found("broker/src/api/fetch/plan.rs", &"a;\n".repeat(301)).is_empty());
    }

    #[test]
    fn long_functions_are_found() {
        let long = format!("fn f() {{\n{}}}\n", "a;\n".repeat(FUNCTION_LINES_MAX - 1));
        assert_eq!(found("a/src/x.rs", &long).len(), 1);
        let fits = format!("fn f() {{\n{}}}\n", "a;\n".repeat(FUNCTION_LINES_MAX - 2));
        assert!(found("a/src/x.rs", &fits).is_empty());
    }

    #[test]
    fn wide_lines_are_found() {
        assert_eq!(found("a/src/x.rs", &format!("// {}\n", "x".repeat(108))).len(), 1);
        assert!(found("a/src/x.rs", &format!("// {}\n", "x".repeat(98))).is_empty());
        assert_eq!(found("a/src/x.rs", &format!("let a = {};\n", "x".repeat(98))).len(), 1);
        assert!(found("a/src/x.rs", &format!("f(\"{}\")\n", "x".repeat(98))).is_empty());
    }

    #[test]
    fn generated_files_may_be_wide() {
        let header = "//! Never: edited by hand; written by `cargo xtask shapes`.\n";
        assert!(found("a/src/x.rs", &format!("{header}let a = {};\n", "x".repeat(98))).is_empty());
    }
}
