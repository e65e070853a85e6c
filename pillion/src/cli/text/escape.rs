//! Escapes text from clients, so that it cannot control a terminal.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};

use serde_json::Value;
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// Text with every character escaped that does not print.
pub(crate) fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_printable(character) {
            true => escaped.push(character),
            false => escaped.extend(character.escape_debug()),
        }
    }
    escaped
}

/// Writes `bytes` as [`escaped`] does, except for the characters in `kept`. Invalid UTF-8 becomes `\xNN`.
pub(crate) fn write_escaped(out: &mut impl Write, bytes: &[u8], kept: &[char]) -> io::Result<()> {
    for chunk in bytes.utf8_chunks() {
        let mut rest = chunk.valid();
        while let Some((at, character)) =
            rest.char_indices().find(|(_, one)| !is_printable(*one) && !kept.contains(one))
        {
            write!(out, "{}{}", &rest[..at], character.escape_debug())?;
            rest = &rest[at + character.len_utf8()..];
        }
        write!(out, "{rest}{}", chunk.invalid().escape_ascii())?;
    }
    Ok(())
}

/// Writes one line of JSON. For a terminal, the unprintable characters that JSON allows in strings are escaped too.
pub(crate) fn write_json(out: &mut impl Write, document: &Value) -> io::Result<()> {
    static IS_TERMINAL: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| io::stdout().is_terminal());
    match *IS_TERMINAL {
        true => writeln!(out, "{}", printable_json(&document.to_string())),
        false => writeln!(out, "{document}"),
    }
}

fn printable_json(json: &str) -> Cow<'_, str> {
    if json.chars().all(is_printable) {
        return json.into();
    }
    let escape = |character: char| match is_printable(character) {
        true => character.to_string(),
        false => character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect(),
    };
    json.chars().map(escape).collect()
}

fn is_printable(character: char) -> bool {
    if character.is_ascii() {
        return !character.is_ascii_control();
    }
    // `escape_debug` cannot decide this, because it escapes the combining marks that many scripts need.
    !matches!(character.general_category_group(), GeneralCategoryGroup::Other | GeneralCategoryGroup::Separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTROLS: &str = "a\u{1b}[2J\r\u{7f}\u{9b}\u{202e}\n";

    #[test]
    fn controls_are_escaped_and_text_of_any_script_is_not() {
        assert_eq!(escaped(CONTROLS), r"a\u{1b}[2J\r\u{7f}\u{9b}\u{202e}\n");
        let text = "\"é\" e\u{301} नमस्ते 注文 \\ 'x'";
        assert_eq!(escaped(text), text);
        let mut out = Vec::new();
        write_escaped(&mut out, &[CONTROLS.as_bytes(), b"\x9bz"].concat(), &['\n']).unwrap();
        assert_eq!(out, b"a\\u{1b}[2J\\r\\u{7f}\\u{9b}\\u{202e}\n\\x9bz");
    }

    #[test]
    fn json_for_a_terminal_is_printable_and_has_the_same_value() {
        let document = Value::from(format!("{CONTROLS}\u{e0001}"));
        let printable = printable_json(&document.to_string()).into_owned();
        assert!(printable.bytes().all(|byte| byte.is_ascii_graphic()), "{printable}");
        assert_eq!(serde_json::from_str::<Value>(&printable).unwrap(), document);
    }
}
