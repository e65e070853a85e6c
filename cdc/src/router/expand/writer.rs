//! Writes a valid JSON document in the form of its [`Shape`], and stops at a size limit.

use std::fmt;
use std::marker::PhantomData;

use indexmap::IndexMap;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::budget::Exceeded;
use super::shape::{Name, Shape};
use crate::router::json;

/// Appends at most `bytes_max` bytes to `text`, or fails.
pub(super) fn write(text: &mut String, document: &str, shape: &Shape<'_>, bytes_max: usize) -> serde_json::Result<()> {
    text.reserve(document.len().min(bytes_max));
    let mut output = Output { end: text.len().saturating_add(bytes_max), text };
    Writer { output: &mut output, shape }.deserialize(&mut serde_json::Deserializer::from_str(document))
}

/// Text with a maximum length.
struct Output<'t> {
    text: &'t mut String,
    end: usize,
}

impl Output<'_> {
    fn require<E: Error>(&self, bytes: usize) -> Result<(), E> {
        if bytes > self.end - self.text.len() { Err(Exceeded.into_error()) } else { Ok(()) }
    }

    fn push<E: Error>(&mut self, text: &str) -> Result<(), E> {
        self.require(text.len())?;
        self.text.push_str(text);
        Ok(())
    }

    fn push_string<E: Error>(&mut self, text: &str) -> Result<(), E> {
        self.require(json::string_length(text) + 2)?;
        json::push_string(self.text, text);
        Ok(())
    }

    /// Writes one member of an object; a missing value is null.
    fn push_member<E: Error>(&mut self, name: &str, value: Option<&RawValue>, shape: &Shape<'_>) -> Result<(), E> {
        self.push_string(name)?;
        self.push(":")?;
        match value {
            Some(value) => Writer { output: self, shape }.deserialize(value).map_err(E::custom)?,
            None => self.push("null")?,
        }
        self.push(",")
    }

    /// Closes an array or an object, in place of the comma that follows its last element.
    fn close<E: Error>(&mut self, bracket: &str) -> Result<(), E> {
        if self.text.ends_with(',') {
            self.text.pop();
        }
        self.push(bracket)
    }
}

/// Writes the value that it deserializes. A value of another kind than its shape is written whole.
struct Writer<'w, 't, 'a> {
    output: &'w mut Output<'t>,
    shape: &'w Shape<'a>,
}

impl<'de> DeserializeSeed<'de> for Writer<'_, '_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Writer<'_, '_, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.output.push("null")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.output.push(if value { "true" } else { "false" })
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<(), E> {
        self.output.push(&number.to_string())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<(), E> {
        self.output.push(&number.to_string())
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<(), E> {
        self.output.push(&json::double_text(number))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.output.push_string(text)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let whole = Shape::Unsupported;
        let shape = if let Shape::Array(array) = self.shape { &array.items } else { &whole };
        self.output.push("[")?;
        while items.next_element_seed(Writer { output: &mut *self.output, shape })?.is_some() {
            self.output.push(",")?;
        }
        self.output.close("]")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        // The inference has accounted for a larger map of the same names, so this one is bounded too.
        let mut values = IndexMap::new();
        while let Some((name, value)) = members.next_entry_seed(Name, PhantomData::<&RawValue>)? {
            values.insert(name, value);
        }
        self.output.push("{")?;
        if let Shape::Object(object) = self.shape {
            for (name, shape) in &object.members {
                self.output.push_member(name, values.get(&**name).copied(), shape)?;
            }
        } else {
            for (name, value) in &values {
                self.output.push_member(name, Some(value), &Shape::Unsupported)?;
            }
        }
        self.output.close("}")
    }
}
