//! `numeric` and `money` under `decimal.handling.mode`.

use std::iter::repeat_n;

use bigdecimal::num_bigint::BigInt;
use bigdecimal::{BigDecimal, RoundingMode};

use super::Problem;
use super::options::{DecimalMode, TypeOptions};
use crate::capture::schema::{DECIMAL, Field, Kind, Schema};
use crate::capture::value::Value;

/// The conversion of one `numeric` or `money` column.
#[derive(Debug, Clone, Copy)]
pub(super) struct Decimal {
    mode: DecimalMode,
    /// `None` if each value has its own scale.
    scale: Option<usize>,
    is_money: bool,
}

impl Decimal {
    pub(super) fn numeric(modifier: i32, options: &TypeOptions) -> (Decimal, Schema) {
        // The modifier is 4 more than the precision in the upper half and a signed scale in the lowest 11 bits. A negative
        // scale is published as whole numbers with more digits. Debezium misreads -2 as a scale of 2046.
        let size = (modifier >= 4).then(|| {
            let (precision, scale) = ((modifier - 4) >> 16, (modifier - 4) << 21 >> 21);
            (precision - scale.min(0), usize::try_from(scale).unwrap_or(0))
        });
        let decimal = Decimal { mode: options.decimal, scale: size.map(|(_, scale)| scale), is_money: false };
        match (size, decimal.mode) {
            (Some((precision, _)), DecimalMode::Precise) => {
                (decimal, decimal.schema().with_parameter("connect.decimal.precision", precision))
            }
            _ => (decimal, decimal.schema()),
        }
    }

    pub(super) fn money(options: &TypeOptions) -> (Decimal, Schema) {
        let scale = Some(options.money_fraction_digits.into());
        let decimal = Decimal { mode: options.decimal, scale, is_money: true };
        (decimal, decimal.schema())
    }

    fn schema(self) -> Schema {
        match (self.mode, self.scale) {
            (DecimalMode::Double, _) => Schema::new(Kind::Float64),
            (DecimalMode::String, _) => Schema::new(Kind::String),
            (DecimalMode::Precise, Some(scale)) => Schema::logical(Kind::Bytes, DECIMAL).with_parameter("scale", scale),
            (DecimalMode::Precise, None) => {
                let fields =
                    vec![Field::new("scale", Schema::new(Kind::Int32)), Field::new("value", Schema::new(Kind::Bytes))];
                Schema::logical(Kind::Struct(fields), "io.debezium.data.VariableScaleDecimal")
                    .with_doc("Variable scaled decimal")
            }
        }
    }

    pub(super) fn convert(self, text: &str) -> Result<Value<'_>, Problem> {
        if self.is_money {
            return self.convert_money(text);
        }
        let (name, number) = match text {
            "NaN" => ("NAN", f64::NAN),
            "Infinity" => ("POSITIVE_INFINITY", f64::INFINITY),
            "-Infinity" => ("NEGATIVE_INFINITY", f64::NEG_INFINITY),
            _ => return self.convert_finite(text),
        };
        match self.mode {
            DecimalMode::Precise => Err(Problem::NotFinite),
            DecimalMode::Double => Ok(Value::Float64(number)),
            DecimalMode::String => Ok(name.into()),
        }
    }

    pub(super) fn zero(self) -> Value<'static> {
        self.convert_finite("0").expect("every scale holds zero")
    }

    /// Converts `-12.50`. The scale is adjusted to the column's, but no digit is rounded away.
    pub(super) fn convert_finite(self, text: &str) -> Result<Value<'_>, Problem> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (whole, printed) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        if whole.is_empty() || !whole.bytes().chain(printed.bytes()).all(|digit| digit.is_ascii_digit()) {
            return Err(Problem::Malformed);
        }
        let fraction = printed.trim_end_matches('0');
        let scale = self.scale.unwrap_or(fraction.len());
        let padding = scale.checked_sub(fraction.len()).ok_or(Problem::DecimalRange)?;
        let sign = &text[..text.len() - unsigned.len()];
        match self.mode {
            DecimalMode::Double => match text.parse::<f64>() {
                Ok(number) if number.is_finite() => Ok(Value::Float64(number)),
                _ => Err(Problem::DecimalRange),
            },
            DecimalMode::String if self.scale.is_none_or(|scale| scale == printed.len()) => Ok(text.into()),
            DecimalMode::String if scale == 0 => Ok(format!("{sign}{whole}").into()),
            DecimalMode::String => Ok(format!("{sign}{whole}.{fraction:0<scale$}").into()),
            DecimalMode::Precise => {
                let digits = whole.bytes().chain(fraction.bytes()).chain(repeat_n(b'0', padding));
                let bytes = unscaled(!sign.is_empty(), digits, whole.len() + scale).into();
                Ok(if self.scale.is_some() { bytes } else { Value::Struct(vec![Value::Int(scale as i64), bytes]) })
            }
        }
    }

    /// Only the precise mode rounds to `money.fraction.digits`, as in Debezium.
    fn convert_money(self, text: &str) -> Result<Value<'static>, Problem> {
        let scale = self.scale.unwrap_or_default();
        let amount = money_amount(text, scale).ok_or(Problem::Malformed)?;
        if self.mode == DecimalMode::Precise {
            let (unscaled, _) = amount.with_scale_round(scale as i64, RoundingMode::HalfUp).into_bigint_and_scale();
            return Ok(unscaled.to_signed_bytes_be().into());
        }
        Decimal { scale: None, ..self }.convert_finite(&amount.to_plain_string()).map(Value::into_owned)
    }
}

/// The integer that has `count` ASCII `digits`, in the fewest big-endian two's complement bytes.
fn unscaled(is_negative: bool, digits: impl Iterator<Item = u8>, count: usize) -> Vec<u8> {
    if count > i128::MAX.ilog10() as usize {
        let magnitude = BigInt::parse_bytes(&digits.collect::<Vec<u8>>(), 10).unwrap_or_default();
        return if is_negative { -magnitude } else { magnitude }.to_signed_bytes_be();
    }
    let magnitude = digits.fold(0, |number: i128, digit| number * 10 + i128::from(digit - b'0'));
    let number = if is_negative { -magnitude } else { magnitude };
    let sign_bits = number.leading_zeros().max(number.leading_ones());
    number.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec()
}

/// The amount of `-$1,234.56`, `(1.234,56 €)` or the text of any other `lc_monetary`.
fn money_amount(text: &str, fraction_digits: usize) -> Option<BigDecimal> {
    let is_digit = |character: char| character.is_ascii_digit();
    let number = text.trim_matches(|character| !is_digit(character));
    let head = number.trim_end_matches(is_digit);
    let scale = match number.len() - head.len() {
        _ if !head.ends_with(['.', ',']) => 0,
        // Three digits are a group of thousands in a currency without fractions, so the option has to decide.
        3 if fraction_digits == 0 || (fraction_digits < 3 && head.ends_with(',')) => 0,
        length => u8::try_from(length).ok()?,
    };
    let magnitude: i128 = number.chars().filter(|character| is_digit(*character)).collect::<String>().parse().ok()?;
    let is_negative = text.contains(['-', '(', '\u{2212}']);
    Some(BigDecimal::new(if is_negative { -magnitude } else { magnitude }.into(), scale.into()))
}
