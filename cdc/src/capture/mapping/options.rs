//! The options that choose how a PostgreSQL type is represented. They have Debezium's names and defaults.

use crate::capture::json::DecimalFormat;
use crate::router::OptionError;

/// `decimal.handling.mode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum DecimalMode {
    #[default]
    Precise,
    Double,
    String,
}

/// `time.precision.mode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TimeMode {
    #[default]
    Adaptive,
    AdaptiveTimeMicroseconds,
    Connect,
    IsoString,
    Microseconds,
    Nanoseconds,
}

/// `binary.handling.mode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum BinaryMode {
    #[default]
    Bytes,
    Base64,
    Base64UrlSafe,
    Hex,
}

/// The type modes of a connector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TypeOptions {
    pub(super) decimal: DecimalMode,
    pub(super) time: TimeMode,
    pub(super) binary: BinaryMode,
    pub(super) is_interval_string: bool,
    pub(super) is_hstore_map: bool,
    pub(super) money_fraction_digits: u8,
    pub(crate) decimal_format: DecimalFormat,
}

impl Default for TypeOptions {
    fn default() -> TypeOptions {
        TypeOptions {
            decimal: DecimalMode::default(),
            time: TimeMode::default(),
            binary: BinaryMode::default(),
            is_interval_string: false,
            is_hstore_map: false,
            money_fraction_digits: 2,
            decimal_format: DecimalFormat::default(),
        }
    }
}

impl TypeOptions {
    /// Sets one option and returns whether `name` is one of these. As in Debezium, values ignore case.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<bool, OptionError> {
        let invalid = |expected| Err(OptionError::Value { name: name.to_owned(), value: value.to_owned(), expected });
        match (name, value.trim().to_ascii_lowercase().as_str()) {
            ("decimal.handling.mode", "precise") => self.decimal = DecimalMode::Precise,
            ("decimal.handling.mode", "double") => self.decimal = DecimalMode::Double,
            ("decimal.handling.mode", "string") => self.decimal = DecimalMode::String,
            ("decimal.handling.mode", _) => return invalid("precise, double or string"),
            ("time.precision.mode", "adaptive") => self.time = TimeMode::Adaptive,
            ("time.precision.mode", "adaptive_time_microseconds") => self.time = TimeMode::AdaptiveTimeMicroseconds,
            ("time.precision.mode", "connect") => self.time = TimeMode::Connect,
            ("time.precision.mode", "isostring") => self.time = TimeMode::IsoString,
            ("time.precision.mode", "microseconds") => self.time = TimeMode::Microseconds,
            ("time.precision.mode", "nanoseconds") => self.time = TimeMode::Nanoseconds,
            ("time.precision.mode", _) => {
                return invalid(
                    "adaptive, adaptive_time_microseconds, connect, isostring, microseconds or nanoseconds",
                );
            }
            ("binary.handling.mode", "bytes") => self.binary = BinaryMode::Bytes,
            ("binary.handling.mode", "base64") => self.binary = BinaryMode::Base64,
            ("binary.handling.mode", "base64-url-safe") => self.binary = BinaryMode::Base64UrlSafe,
            ("binary.handling.mode", "hex") => self.binary = BinaryMode::Hex,
            ("binary.handling.mode", _) => return invalid("bytes, base64, base64-url-safe or hex"),
            ("interval.handling.mode", mode @ ("numeric" | "string")) => self.is_interval_string = mode == "string",
            ("interval.handling.mode", _) => return invalid("numeric or string"),
            ("hstore.handling.mode", mode @ ("json" | "map")) => self.is_hstore_map = mode == "map",
            ("hstore.handling.mode", _) => return invalid("json or map"),
            ("money.fraction.digits", digits) => match digits.parse() {
                Ok(digits @ 0..=10) => self.money_fraction_digits = digits,
                _ => return invalid("a number from 0 to 10"),
            },
            ("decimal.format", "base64") => self.decimal_format = DecimalFormat::Base64,
            ("decimal.format", "numeric") => self.decimal_format = DecimalFormat::Numeric,
            ("decimal.format", _) => return invalid("base64 or numeric"),
            _ => return Ok(false),
        }
        Ok(true)
    }
}
