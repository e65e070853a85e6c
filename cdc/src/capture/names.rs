//! Names of topics, schemas and fields, adjusted as Debezium adjusts them.

/// Kafka's limit on the length of a topic's name.
const TOPIC_LENGTH_MAX: usize = 249;

/// `schema.name.adjustment.mode` or `field.name.adjustment.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Adjustment {
    None,
    /// A character that Avro does not allow becomes `_`.
    Avro,
    /// Such a character, and `_` itself, becomes `_u` and its UTF-16 code in hexadecimal.
    AvroUnicode,
}

impl Adjustment {
    pub(super) fn schema_name(self, name: &str) -> String {
        self.adjust(name, true)
    }

    pub(super) fn field_name(self, name: &str) -> String {
        self.adjust(name, false)
    }

    fn adjust(self, name: &str, allows_dots: bool) -> String {
        let mut adjusted = String::with_capacity(name.len());
        for (index, character) in name.char_indices() {
            let may_follow = character.is_ascii_digit() || (allows_dots && character == '.');
            match self {
                Adjustment::None => adjusted.push(character),
                _ if character.is_ascii_alphabetic() || (index > 0 && may_follow) => adjusted.push(character),
                Adjustment::Avro if character.is_ascii_digit() => adjusted.extend(['_', character]),
                Adjustment::Avro => adjusted.extend(std::iter::repeat_n('_', character.len_utf16())),
                Adjustment::AvroUnicode => {
                    for unit in character.encode_utf16(&mut [0; 2]) {
                        // Debezium pads only codes of one or two digits, and always with two zeroes.
                        adjusted.push_str(&format!("_u{}{unit:x}", if *unit < 0x100 { "00" } else { "" }));
                    }
                }
            }
        }
        adjusted
    }
}

/// `name` with `_` for each UTF-16 unit that Kafka does not allow in a topic's name, cut to the longest legal length.
pub(super) fn sanitized_topic(name: &str) -> String {
    let legal = |unit: u16| char::from_u32(unit.into()).filter(|c| c.is_ascii_alphanumeric() || ".-".contains(*c));
    name.encode_utf16().take(TOPIC_LENGTH_MAX).map(|unit| legal(unit).unwrap_or('_')).collect()
}
