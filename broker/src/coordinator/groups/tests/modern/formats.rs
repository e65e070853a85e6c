//! The syntax of regular expressions, and records as Kafka writes them.

use super::super::super::modern::re2::compile;

#[test]
fn regular_expressions_have_re2s_syntax_and_match_whole_names() {
    for (pattern, matching, other) in [
        ("a|b.*", "b1", "ab"),
        ("(^orders.*)|(^x)", "orders-1", "xy"),
        (r"\Qa.b\E\d", "a.b1", "axb1"),
        (r"\pL+[\p{N}-]+", "ab-1", "ab"),
        (r"(?i)A{2,3}?", "aa", "a"),
        ("a{,2}", "a{,2}", "a"),
        ("[[:alpha:]_]+[]x[]", "a_x", "a1x"),
    ] {
        let regex = compile(pattern).unwrap();
        assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
    }
    let (long, deep) = ("a".repeat(20_000), format!("{}a{}", "(".repeat(999), ")".repeat(999)));
    for pattern in
        ["[", "a)(b", "*", "a++", "a{2,1}", "a{1001}", r"(a)\1", "(?=a)", "\\", r"\p", "(a{999}){999}", &long, &deep]
    {
        assert!(compile(pattern).is_err(), "{pattern}");
    }
}
