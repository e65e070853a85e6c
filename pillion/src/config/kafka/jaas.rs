//! A JAAS file: its sections become the listeners' `sasl.jaas.config`.

use pillion_broker::parse_jaas;

use super::jvm::SystemProperties;

/// A section as a `sasl.jaas.config`, in which Java expands no placeholders.
///
/// The broker refuses a malformed line, and a password that is a placeholder, where it uses them. So a malformed section
/// stays as it is, and a value that cannot be expanded becomes a placeholder as a whole.
pub(super) fn expanded(section: &str, properties: &SystemProperties) -> String {
    let Ok(modules) = parse_jaas(section) else { return section.to_owned() };
    let expand =
        |(name, value): (String, String)| (name, properties.expand(&value).unwrap_or_else(|| "${}".to_owned()));
    modules.into_iter().map(|module| line(&module.class, module.options.into_iter().map(expand))).collect()
}

/// Writes one login module.
pub(super) fn line(class: &str, options: impl Iterator<Item = (String, String)>) -> String {
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let options: String = options.map(|(name, value)| format!(" {}={}", quoted(&name), quoted(&value))).collect();
    format!("{} required{options};", quoted(class))
}

/// The name and the login modules of each section, without comments; `None` if a brace, a quote or a comment is not
/// closed.
pub(super) fn sections(text: &str) -> Option<Vec<(String, String)>> {
    let (mut sections, mut name, mut piece, mut rest) = (Vec::new(), None, String::new(), text);
    while let Some(next) = rest.chars().next() {
        let mut length = next.len_utf8();
        match next {
            '/' if rest.starts_with("/*") => {
                length = rest[2..].find("*/")? + 4;
                piece.push(' ');
            }
            // In Java a single slash starts a comment too. An unquoted path, which Java refuses, stays a value.
            '/' if rest.starts_with("//") || !is_in_value(&piece) => {
                length = rest.find(['\n', '\r']).unwrap_or(rest.len());
            }
            '"' | '\'' => {
                length = quoted_length(rest, next)?;
                piece.push_str(&rest[..length]);
            }
            '{' if name.is_some() => return None,
            '{' => {
                // Earlier lines can only be `#` comments. Java refuses them, but they must not hide the section.
                let heading = std::mem::take(&mut piece);
                name = Some(heading.trim().rsplit(['\n', '\r']).next()?.trim().trim_matches('"').to_owned());
            }
            '}' => sections.push((name.take()?, std::mem::take(&mut piece).trim().to_owned())),
            ';' if name.is_none() => {}
            _ => piece.push(next),
        }
        rest = &rest[length..];
    }
    (name.is_none() && piece.trim().is_empty()).then_some(sections)
}

/// Whether an unquoted value, or its start, is at the end of `text`.
fn is_in_value(text: &str) -> bool {
    let before_word = text.trim_end_matches(|next: char| !next.is_whitespace() && !"=;\"'".contains(next));
    before_word.trim_end().ends_with('=')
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
        let found = std::collections::BTreeMap::from_iter(sections(text).unwrap());
        assert_eq!(found["KafkaServer"], "a.B required user_a=\"x}\\\"//y\";");
        assert_eq!((found["sasl_ssl.KafkaServer"].as_str(), found.len()), ("c.D required;", 2));
        for broken in ["A {", "A { b=\"c };", "}", "A { B { } };", "/*/", "A {}; B", "A { b=\"\\"] {
            assert_eq!(sections(broken), None, "{broken}");
        }
    }
}
