//! Tests against the results of RE2/J 1.8, and of Java for Java syntax.

use super::*;

const NAMES: [&str; 8] =
    ["orders.eu", "orders-eu", "events", "Events", "a_b", "v2", "__consumer_offsets", "-.-"];

fn matched(expression: &Regex) -> String {
    let found = NAMES.iter().enumerate().filter(|(_, name)| expression.is_match(name));
    found.map(|(at, _)| at.to_string()).collect()
}

#[test]
fn expressions_match_what_they_match_in_re2() {
    for (text, expected) in [
        (r"\Qorders.\E.*", "0"),
        (r"\Qorders.eu\E", "0"),
        (r"\Qorders.eu", "0"),
        (r"(\Qorders.\E(eu|us))", "0"),
        (r"\Qv\E\d", "5"),
        (r"\pL+", "23"),
        (r"\p{L}+", "23"),
        (r"\p{Lu}.*", "3"),
        (r"\P{Lu}+", "0124567"),
        (r"\p{^Lu}+", "0124567"),
        (r"\PL+", "7"),
        (r"\p{Ll}+", "2"),
        (r"\pL\pN", "5"),
        (r"[\pL\pN]+", "235"),
        (r"[^\pL]+", "7"),
        (r"\p{Latin}+", "23"),
        (r"\p{Pd}\p{Po}-", "7"),
        (r"\p{Any}+", "01234567"),
        (r"[^\p{Any}]+", ""),
        (r"[\w-.]+", "01234567"),
        (r"[a-z-.]+", "0127"),
        (r"[]a-z]+", "2"),
        (r"[a-z[]+", "2"),
        (r"[a-z&&[^b]]+", ""),
        (r"[a-z~~]+", "2"),
        (r"[+--a-z]+", "12"),
        (r"[[:alpha:]]+", "23"),
        (r"[[:^alpha:]]+", "7"),
        (r"[\d-z]+", ""),
        (r"[\x61-\x7a]+", "2"),
        (r"orders\-eu", "1"),
        (r"a\_b", "4"),
        (r"\x76\x{32}", "5"),
        (r"v{1}2", "5"),
        (r"v2{", ""),
        (r"ev{x|events", "2"),
        (r"{,2}events|a_b", "4"),
        (r".{2}", "5"),
        (r"(?i)\p{Lu}vents", "23"),
        (r"\bevents\b", "2"),
        (r"\<events", ""),
        (r"(^__consumer_offsets$)", "6"),
    ] {
        let expression = compile(text, Syntax::Re2, Charset::Ascii, 1 << 18);
        assert_eq!(expression.map(|regex| matched(&regex)).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn expressions_invalid_in_re2_are_rejected() {
    for text in [
        r"\E",
        r"\p{Xx}+",
        r"\p{Alpha}+",
        "[z-a]",
        "[a-",
        r"[\Q.\E]",
        r"\1",
        "(?=a)",
        "*a",
        "(a",
        "a)",
        r"events\Z",
        r"\",
        "a)|(b",
    ] {
        assert!(compile(text, Syntax::Re2, Charset::Ascii, 1 << 18).is_err(), "{text}");
    }
    assert!(compile("(a?){9999}", Syntax::Re2, Charset::Ascii, 1 << 18).is_err(), "too large");
}

#[test]
fn names_in_certificates_have_letters_of_all_alphabets() {
    let java = |text| compile(text, Syntax::Java, Charset::Any, 10 << 20);
    let name = java(r"^CN=(\p{L}+).*$").unwrap();
    assert_eq!(&name.captures("CN=Łucja,O=x").unwrap()[1], "Łucja");
    assert!(java(r"\p{Lu}\p{Ll}+").unwrap().is_match("Éva"));
    assert!(java(r"[\p{Alpha}-.]+").unwrap().is_match("a-b.c"));
    // Nested classes are rejected, because they would match differently than in Java.
    assert!(java("[a-z&&[^b]]").is_err());
    assert!(java("[a-z[0-9]]").is_err());
}
