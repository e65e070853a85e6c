//! Writes a [`Shape`] as the `schema` of Kafka Connect's `JsonConverter`.

use super::budget::Exceeded;
use super::shape::Shape;
use crate::router::converter::name_field;
use crate::router::json;

/// A struct is named after its path, which starts again inside nested arrays. Paths repeat in every struct below them,
/// so they count towards `bytes_max` too.
pub(super) fn write(text: &mut String, shape: &Shape<'_>, path: &str, bytes_max: usize) -> Result<(), Exceeded> {
    let bytes_max = bytes_max.checked_sub(path.len()).filter(|left| text.len() <= *left).ok_or(Exceeded)?;
    text.push_str(r#"{"type":"#);
    match shape {
        Shape::Array(array) => {
            text.push_str(r#""array","items":"#);
            write(text, &array.items, if matches!(array.items, Shape::Object(_)) { path } else { "" }, bytes_max)?;
        }
        Shape::Object(object) => {
            text.push_str(r#""struct","fields":["#);
            let dot = if path.is_empty() { "" } else { "." };
            for (index, (name, member)) in object.members.iter().enumerate() {
                text.push_str(if index == 0 { "" } else { "," });
                write(text, member, &format!("{path}{dot}{name}"), bytes_max)?;
                name_field(text, name);
            }
            text.push(']');
        }
        Shape::Plain(kind) => json::push_string(text, kind.name()),
        Shape::Null | Shape::Omitted | Shape::Unsupported => json::push_string(text, "bytes"),
    }
    text.push_str(r#","optional":true"#);
    if matches!(shape, Shape::Object(_)) && !path.is_empty() {
        text.push_str(r#","name":"#);
        json::push_string(text, path);
    }
    text.push('}');
    Ok(())
}
