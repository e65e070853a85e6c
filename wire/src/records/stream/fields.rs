//! The fields of one record, parsed from a slice or across the refills of a decoder's buffer.
//!
//! Every produced record passes through here, so the parser is inlined even in a build for size.

use super::StreamError;
use crate::DecodeError;
use crate::records::decoder::Input;

/// A variable-length field of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// The record's key.
    Key,
    /// The record's value.
    Value,
    /// The key of a header.
    HeaderKey,
    /// The value of the header whose key came last.
    HeaderValue,
}

/// A part of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FieldChunk<'a> {
    /// The field that the chunk belongs to.
    pub field: Field,
    /// The declared length of the whole field in bytes.
    pub length: usize,
    /// The position of this chunk in the field.
    pub position: usize,
    /// The chunk's bytes.
    pub bytes: &'a [u8],
}

impl FieldChunk<'_> {
    /// Whether this chunk ends its field.
    #[must_use]
    pub fn is_last(&self) -> bool {
        self.position + self.bytes.len() == self.length
    }
}

pub(super) struct Fields {
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) key_bytes: Option<usize>,
    pub(super) value_bytes: Option<usize>,
    pub(super) header_count: usize,
}

/// Reads everything that follows a record's length.
#[inline(always)]
pub(super) fn read(record: &mut impl Source, visit: &mut impl FnMut(FieldChunk<'_>)) -> Result<Fields, DecodeError> {
    record.byte()?;
    let timestamp_delta = record.varlong()?;
    let offset_delta = record.varint()?;
    let key_bytes = record.field(Field::Key, visit)?;
    let value_bytes = record.field(Field::Value, visit)?;
    let count = record.varint()?;
    let Ok(header_count) = usize::try_from(count) else { return Err(DecodeError::InvalidLength(i64::from(count))) };
    for _ in 0..header_count {
        if record.field(Field::HeaderKey, visit)?.is_none() {
            return Err(DecodeError::InvalidLength(-1));
        }
        record.field(Field::HeaderValue, visit)?;
    }
    Ok(Fields { timestamp_delta, offset_delta, key_bytes, value_bytes, header_count })
}

/// The bytes of one record.
pub(super) trait Source {
    fn byte(&mut self) -> Result<u8, DecodeError>;

    fn chunks(
        &mut self,
        field: Field,
        length: usize,
        visit: &mut impl FnMut(FieldChunk<'_>),
    ) -> Result<(), DecodeError>;

    /// A zigzag variable-length integer of at most `BITS` bits.
    #[inline(always)]
    fn zigzag<const BITS: u32>(&mut self) -> Result<i64, DecodeError> {
        let mut byte = self.byte()?;
        let (mut raw, mut shift) = (u64::from(byte & 0x7f), 7);
        while byte >= 0x80 {
            byte = self.byte()?;
            if shift + 7 > BITS && byte >> (BITS - shift) != 0 {
                return Err(DecodeError::VarintTooLong);
            }
            raw |= u64::from(byte & 0x7f) << shift;
            shift += 7;
        }
        Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<i32, DecodeError> {
        Ok(self.zigzag::<32>()? as i32)
    }

    #[inline(always)]
    fn varlong(&mut self) -> Result<i64, DecodeError> {
        self.zigzag::<64>()
    }

    /// Visits a length-prefixed field and returns its length; `None` if it is null.
    #[inline(always)]
    fn field(&mut self, field: Field, visit: &mut impl FnMut(FieldChunk<'_>)) -> Result<Option<usize>, DecodeError> {
        match self.varint()? {
            -1 => Ok(None),
            length @ ..-1 => Err(DecodeError::InvalidLength(i64::from(length))),
            length => {
                self.chunks(field, length as usize, visit)?;
                Ok(Some(length as usize))
            }
        }
    }
}

impl Source for &[u8] {
    #[inline(always)]
    fn byte(&mut self) -> Result<u8, DecodeError> {
        let [byte, rest @ ..] = *self else { return Err(DecodeError::Truncated { needed: 1, left: 0 }) };
        *self = rest;
        Ok(*byte)
    }

    #[inline(always)]
    fn chunks(
        &mut self,
        field: Field,
        length: usize,
        visit: &mut impl FnMut(FieldChunk<'_>),
    ) -> Result<(), DecodeError> {
        let Some((bytes, rest)) = self.split_at_checked(length) else {
            return Err(DecodeError::Truncated { needed: length, left: self.len() });
        };
        *self = rest;
        visit(FieldChunk { field, length, position: 0, bytes });
        Ok(())
    }
}

/// A record that is not wholly in the decoder's buffer.
pub(super) struct Spanning<'a> {
    input: &'a mut Input,
    left: usize,
    /// A failure of the decoder, which the parser sees as the end of the input.
    failure: Option<StreamError>,
}

impl<'a> Spanning<'a> {
    pub(super) fn new(input: &'a mut Input, size: usize) -> Self {
        Self { input, left: size, failure: None }
    }

    pub(super) fn left(&self) -> usize {
        self.left
    }

    /// Returns the decoder's failure, which takes precedence over the parser's.
    pub(super) fn finish(self) -> Result<(), StreamError> {
        self.failure.map_or(Ok(()), Err)
    }
}

impl Source for Spanning<'_> {
    fn byte(&mut self) -> Result<u8, DecodeError> {
        let mut byte = 0;
        self.chunks(Field::Value, 1, &mut |chunk| byte = chunk.bytes[0])?;
        Ok(byte)
    }

    fn chunks(
        &mut self,
        field: Field,
        length: usize,
        visit: &mut impl FnMut(FieldChunk<'_>),
    ) -> Result<(), DecodeError> {
        self.left = self.left.checked_sub(length).ok_or(DecodeError::Truncated { needed: length, left: self.left })?;
        if length == 0 {
            visit(FieldChunk { field, length, position: 0, bytes: &[] });
        }
        let mut position = 0;
        while position < length {
            let bytes = self.input.fill().unwrap_or_else(|failure| {
                self.failure = Some(failure);
                &[]
            });
            let count = bytes.len().min(length - position);
            if count == 0 {
                return Err(DecodeError::Truncated { needed: length, left: position });
            }
            visit(FieldChunk { field, length, position, bytes: &bytes[..count] });
            self.input.consume(count);
            position += count;
        }
        Ok(())
    }
}
