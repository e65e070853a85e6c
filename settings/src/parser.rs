//! Parsers of values. Each also describes its values, so that a range or a list of choices is written once.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use crate::{Change, Description, Form, Kind, Show};

type Parse<T> = Box<dyn Fn(&str) -> Option<T> + Send + Sync>;

/// Converts between text and `T`. Surrounding whitespace is ignored unless the parser is [`verbatim`](Self::verbatim).
#[must_use]
pub struct Parser<T> {
    pub(crate) description: Description,
    pub(crate) parse: Parse<T>,
    pub(crate) show: Show<T>,
}

fn describe(kind: Kind, expected: &str) -> Description {
    Description {
        name: "",
        kind,
        form: if kind == Kind::List { Form::List(',') } else { Form::Single },
        expected: expected.to_owned(),
        range: None,
        default: "",
        documentation: "",
        change: Change::AtStart,
        fallbacks: &[],
        reported: None,
        condition: None,
        is_deferred: false,
        is_verbatim: false,
    }
}

impl<T: 'static> Parser<T> {
    /// A parser whose values are shown as empty text.
    pub fn new(kind: Kind, expected: &str, parse: impl Fn(&str) -> Option<T> + Send + Sync + 'static) -> Self {
        Self { description: describe(kind, expected), parse: Box::new(parse), show: Arc::new(|_| None) }
    }

    /// Sets the function that shows a value.
    pub fn shown(self, show: fn(&T) -> String) -> Self {
        Self { show: Arc::new(move |value| Some(show(value))), ..self }
    }

    /// Replaces the type that the manual and DescribeConfigs report.
    pub fn kind(mut self, kind: Kind) -> Self {
        self.description.kind = kind;
        if kind == Kind::List { self.form(Form::List(',')) } else { self }
    }

    /// Declares how the values are written. A [`Kind::List`] has commas unless this replaces them.
    pub fn form(mut self, form: Form) -> Self {
        self.description.form = form;
        self
    }

    /// Replaces the description of the valid values.
    pub fn expecting(mut self, expected: &str) -> Self {
        expected.clone_into(&mut self.description.expected);
        self
    }

    /// Describes the valid values differently in errors than in the manual.
    pub fn reporting(mut self, expected: &'static str) -> Self {
        self.description.reported = Some(expected);
        self
    }

    /// Accepts only texts that satisfy a condition.
    pub fn matching(mut self, condition: fn(&str) -> bool) -> Self {
        self.description.condition = Some(condition);
        self
    }

    /// Leaves the range and the condition to [`invalid_value`](crate::Setting::invalid_value), which also covers a
    /// public field that a caller has assigned directly.
    pub fn deferred(mut self) -> Self {
        self.description.is_deferred = true;
        self
    }

    /// Keeps surrounding whitespace.
    pub fn verbatim(mut self) -> Self {
        self.description.is_verbatim = true;
        self
    }

    /// Converts the values. They are then shown as empty text.
    pub fn map<U: 'static>(self, convert: fn(T) -> U) -> Parser<U> {
        let Self { description, parse, .. } = self;
        Parser { description, parse: Box::new(move |text| parse(text).map(convert)), show: Arc::new(|_| None) }
    }

    /// For a field that is `None` until the setting is given.
    pub fn optional(self) -> Parser<Option<T>> {
        let Self { description, parse, show } = self;
        let show: Show<Option<T>> = Arc::new(move |value| show(value.as_ref()?));
        Parser { description, parse: Box::new(move |text| parse(text).map(Some)), show }
    }

    /// For a field in which `word` stands for `None`. The range and the condition apply to all other texts.
    pub fn or_none(self, word: &'static str) -> Parser<Option<T>> {
        let Self { description: inner, parse, show } = self;
        Parser {
            description: Description { range: None, condition: None, ..inner.clone() },
            parse: Box::new(move |text| if text == word { Some(None) } else { parse(inner.admit(text)?).map(Some) }),
            show: Arc::new(move |value| value.as_ref().map_or_else(|| Some(word.to_owned()), |value| show(value))),
        }
    }
}

impl<T: TryInto<u64> + 'static> Parser<T> {
    /// Reads the number as a multiple of `unit_ms` milliseconds.
    pub fn duration(self, unit_ms: u64) -> Parser<Duration> {
        let Self { description, parse, .. } = self;
        let millis = move |text: &str| parse(text)?.try_into().ok()?.checked_mul(unit_ms);
        Parser {
            description,
            parse: Box::new(move |text| millis(text).map(Duration::from_millis)),
            show: Arc::new(move |time| Some((time.as_millis() / u128::from(unit_ms)).to_string())),
        }
    }
}

/// Any text.
pub fn text(expected: &str) -> Parser<String> {
    Parser::new(Kind::Text, expected, |text| Some(text.to_owned())).shown(String::clone)
}

/// Any text, which is never shown.
pub fn password(expected: &str) -> Parser<String> {
    Parser::new(Kind::Password, expected, |text| Some(text.to_owned()))
}

/// A whole number in a range. It is an int if the range ends within 32 bits, and otherwise a long.
pub fn number<T: FromStr + Display + 'static>(range: RangeInclusive<i128>) -> Parser<T> {
    let kind = if *range.end() <= i128::from(i32::MAX) { Kind::Int } else { Kind::Long };
    let expected = format!("a whole number from {} to {}", range.start(), range.end());
    let mut parser = Parser::new(kind, &expected, |text| text.parse().ok()).shown(T::to_string);
    parser.description.range = Some(range);
    parser
}

/// An int or a long with only a lower bound.
pub fn at_least<T: FromStr + Display + 'static>(kind: Kind, min: i128) -> Parser<T> {
    let max = if kind == Kind::Int { i32::MAX.into() } else { i64::MAX.into() };
    number(min..=max).expecting(&format!("a whole number of at least {min}"))
}

/// `true` or `false`, in any letter case.
pub fn boolean() -> Parser<bool> {
    choice_in_any_case(&[("true", true), ("false", false)]).kind(Kind::Boolean)
}

/// `true` or `false`, in lower case.
pub fn exact_boolean() -> Parser<bool> {
    choice(&[("true", true), ("false", false)]).kind(Kind::Boolean)
}

/// One of two or more words.
pub fn choice<T: Copy + PartialEq + Send + Sync + 'static>(choices: &[(&'static str, T)]) -> Parser<T> {
    one_of(choices, |word, text| word == text)
}

/// One of two or more words, in any letter case.
pub fn choice_in_any_case<T: Copy + PartialEq + Send + Sync + 'static>(choices: &[(&'static str, T)]) -> Parser<T> {
    one_of(choices, str::eq_ignore_ascii_case)
}

fn one_of<T: Copy + PartialEq + Send + Sync + 'static>(
    choices: &[(&'static str, T)],
    is_equal: fn(&str, &str) -> bool,
) -> Parser<T> {
    let (words, values): (Vec<_>, Vec<_>) = choices.iter().copied().unzip();
    let Parser { description, parse, show } = word_index(words, is_equal);
    let shown = values.clone();
    Parser {
        description,
        parse: Box::new(move |text| Some(values[parse(text)?])),
        show: Arc::new(move |value| show(&shown.iter().position(|known| known == value)?)),
    }
}

/// The part of a choice that is compiled only once.
fn word_index(words: Vec<&'static str>, is_equal: fn(&str, &str) -> bool) -> Parser<usize> {
    let (shown, last) = (words.clone(), words.len() - 1);
    Parser {
        description: Description {
            form: Form::Choice,
            ..describe(Kind::Text, &format!("{} or {}", words[..last].join(", "), words[last]))
        },
        parse: Box::new(move |text| words.iter().position(|word| is_equal(word, text))),
        show: Arc::new(move |index| Some(shown[*index].to_owned())),
    }
}
