//! Reads the datums that [`AvroEncoder`](super::AvroEncoder) writes.

use bytes::Buf;

use super::schema::union_branches;
use crate::capture::schema::{Kind, Schema};
use crate::capture::value::Value;

/// The most elements of one array or map.
const ELEMENTS_MAX: usize = 1 << 18;

/// Takes one value from the start of `bytes`; `None` if they are no value of `schema`.
pub(super) fn datum<'a>(schema: &Schema, bytes: &mut &'a [u8]) -> Option<Value<'a>> {
    if schema.is_optional && *union_branches(schema, true, false).get(usize::try_from(long(bytes)?).ok()?)? {
        return Some(Value::Null);
    }
    Some(match &schema.kind {
        Kind::Boolean => Value::Boolean(bytes.try_get_u8().ok()? != 0),
        Kind::Int16 | Kind::Int32 | Kind::Int64 => Value::Int(long(bytes)?),
        Kind::Float32 => Value::Float32(bytes.try_get_f32_le().ok()?),
        Kind::Float64 => Value::Float64(bytes.try_get_f64_le().ok()?),
        Kind::String => text(bytes)?.into(),
        Kind::Bytes => Value::Bytes(counted(bytes)?.into()),
        Kind::Array(element) => Value::Array(blocks(bytes, |bytes| datum(element, bytes))?),
        Kind::Map(value) => Value::Map(blocks(bytes, |bytes| Some((text(bytes)?.into(), datum(value, bytes)?)))?),
        Kind::Struct(fields) => {
            Value::Struct(fields.iter().map(|field| datum(&field.schema, bytes)).collect::<Option<_>>()?)
        }
    })
}

fn blocks<'a, T>(bytes: &mut &'a [u8], item: impl Fn(&mut &'a [u8]) -> Option<T>) -> Option<Vec<T>> {
    let mut items = Vec::new();
    loop {
        match usize::try_from(long(bytes)?).ok().filter(|count| *count <= ELEMENTS_MAX - items.len())? {
            0 => return Some(items),
            count => (0..count).try_for_each(|_| item(bytes).map(|item| items.push(item)))?,
        }
    }
}

fn text<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    std::str::from_utf8(counted(bytes)?).ok()
}

fn counted<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(long(bytes)?).ok()?;
    bytes.split_off(..length)
}

fn long(bytes: &mut &[u8]) -> Option<i64> {
    let length = bytes.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    let zigzag = bytes.split_off(..length)?.iter().rev().fold(0_u64, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
    Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}
