//! Column masks: `column.mask.with.N.chars`, `column.mask.hash.v2.ALGORITHM.with.salt.SALT` and
//! `column.truncate.to.N.chars`.

use std::borrow::Cow;
use std::fmt;

use md5::{Digest, Md5};
use pillion_settings::masking;
use ring::digest;

use super::patterns::{Pattern, invalid};
use crate::router::OptionError;

const HASH_PREFIX: &str = "column.mask.hash.";
const SALT_MARKER: &str = ".with.salt.";
/// The longest fixed mask, in characters.
const FIXED_LENGTH_MAX: usize = 65_536;

/// The replacement of a column's values. Where several match a column, the one that sorts first applies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mask {
    /// This text, also in place of NULL.
    Fixed(String),
    /// The digest of the salt and the value, in hexadecimal.
    Hash(Algorithm, Salt),
    /// The first UTF-16 units of a string, or the first bytes of a binary value.
    Truncate(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Algorithm {
    Md5,
    Sha1,
    Sha256,
    Sha384,
    Sha512,
    Sha512To256,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Salt(String);

impl fmt::Debug for Salt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(masking::MASK)
    }
}

impl Mask {
    /// Parses an option's name; `None` if it is not that of a mask.
    fn parse(name: &str) -> Option<Result<Mask, &'static str>> {
        let length = |rest: &str| rest.strip_suffix(".chars")?.parse::<usize>().ok();
        if let Some(rest) = name.strip_prefix("column.truncate.") {
            let length = rest.strip_prefix("to.").and_then(length);
            return Some(length.map(Mask::Truncate).ok_or("the name column.truncate.to.N.chars"));
        }
        if let Some(rest) = name.strip_prefix(HASH_PREFIX) {
            return Some(Mask::parse_hash(rest));
        }
        let length = name.strip_prefix("column.mask.")?.strip_prefix("with.").and_then(length);
        let mask = length.filter(|length| *length <= FIXED_LENGTH_MAX).map(|length| Mask::Fixed("*".repeat(length)));
        Some(mask.ok_or("the name column.mask.with.N.chars, with N up to 65536"))
    }

    fn parse_hash(rest: &str) -> Result<Mask, &'static str> {
        let parts = rest.strip_prefix("v2.").and_then(|rest| rest.split_once(SALT_MARKER));
        let (algorithm, salt) = parts.filter(|(_, salt)| !salt.is_empty()).ok_or(
            "the name column.mask.hash.v2.ALGORITHM.with.salt.SALT; version 1 hashes Java objects and is not supported",
        )?;
        let algorithm = match &*algorithm.to_ascii_uppercase().replace('-', "") {
            "MD5" => Algorithm::Md5,
            "SHA" | "SHA1" => Algorithm::Sha1,
            "SHA256" => Algorithm::Sha256,
            "SHA384" => Algorithm::Sha384,
            "SHA512" => Algorithm::Sha512,
            "SHA512/256" => Algorithm::Sha512To256,
            _ => return Err("the algorithm MD5, SHA-1, SHA-256, SHA-384, SHA-512 or SHA-512/256 in the name"),
        };
        Ok(Mask::Hash(algorithm, Salt(salt.to_owned())))
    }

    /// The masked form of `text`. A hash is cut to `column_length`, so that it fits a column of the same type.
    pub(super) fn apply<'a>(&'a self, text: &'a str, column_length: usize) -> Cow<'a, str> {
        match self {
            Mask::Fixed(mask) => mask.into(),
            Mask::Hash(algorithm, salt) => {
                let mut hash = algorithm.hash(&salt.0, text);
                hash.truncate(column_length);
                hash.into()
            }
            Mask::Truncate(length) => {
                let mut units = 0;
                let end = text.find(|character: char| {
                    units += character.len_utf16();
                    units > *length
                });
                text[..end.unwrap_or(text.len())].into()
            }
        }
    }
}

impl Algorithm {
    fn hash(self, salt: &str, text: &str) -> String {
        let hexadecimal = |bytes: &[u8]| {
            let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
            digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
        };
        let mut context = digest::Context::new(match self {
            Algorithm::Md5 => return hexadecimal(&Md5::new().chain_update(salt).chain_update(text).finalize()),
            Algorithm::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Algorithm::Sha256 => &digest::SHA256,
            Algorithm::Sha384 => &digest::SHA384,
            Algorithm::Sha512 => &digest::SHA512,
            Algorithm::Sha512To256 => &digest::SHA512_256,
        });
        context.update(salt.as_bytes());
        context.update(text.as_bytes());
        hexadecimal(context.finish().as_ref())
    }
}

/// One mask option.
#[derive(Debug, Clone)]
pub(super) struct Rule {
    /// The option's name without its salt.
    pub(super) option: String,
    pub(super) columns: Vec<Pattern>,
    pub(super) mask: Mask,
}

/// All mask options.
#[derive(Debug, Clone, Default)]
pub(super) struct Masks {
    pub(super) rules: Vec<Rule>,
}

impl Masks {
    /// Sets a mask option; `None` if `name` is not one.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Option<Result<(), OptionError>> {
        let option = masking::option_without_salt(name).unwrap_or_else(|| name.to_owned());
        let mask = Mask::parse(name)?.map_err(|expected| invalid(&option, value, expected));
        Some(mask.and_then(|mask| {
            let columns = Pattern::list(&option, value)?;
            self.rules.retain(|rule| rule.mask != mask || rule.option != option);
            self.rules.push(Rule { option, columns, mask });
            self.rules.sort_by(|left, right| left.mask.cmp(&right.mask));
            Ok(())
        }))
    }

    /// The rule for the column `schema.table.column`.
    pub(super) fn rule(&self, column: &str) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.columns.iter().any(|pattern| pattern.matches(column)))
    }
}

/// Whether an option has the form of a mask, whose name holds its parameters.
pub fn is_mask(name: &str) -> bool {
    name.starts_with("column.mask.") || name.starts_with("column.truncate.")
}
