//! Conversion of a database's text to UTF-8.
//!
//! The server fails a whole stream or query on one value that it cannot convert. So the connector reads a database that
//! is not UTF-8 without conversion and converts each value itself: an undecodable value is then one bad row. The
//! conversion table comes from the server, so the result is the same as the server's.

use std::collections::HashMap;

use bytes::Bytes;

use super::control::{ControlError, ask};
use super::pgoutput::Cell;
use super::sql::Client;

/// Lists `<hex of a character>=<its text>` for every non-ASCII character. The multibyte server encodings are all EUC.
const CHARACTERS: &str = "DO $$
DECLARE
  encoding CONSTANT text := current_setting('server_encoding');
  code text;
  converted bytea;
  found text[] := '{}';
BEGIN
  FOR code IN
    SELECT to_hex(a) FROM generate_series(128, 255) a WHERE encoding NOT LIKE 'EUC%'
    UNION ALL SELECT '8e' || to_hex(a) FROM generate_series(161, 254) a WHERE encoding LIKE 'EUC_J%'
    UNION ALL SELECT prefix || to_hex(a) || to_hex(b) FROM generate_series(161, 254) a, generate_series(161, 254) b,
      (SELECT '' UNION ALL SELECT '8f' WHERE encoding LIKE 'EUC_J%'
       UNION ALL SELECT '8e' || to_hex(plane) FROM generate_series(161, 167) plane WHERE encoding = 'EUC_TW') p (prefix)
      WHERE encoding LIKE 'EUC%'
  LOOP
    BEGIN
      converted := convert(decode(code, 'hex'), encoding, 'UTF8');
    EXCEPTION WHEN untranslatable_character OR character_not_in_repertoire THEN
      CONTINUE;
    END;
    found := array_append(found, code || '=' || encode(converted, 'hex'));
  END LOOP;
  PERFORM set_config('pillion.characters', array_to_string(found, ' '), true);
END $$;
SELECT current_setting('pillion.characters')";

/// A database's encoding.
#[derive(Debug, Default)]
pub(crate) enum Charset {
    #[default]
    Utf8,
    /// `SQL_ASCII`, which stores any bytes. Valid UTF-8 is accepted.
    Unchecked,
    /// Any other encoding: the text of each non-ASCII character, by its bytes as a big-endian number.
    Mapped(HashMap<u32, Box<str>>),
}

impl Charset {
    pub(crate) async fn load(client: &Client) -> Result<Charset, ControlError> {
        let encoding = ask(client, "SELECT current_setting('server_encoding')").await?;
        match encoding.first().and_then(|row| row.get(0)) {
            Some("UTF8") => return Ok(Charset::Utf8),
            Some("SQL_ASCII") => return Ok(Charset::Unchecked),
            _ => {}
        }
        let rows = ask(client, CHARACTERS).await?;
        let character = |pair: &str| {
            let (code, text) = pair.split_once('=')?;
            Some((u32::from_str_radix(code, 16).ok()?, String::from_utf8(hex::decode(text).ok()?).ok()?.into()))
        };
        let pairs = rows.first().and_then(|row| row.get(0)).unwrap_or_default().split(' ');
        Ok(Charset::Mapped(pairs.filter_map(character).collect()))
    }

    /// Whether the server's text needs no conversion or validation.
    pub(crate) fn is_utf8(&self) -> bool {
        matches!(self, Charset::Utf8)
    }

    /// Returns `None` if `bytes` are not text in this encoding.
    pub(crate) fn decode(&self, bytes: &[u8]) -> Option<String> {
        let Charset::Mapped(characters) = self else { return std::str::from_utf8(bytes).ok().map(str::to_owned) };
        let (mut text, mut code) = (String::with_capacity(bytes.len()), 0_u32);
        for byte in bytes {
            if code == 0 && byte.is_ascii() {
                text.push(char::from(*byte));
                continue;
            }
            // No character is a prefix of another, and none has more than four bytes.
            code = code.checked_mul(256)? | u32::from(*byte);
            if let Some(character) = characters.get(&code) {
                text.push_str(character);
                code = 0;
            }
        }
        (code == 0).then_some(text)
    }

    /// The length of the beginning of a value without the character that was cut in two, if there is one.
    pub(crate) fn whole_characters(&self, prefix: &[u8]) -> usize {
        let mut lengths = (prefix.len().saturating_sub(3)..=prefix.len()).rev();
        lengths.find(|length| self.decode(&prefix[..*length]).is_some()).unwrap_or(prefix.len())
    }

    /// Converts a name in the stream. An invalid one, of any table in the publication, must not end the stream.
    pub(crate) fn decode_name(&self, bytes: &[u8]) -> String {
        self.decode(bytes).unwrap_or_else(|| String::from_utf8_lossy(bytes).into_owned())
    }

    /// Converts a name for a command. A character that the encoding lacks stays as it is, and matches nothing.
    pub(crate) fn encode(&self, text: &str) -> Vec<u8> {
        let Charset::Mapped(characters) = self else { return text.into() };
        let mut bytes = Vec::with_capacity(text.len());
        for character in text.chars() {
            let own = character.to_string();
            match characters.iter().find(|(_, text)| !character.is_ascii() && ***text == *own) {
                Some((code, _)) => bytes.extend(code.to_be_bytes().into_iter().skip_while(|byte| *byte == 0)),
                None => bytes.extend(own.bytes()),
            }
        }
        bytes
    }

    /// Converts a row's values. An undecodable one becomes [`Cell::Binary`], which the router refuses.
    pub(crate) fn convert_row(&self, row: &mut [Cell]) {
        for cell in row {
            if let Cell::Text(bytes) = cell
                && !bytes.is_ascii()
            {
                *cell = self.decode(bytes).map_or_else(|| Cell::Binary(bytes.clone()), |text| Cell::Text(text.into()));
            }
        }
    }

    /// Converts an emitted message. One that was emitted as `bytea` may be UTF-8 already, and then stays as it is.
    pub(crate) fn convert_message(&self, content: &mut Bytes) {
        if std::str::from_utf8(content).is_err()
            && let Some(text) = self.decode(content)
        {
            *content = text.into();
        }
    }
}
