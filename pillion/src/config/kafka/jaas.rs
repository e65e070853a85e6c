//! The JAAS file that `KAFKA_OPTS` names: its sections become the listeners' `sasl.jaas.config`.

use std::collections::BTreeMap;

const PROPERTY: &str = "-Djava.security.auth.login.config=";

/// The path in a JVM's options. Of several, the last applies.
pub(super) fn path(options: &str) -> Option<&str> {
    let option =
        options.split_whitespace().rev().find_map(|option| option.trim_matches(['"', '\'']).strip_prefix(PROPERTY))?;
    // A second `=` tells Java to read no other file.
    let path = option.trim_start_matches('=').trim_matches(['"', '\'']);
    Some(path.strip_prefix("file://").or_else(|| path.strip_prefix("file:")).unwrap_or(path))
}

/// The login modules of each section, without comments; `None` if a brace, a quote or a comment is not closed.
pub(super) fn sections(text: &str) -> Option<BTreeMap<String, String>> {
    let (mut sections, mut name, mut piece, mut rest) = (BTreeMap::new(), None, String::new(), text);
    while let Some(next) = rest.chars().next() {
        let mut length = next.len_utf8();
        match next {
            '/' if rest.starts_with("//") => length = rest.find('\n').unwrap_or(rest.len()),
            '/' if rest.starts_with("/*") => {
                length = rest[2..].find("*/")? + 4;
                piece.push(' ');
            }
            '"' | '\'' => {
                length = quoted_length(rest, next)?;
                piece.push_str(&rest[..length]);
            }
            '{' if name.is_some() => return None,
            '{' => name = Some(std::mem::take(&mut piece).trim().trim_matches('"').to_owned()),
            '}' => drop(sections.insert(name.take()?, std::mem::take(&mut piece).trim().to_owned())),
            ';' if name.is_none() => {}
            _ => piece.push(next),
        }
        rest = &rest[length..];
    }
    (name.is_none() && piece.trim().is_empty()).then_some(sections)
}

/// The bytes of the quoted string at the start of `text`, with its quotes.
fn quoted_length(text: &str, quote: char) -> Option<usize> {
    let mut characters = text.char_indices().skip(1);
    loop {
        match characters.next()? {
            (_, '\\') => drop(characters.next()),
            (end, character) if character == quote => return Some(end + 1),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_are_split_outside_comments_and_quotes() {
        let text = "// a { b\nKafkaServer { /* } */a.B required user_a=\"x}\\\"//y\"; };\nsasl_ssl.KafkaServer{c.D required;};";
        let found = sections(text).unwrap();
        assert_eq!(found["KafkaServer"], "a.B required user_a=\"x}\\\"//y\";");
        assert_eq!((found["sasl_ssl.KafkaServer"].as_str(), found.len()), ("c.D required;", 2));
        for broken in ["A {", "A { b=\"c };", "}", "A { B { } };", "/*/", "A {}; B", "A { b=\"\\"] {
            assert_eq!(sections(broken), None, "{broken}");
        }
    }

    #[test]
    fn the_path_is_found_among_other_options() {
        assert_eq!(path("-Xmx1G -Djava.security.auth.login.config=/a -Da=b"), Some("/a"));
        assert_eq!(path("\"-Djava.security.auth.login.config==file:/a\""), Some("/a"));
        assert_eq!(path("-Da=b"), None);
    }
}
