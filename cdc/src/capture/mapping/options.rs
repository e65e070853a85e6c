//! The options that choose how a PostgreSQL type is represented. They have Debezium's names and defaults.

use pillion_settings::{Setting, Table, choice_in_any_case as any_case, field, number};

use crate::capture::json::DecimalFormat;
use crate::router::OptionError;
use crate::router::value::{BinaryMode, TypeModes};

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

/// The type modes of a connector. `Default` is a blank value, to which [`SETTINGS`] adds the defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TypeOptions {
    pub(super) decimal: DecimalMode,
    pub(super) time: TimeMode,
    pub(super) binary: BinaryMode,
    pub(super) is_interval_string: bool,
    pub(super) is_hstore_map: bool,
    /// Whether an infinite `timestamp` in ISO form is `infinity`, instead of Debezium's date in the year 294247.
    pub(crate) names_infinity: bool,
    pub(super) money_fraction_digits: u8,
    pub(crate) decimal_format: DecimalFormat,
}

impl TypeOptions {
    /// The modes that apply to an outbox.
    pub(crate) fn for_router(&self) -> TypeModes {
        TypeModes {
            binary: self.binary,
            has_double_decimals: self.decimal == DecimalMode::Double,
            has_connect_timestamps: self.time == TimeMode::Connect,
        }
    }
}

type Row = Setting<TypeOptions, OptionError>;

/// As in Debezium, values ignore case.
#[rustfmt::skip]
pub(crate) static SETTINGS: Table<TypeOptions, OptionError> = Table::new(|| vec![
    Row::new("decimal.handling.mode", any_case(&[("precise", DecimalMode::Precise), ("double", DecimalMode::Double), ("string", DecimalMode::String)]),
        "", field!(decimal), "the form of numeric and money values; default: precise"),
    Row::new("time.precision.mode", any_case(&TIME_MODES), "", field!(time),
        "the form of dates, times and timestamps without a time zone; default: adaptive"),
    Row::new("interval.handling.mode", any_case(&[("numeric", false), ("string", true)]),
        "numeric", field!(is_interval_string), "the form of intervals: microseconds or ISO 8601 text"),
    Row::new("binary.handling.mode", any_case(&BINARY_MODES), "bytes", field!(binary), "the form of bytea values"),
    Row::new("hstore.handling.mode", any_case(&[("json", false), ("map", true)]), "json", field!(is_hstore_map),
        "the form of hstore values"),
    Row::new("money.fraction.digits", number(0..=10).expecting("0 to 10").reporting("a number from 0 to 10"),
        "2", field!(money_fraction_digits), "the scale of money values"),
    Row::new("decimal.format", any_case(&[("base64", DecimalFormat::Base64), ("numeric", DecimalFormat::Numeric)]),
        "base64", field!(decimal_format), "the JSON form of a precise decimal in a value, as in Kafka's JsonConverter"),
]);

const TIME_MODES: [(&str, TimeMode); 6] = [
    ("adaptive", TimeMode::Adaptive),
    ("adaptive_time_microseconds", TimeMode::AdaptiveTimeMicroseconds),
    ("connect", TimeMode::Connect),
    ("isostring", TimeMode::IsoString),
    ("microseconds", TimeMode::Microseconds),
    ("nanoseconds", TimeMode::Nanoseconds),
];

const BINARY_MODES: [(&str, BinaryMode); 4] = [
    ("bytes", BinaryMode::Bytes),
    ("base64", BinaryMode::Base64),
    ("base64-url-safe", BinaryMode::Base64UrlSafe),
    ("hex", BinaryMode::Hex),
];
