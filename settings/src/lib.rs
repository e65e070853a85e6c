//! The declaration of settings, the forms of addresses and durations, and the masking of secrets.
//!
//! A [`Setting`] is one row of a [`Table`]. It has a name, a [`Parser`] with the range and the secrecy, a default, the
//! field that stores the value, and a description. Constructors, `set` methods, DescribeConfigs, `pillion config`,
//! docs/configuration.md and [`masking`] all read that row.

pub mod address;
pub mod duration;
pub mod masking;
mod parser;

use std::ops::{Deref, RangeInclusive};
use std::sync::{Arc, LazyLock};

pub use parser::{Parser, at_least, boolean, choice, choice_in_any_case, exact_boolean, number, password, text};

/// The type of a setting's values, numbered as in DescribeConfigs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum Kind {
    /// true or false.
    Boolean = 1,
    /// Text.
    Text = 2,
    /// A 32-bit number.
    Int = 3,
    /// A 16-bit number.
    Short = 4,
    /// A 64-bit number.
    Long = 5,
    /// A fraction.
    Double = 6,
    /// Comma-separated texts.
    List = 7,
    /// Text that is never shown.
    Password = 9,
}

impl Kind {
    /// The name in the manual.
    pub fn name(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Text => "text",
            Self::Int => "int",
            Self::Short => "short",
            Self::Long => "long",
            Self::Double => "double",
            Self::List => "list",
            Self::Password => "password",
        }
    }
}

/// The way in which a value is written, where that matters before it is parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// One value.
    Single,
    /// One of several words.
    Choice,
    /// The path of a file or a directory.
    Path,
    /// Entries with this separator between them.
    List(char),
    /// Regular expressions for names, with commas between them. A wrong entry matches nothing, and causes no error.
    Patterns,
    /// A program and its arguments.
    Command,
}

/// The time at which a changed value takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// At the next start.
    AtStart,
    /// Immediately, through Kafka's protocol or SIGHUP.
    AtRunTime,
    /// On SIGHUP.
    OnReload,
    /// Never: the value can be changed at run time, but it configures a part of Kafka that pillion does not have.
    Never,
}

/// The part of a row that does not depend on the configuration's type. Rows with the same name are equal.
#[derive(Debug, Clone)]
pub struct Description {
    /// The key.
    pub name: &'static str,
    /// The type of its values.
    pub kind: Kind,
    /// The way in which they are written.
    pub form: Form,
    /// The valid values, in words.
    pub expected: String,
    /// The range of a number.
    pub range: Option<RangeInclusive<i128>>,
    /// The default. It is empty if there is none, or if it depends on other settings.
    pub default: &'static str,
    /// The setting's effect.
    pub documentation: &'static str,
    /// The time at which a change takes effect.
    pub change: Change,
    /// The broker settings that apply if this one is not set, in order of precedence.
    pub fallbacks: &'static [&'static str],
    reported: Option<&'static str>,
    condition: Option<fn(&str) -> bool>,
    is_deferred: bool,
    is_verbatim: bool,
}

impl PartialEq for Description {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Description {}

impl Description {
    /// Whether the value must never be shown.
    pub fn is_secret(&self) -> bool {
        self.kind == Kind::Password
    }

    /// Whether the value can be changed without a restart.
    pub fn is_dynamic(&self) -> bool {
        self.change != Change::AtStart
    }

    /// The default, if there is one.
    pub fn default_value(&self) -> Option<&'static str> {
        Some(self.default).filter(|default| !default.is_empty())
    }

    /// The valid values, as an error message names them.
    pub fn reported(&self) -> &str {
        self.reported.unwrap_or(&self.expected)
    }

    fn accepts(&self, text: &str) -> bool {
        let is_within = |range: &RangeInclusive<i128>| text.parse().is_ok_and(|number| range.contains(&number));
        self.range.as_ref().is_none_or(is_within) && self.condition.is_none_or(|holds| holds(text))
    }

    /// The text to parse, unless the range or the condition rejects it.
    fn admit<'a>(&self, text: &'a str) -> Option<&'a str> {
        let text = if self.is_verbatim { text } else { text.trim() };
        (self.is_deferred || self.accepts(text)).then_some(text)
    }
}

/// The accessors of a field of type `T` in a configuration of type `C`. [`field!`] creates them.
pub struct Field<C, T> {
    /// Reads the field.
    pub get: fn(&C) -> &T,
    /// Writes the field.
    pub get_mut: fn(&mut C) -> &mut T,
}

/// The [`Field`] at a path, such as `field!(cluster.size)`.
#[macro_export]
macro_rules! field {
    ($($name:ident).+) => {
        $crate::Field { get: |config| &config.$($name).+, get_mut: |config| &mut config.$($name).+ }
    };
}

type Store<C, E> = Box<dyn Fn(&mut C, &str) -> Result<String, Option<E>> + Send + Sync>;
type Show<T> = Arc<dyn Fn(&T) -> Option<String> + Send + Sync>;

/// The declaration of one setting of the configuration `C`. `E` is the error of a [`custom`](Self::custom) row.
pub struct Setting<C, E = ()> {
    description: Description,
    store: Store<C, E>,
    show: Show<C>,
}

impl<C, E> Deref for Setting<C, E> {
    type Target = Description;

    fn deref(&self) -> &Description {
        &self.description
    }
}

impl<C: 'static, E: 'static> Setting<C, E> {
    /// A setting whose value is stored in a field.
    pub fn new<T: 'static>(
        name: &'static str,
        parser: Parser<T>,
        default: &'static str,
        Field { get, get_mut }: Field<C, T>,
        documentation: &'static str,
    ) -> Self {
        let Parser { description, parse, show } = parser;
        let written = Arc::clone(&show);
        Self {
            description: Description { name, default, documentation, ..description },
            store: Box::new(move |config, text| {
                *get_mut(config) = parse(text).ok_or(None)?;
                Ok(written(get(config)).unwrap_or_default())
            }),
            show: Arc::new(move |config| show(get(config))),
        }
    }

    /// A setting with its own errors or with several fields. `store` receives the name and the parsed value.
    pub fn custom<T: 'static>(
        name: &'static str,
        parser: Parser<T>,
        default: &'static str,
        store: fn(&mut C, &'static str, T) -> Result<(), E>,
        documentation: &'static str,
    ) -> Self {
        let Parser { description, parse, show } = parser;
        Self {
            description: Description { name, default, documentation, ..description },
            store: Box::new(move |config, text| {
                let value = parse(text).ok_or(None)?;
                let written = show(&value).unwrap_or_default();
                store(config, name, value).map(|()| written).map_err(Some)
            }),
            show: Arc::new(move |_| Some(default.to_owned())),
        }
    }

    /// A setting without a field. Its value is checked, and the caller keeps the text if it needs it.
    pub fn checked<T: 'static>(
        name: &'static str,
        parser: Parser<T>,
        default: &'static str,
        documentation: &'static str,
    ) -> Self {
        Self::custom(name, parser, default, |_, _, _| Ok(()), documentation)
    }

    /// The same setting in a configuration that contains `C`.
    pub fn nested<P: 'static>(&'static self, field: &Field<P, C>) -> Setting<P, E> {
        let Field { get, get_mut } = *field;
        Setting {
            description: self.description.clone(),
            store: Box::new(move |parent, text| (self.store)(get_mut(parent), text)),
            show: Arc::new(move |parent| (self.show)(get(parent))),
        }
    }

    /// Gives the setting another name, without fallbacks.
    #[must_use]
    pub fn renamed(self, name: &'static str) -> Self {
        Self { description: Description { name, fallbacks: &[], ..self.description }, ..self }
    }

    /// Sets [`Description::change`], which is [`Change::AtStart`] by default.
    #[must_use]
    pub fn applied(mut self, change: Change) -> Self {
        self.description.change = change;
        self
    }

    /// Sets [`Description::fallbacks`].
    #[must_use]
    pub fn or_else(mut self, fallbacks: &'static [&'static str]) -> Self {
        self.description.fallbacks = fallbacks;
        self
    }

    /// Parses and stores a value, and returns it in its normal form.
    ///
    /// # Errors
    /// `None` if the value is not one of [`Description::reported`], or else the error of a custom row.
    pub fn set(&self, config: &mut C, text: &str) -> Result<String, Option<E>> {
        (self.store)(config, self.admit(text).ok_or(None)?)
    }

    /// The value as text. It is empty if there is none, and the default for a row without a field.
    pub fn show(&self, config: &C) -> String {
        (self.show)(config).unwrap_or_default()
    }

    /// The stored value, if it fails a [deferred](Parser::deferred) check.
    pub fn invalid_value(&self, config: &C) -> Option<String> {
        (self.show)(config).filter(|value| self.is_deferred && !self.accepts(value))
    }
}

/// The settings of one configuration type, in the order of the manual. The rows are built on first use.
pub struct Table<C, E = ()>(LazyLock<Vec<Setting<C, E>>>);

impl<C: 'static, E: 'static> Table<C, E> {
    /// A table for a `static`.
    pub const fn new(rows: fn() -> Vec<Setting<C, E>>) -> Self {
        Self(LazyLock::new(rows))
    }

    /// The rows.
    pub fn rows(&self) -> std::slice::Iter<'_, Setting<C, E>> {
        self.0.iter()
    }

    /// The rows' descriptions.
    pub fn descriptions(&self) -> impl Iterator<Item = &Description> {
        self.rows().map(|row| &row.description)
    }

    /// The row with this name.
    pub fn find(&self, name: &str) -> Option<&Setting<C, E>> {
        self.rows().find(|row| row.name == name)
    }

    /// The rows for a configuration that contains `C`.
    pub fn nested<P: 'static>(&'static self, field: Field<P, C>) -> Vec<Setting<P, E>> {
        self.rows().map(|row| row.nested(&field)).collect()
    }

    /// Stores every default in a blank configuration.
    ///
    /// # Panics
    /// If a row rejects its own default.
    pub fn with_defaults(&self, mut blank: C) -> C {
        for row in self.rows().filter(|row| !row.default.is_empty()) {
            assert!(row.set(&mut blank, row.default).is_ok(), "the default of {} is not valid", row.name);
        }
        blank
    }
}
