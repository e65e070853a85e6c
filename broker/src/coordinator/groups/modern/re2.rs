//! Compiles regular expressions in RE2's syntax, which Kafka uses, with `regex-lite`.
//!
//! The syntaxes differ in a few places, which are rewritten. Topic names are ASCII, so Unicode classes become ASCII ones.

use regex_lite::{Regex, RegexBuilder};

use super::super::limits::TEXT_BYTES_MAX;

/// The size of a compiled expression. With the length of a topic name, it bounds the time of one match.
const COMPILED_BYTES_MAX: usize = 512 * 1024;
/// RE2's limit for the counts in `{n,m}`.
const REPEAT_MAX: u32 = 1_000;

/// Compiles an expression that must match a whole topic name.
///
/// # Errors
/// The reason why the expression is invalid or too large.
pub(crate) fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > TEXT_BYTES_MAX {
        return Err(format!("it is longer than {TEXT_BYTES_MAX} bytes"));
    }
    let build = |pattern: &str| {
        RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| error.to_string())
    };
    let pattern = translate(pattern)?;
    // Without this check, `a)(b` would become valid inside the parentheses.
    build(&pattern)?;
    build(&format!("^(?:{pattern})$"))
}

fn translate(mut rest: &str) -> Result<String, String> {
    let mut output = String::with_capacity(rest.len());
    let (mut in_class, mut after_repetition) = (false, false);
    while let Some(first) = rest.chars().next() {
        let repetition = if in_class { None } else { repetition_length(rest)? };
        if repetition.is_some() && after_repetition {
            return Err("a repetition operator follows another".to_owned());
        }
        after_repetition = repetition.is_some();
        let verbatim = match first {
            '\\' => {
                rest = translate_escape(&rest[1..], in_class, &mut output)?;
                continue;
            }
            '[' if !in_class => {
                in_class = true;
                ["[^]", "[^", "[]"].into_iter().find(|start| rest.starts_with(start)).map_or(1, str::len)
            }
            '[' if rest.starts_with("[:") => rest.find(":]").map_or(1, |end| end + 2),
            ']' if in_class => {
                in_class = false;
                1
            }
            '[' | '{' | '&' | '~' if repetition.is_none() => {
                output.push('\\');
                1
            }
            _ => repetition.unwrap_or(first.len_utf8()),
        };
        output.push_str(&rest[..verbatim]);
        rest = &rest[verbatim..];
    }
    Ok(output)
}

/// The length of the repetition operator at the start of `text`. A brace that begins none is a literal.
fn repetition_length(text: &str) -> Result<Option<usize>, String> {
    let length = if text.starts_with(['*', '+', '?']) {
        1
    } else {
        let Some((counts, _)) = text.strip_prefix('{').and_then(|text| text.split_once('}')) else { return Ok(None) };
        let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
        if min.is_empty() || !min.bytes().chain(max.bytes()).all(|byte| byte.is_ascii_digit()) {
            return Ok(None);
        }
        if [min, max]
            .iter()
            .any(|count| !count.is_empty() && !count.parse().is_ok_and(|count: u32| count <= REPEAT_MAX))
        {
            return Err(format!("a repetition count exceeds {REPEAT_MAX}"));
        }
        counts.len() + 2
    };
    Ok(Some(length + usize::from(text[length..].starts_with('?'))))
}

/// Translates what follows a backslash, and returns the text after it.
fn translate_escape<'a>(text: &'a str, in_class: bool, output: &mut String) -> Result<&'a str, String> {
    let (letter, rest) = split_first(text);
    let braced = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
    match (letter, braced) {
        ("Q", _) => {
            let (literal, rest) = rest.split_once("\\E").unwrap_or((rest, ""));
            output.push_str(&regex_lite::escape(literal));
            Ok(rest)
        }
        ("p" | "P", _) => {
            let (name, rest) = braced.unwrap_or_else(|| split_first(rest));
            let class = match name {
                "L" | "Latin" => "alpha",
                "Lu" => "upper",
                "Ll" => "lower",
                "N" | "Nd" => "digit",
                "P" => "punct",
                _ => return Err("only the Unicode classes L, Lu, Ll, N, Nd, P and Latin are supported".to_owned()),
            };
            let class = format!("[:{}{class}:]", if letter == "P" { "^" } else { "" });
            output.push_str(&if in_class { class } else { format!("[{class}]") });
            Ok(rest)
        }
        ("x", Some((digits, rest))) => {
            output.extend(["\\x{", digits, "}"]);
            Ok(rest)
        }
        _ => {
            output.extend(["\\", letter]);
            Ok(rest)
        }
    }
}

fn split_first(text: &str) -> (&str, &str) {
    text.split_at(text.chars().next().map_or(0, char::len_utf8))
}
