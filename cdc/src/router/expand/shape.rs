//! The schema that Debezium infers from a JSON document, computed while the document is parsed.
//!
//! The items of an array are merged one by one, so memory depends on the distinct members, not on the number of items.

use std::borrow::Cow;
use std::fmt;

use indexmap::IndexMap;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::budget::{Budget, Exceeded, Reservation};
use crate::router::options::JsonNull;

/// Heap bytes of an array's shape, the allocator's overhead included.
const ARRAY_BYTES: usize = 48;
/// Heap bytes of an object's shape without its members, the map's smallest allocation included.
const OBJECT_BYTES: usize = 256;
/// Heap bytes of one member without its name, the map's spare capacity included.
const MEMBER_BYTES: usize = 80;

/// The schema of a value. It borrows from the document and from the budget.
pub(super) enum Shape<'a> {
    /// A value that is omitted as a member: an empty array, or a null that is ignored.
    Omitted,
    /// Debezium has no schema for the value.
    Unsupported,
    /// A null that `optional_bytes` keeps.
    Null,
    /// A boolean, a number or a string.
    Plain(Type),
    Array(Box<ArrayShape<'a>>),
    Object(Box<ObjectShape<'a>>),
}

pub(super) struct ArrayShape<'a> {
    pub(super) items: Shape<'a>,
    _reservation: Reservation<'a>,
}

pub(super) struct ObjectShape<'a> {
    /// In the order of their first appearance.
    pub(super) members: IndexMap<Cow<'a, str>, Shape<'a>>,
    reservation: Reservation<'a>,
}

/// The types that one array must not mix.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Null,
    Boolean,
    Integer32,
    Integer64,
    Double,
    String,
    Array,
    Object,
}

impl Type {
    /// The name of a plain type in a schema.
    pub(super) fn name(self) -> &'static str {
        match self {
            Type::Boolean => "boolean",
            Type::Integer32 => "int32",
            Type::Integer64 => "int64",
            Type::Double => "double",
            _ => "string",
        }
    }
}

fn plain<'a>(kind: Type) -> (Type, Shape<'a>) {
    (kind, Shape::Plain(kind))
}

/// Validates `text` and returns its schema, or `None` if Debezium has none for it.
pub(super) fn infer<'a>(text: &'a str, nulls: JsonNull, budget: &'a Budget) -> serde_json::Result<Option<Shape<'a>>> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let (_, shape) = Inference { nulls, budget }.deserialize(&mut parser)?;
    parser.end()?;
    Ok((!matches!(shape, Shape::Omitted | Shape::Unsupported)).then_some(shape))
}

impl<'a> Shape<'a> {
    /// Adds the members that only `other` has.
    fn merge(&mut self, other: Shape<'a>) -> Result<(), Exceeded> {
        match (self, other) {
            (Shape::Object(object), Shape::Object(other)) => {
                for (name, member) in other.members {
                    match object.members.get_mut(&name) {
                        Some(shape) => shape.merge(member)?,
                        None => object.insert(name, member)?,
                    }
                }
            }
            (Shape::Array(array), Shape::Array(other)) => array.items.merge(other.items)?,
            (shape @ Shape::Null, other) => *shape = other,
            // A reader of the schema would truncate the wider number.
            (
                Shape::Plain(kind @ (Type::Integer32 | Type::Integer64)),
                Shape::Plain(wider @ (Type::Integer64 | Type::Double)),
            ) => *kind = wider,
            _ => {}
        }
        Ok(())
    }

    /// Extends the shape of an array's items by one more item of the same type.
    fn add_item(&mut self, kind: Type, item: Shape<'a>) -> Result<(), Exceeded> {
        match item {
            Shape::Unsupported if kind != Type::Array => *self = Shape::Unsupported,
            // Of the arrays in an array, Debezium checks only the first.
            Shape::Unsupported | Shape::Omitted => {}
            item => self.merge(item)?,
        }
        Ok(())
    }
}

impl<'a> ObjectShape<'a> {
    /// A repeated name keeps its first position and its last value.
    fn insert(&mut self, name: Cow<'a, str>, shape: Shape<'a>) -> Result<(), Exceeded> {
        let name_bytes = if matches!(name, Cow::Owned(_)) { 32 + name.len() } else { 0 };
        if self.members.insert(name, shape).is_none() {
            self.reservation.grow(MEMBER_BYTES + name_bytes)?;
        }
        Ok(())
    }
}

/// Deserializes a value into its type and shape.
#[derive(Clone, Copy)]
struct Inference<'a> {
    nulls: JsonNull,
    budget: &'a Budget,
}

impl<'a> Inference<'a> {
    fn null(self) -> Shape<'a> {
        if self.nulls == JsonNull::OptionalBytes { Shape::Null } else { Shape::Omitted }
    }
}

impl<'a> DeserializeSeed<'a> for Inference<'a> {
    type Value = (Type, Shape<'a>);

    fn deserialize<D: Deserializer<'a>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for Inference<'a> {
    type Value = (Type, Shape<'a>);

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok((Type::Null, self.null()))
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self::Value, E> {
        Ok(plain(Type::Boolean))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
        Ok(plain(if i32::try_from(number).is_ok() { Type::Integer32 } else { Type::Integer64 }))
    }

    fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<Self::Value, E> {
        i64::try_from(number).map_or(Ok(plain(Type::Double)), |number| self.visit_i64(number))
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self::Value, E> {
        Ok(plain(Type::Double))
    }

    fn visit_str<E>(self, _: &str) -> Result<Self::Value, E> {
        Ok(plain(Type::String))
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let Some((mut kind, mut shape)) = items.next_element_seed(self)? else {
            return Ok((Type::Array, Shape::Omitted));
        };
        while let Some((item_kind, item)) = items.next_element_seed(self)? {
            match (kind, item_kind) {
                (_, Type::Null) => {}
                (Type::Null, _) => (kind, shape) = (item_kind, item),
                _ if kind != item_kind => shape = Shape::Unsupported,
                _ => shape.add_item(kind, item).map_err(Exceeded::into_error)?,
            }
        }
        if matches!(shape, Shape::Omitted | Shape::Unsupported) {
            return Ok((Type::Array, Shape::Unsupported));
        }
        let reservation = self.budget.reserve(ARRAY_BYTES).map_err(Exceeded::into_error)?;
        Ok((Type::Array, Shape::Array(Box::new(ArrayShape { items: shape, _reservation: reservation }))))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let reservation = self.budget.reserve(OBJECT_BYTES).map_err(Exceeded::into_error)?;
        let mut object = ObjectShape { members: IndexMap::new(), reservation };
        while let Some((name, (_, shape))) = members.next_entry_seed(Name, self)? {
            object.insert(name, shape).map_err(Exceeded::into_error)?;
        }
        if object.members.iter().any(|(name, shape)| name.is_empty() || matches!(shape, Shape::Unsupported)) {
            return Ok((Type::Object, Shape::Unsupported));
        }
        object.members.retain(|_, shape| !matches!(shape, Shape::Omitted));
        Ok((Type::Object, Shape::Object(Box::new(object))))
    }
}

/// Deserializes a member's name, and copies it only if it has escapes.
pub(super) struct Name;

impl<'de> DeserializeSeed<'de> for Name {
    type Value = Cow<'de, str>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for Name {
    type Value = Cow<'de, str>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a member's name")
    }

    fn visit_borrowed_str<E>(self, name: &'de str) -> Result<Self::Value, E> {
        Ok(Cow::Borrowed(name))
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        Ok(Cow::Owned(name.to_owned()))
    }
}
