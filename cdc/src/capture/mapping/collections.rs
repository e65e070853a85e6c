//! Arrays and `hstore`, whose text quotes elements in the same way.

use std::borrow::Cow;

use super::Problem;
use super::codec::Codec;
use crate::capture::json::{write_list, write_nested_string};
use crate::capture::value::Value;

/// Bounds the memory of one value, because an element takes 32 bytes for as little as two bytes of text.
const ELEMENTS_MAX: usize = 250_000;
/// The same for elements that have allocations of their own.
const LARGE_ELEMENTS_MAX: usize = 50_000;

/// The array whose text between the braces is `rest`.
pub(super) fn elements<'a>(
    mut rest: &'a str,
    element: &Codec,
    delimiter: u8,
    allows_null: bool,
) -> Result<Value<'a>, Problem> {
    if rest.starts_with('{') {
        return Err(Problem::Dimensions);
    }
    let is_small =
        matches!(element, Codec::Text | Codec::Boolean | Codec::Integer(_) | Codec::Float32 | Codec::Float64);
    let limit = if is_small { ELEMENTS_MAX } else { LARGE_ELEMENTS_MAX };
    let mut items = Vec::new();
    while !rest.is_empty() {
        if items.len() == limit {
            return Err(Problem::TooManyElements(limit));
        }
        items.push(match take_element(&mut rest, delimiter)? {
            None if allows_null => Value::Null,
            None => return Err(Problem::NullElement),
            Some(Cow::Borrowed(text)) => element.convert(text)?,
            Some(Cow::Owned(text)) => element.convert(&text)?.into_owned(),
        });
    }
    Ok(Value::Array(items))
}

/// Removes one element and the delimiter after it from the start of `rest`. NULL is `None`.
fn take_element<'a>(rest: &mut &'a str, delimiter: u8) -> Result<Option<Cow<'a, str>>, Problem> {
    let delimiter = char::from(delimiter);
    let Some(mut quoted) = rest.strip_prefix('"') else {
        let text;
        (text, *rest) = rest.split_once(delimiter).unwrap_or((rest, ""));
        return Ok((text != "NULL").then_some(text.into()));
    };
    let mut text = Cow::Borrowed("");
    loop {
        let at = memchr::memchr2(b'"', b'\\', quoted.as_bytes()).ok_or(Problem::Malformed)?;
        text += &quoted[..at];
        let mut after = quoted[at..].chars();
        if after.next() == Some('"') {
            *rest = after.as_str().strip_prefix(delimiter).unwrap_or(after.as_str());
            return Ok(Some(text));
        }
        text.to_mut().push(after.next().ok_or(Problem::Malformed)?);
        quoted = after.as_str();
    }
}

/// The value of `"a"=>"1", "b"=>NULL`.
pub(super) fn hstore(mut rest: &str, is_map: bool) -> Result<Value<'_>, Problem> {
    let mut entries = Vec::new();
    while !rest.is_empty() {
        if entries.len() == LARGE_ELEMENTS_MAX {
            return Err(Problem::TooManyElements(LARGE_ELEMENTS_MAX));
        }
        let key = take_element(&mut rest, b'=')?.ok_or(Problem::Malformed)?;
        rest = rest.strip_prefix('>').ok_or(Problem::Malformed)?;
        entries.push((key, take_element(&mut rest, b',')?.map_or(Value::Null, Value::String)));
        rest = rest.trim_start();
    }
    // Debezium writes the entries in the order of a Java `HashMap`.
    let buckets = (entries.len() * 4).div_ceil(3).next_power_of_two().max(16);
    entries.sort_by_cached_key(|(key, _)| {
        let hash = key.encode_utf16().fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
        (hash ^ hash >> 16) as usize % buckets
    });
    Ok(hstore_value(entries, is_map))
}

/// A map, or the text of a JSON object.
pub(super) fn hstore_value<'a>(entries: Vec<(Cow<'a, str>, Value<'a>)>, is_map: bool) -> Value<'a> {
    if is_map {
        return Value::Map(entries);
    }
    let mut json = Vec::new();
    write_list(*b"{}", entries, &mut json, |(key, value), json| {
        write_nested_string(&key, json);
        json.push(b':');
        match value {
            Value::String(text) => write_nested_string(&text, json),
            _ => json.extend_from_slice(b"null"),
        }
    });
    String::from_utf8(json).expect("JSON is UTF-8").into()
}
