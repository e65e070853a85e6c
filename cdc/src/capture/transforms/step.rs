//! One transform, parsed from the options that it has in Kafka Connect.

use std::collections::BTreeMap;
use std::sync::Arc;

use regex_lite::Regex;

use super::fields::Edit;
use crate::capture::names::Adjustment;
use crate::router::{TopicRoute, TopicRouteError};

/// A transform's options by their names in Kafka Connect. `type` is the class without its package, and `topics` the
/// pattern of a TopicNameMatches predicate.
pub type TransformOptions = BTreeMap<String, String>;

/// An option, and the value that it expects.
type Problem = (&'static str, &'static str);

const REGEX: &str = "a regular expression without look-around or back-references";
const REPLACEMENT: &str = "a replacement in which each $1 or ${name} is a group of the regular expression";

#[derive(Debug)]
pub(super) struct Step {
    pub(super) action: Action,
    /// The pattern for topics, and whether it is negated.
    pub(super) predicate: Option<(String, bool)>,
    topics: Option<Regex>,
    /// The options without the predicate, as JSON.
    pub(super) text: String,
}

#[derive(Debug)]
pub(super) enum Action {
    /// The position of ExtractNewRecordState, whose options are settings of their own.
    Flatten,
    /// RegexRouter.
    Route(TopicRoute),
    /// ByLogicalTableRouter.
    Merge(Box<Merge>),
    /// MaskField or ReplaceField.
    Edit { is_key: bool, edit: Arc<Edit> },
}

#[derive(Debug)]
pub(super) struct Merge {
    pub(super) route: TopicRoute,
    /// The field that keeps the keys of different tables apart.
    pub(super) key_field: Option<String>,
    /// Derives that field's value from the former topic.
    pub(super) origin: Option<TopicRoute>,
    pub(super) schema_names: Adjustment,
}

/// Checks one element of `transform.chain`, and returns the options that its type does not have.
///
/// # Errors
/// The option that is missing or invalid, and the value that it expects.
pub fn check_transform(options: &TransformOptions) -> Result<Vec<String>, (&'static str, &'static str)> {
    Step::parse(options).map(|(_, unused)| unused)
}

impl Step {
    /// Also returns the options that the type does not have.
    pub(super) fn parse(options: &TransformOptions) -> Result<(Step, Vec<String>), Problem> {
        let mut options = Unread(options.clone());
        let (pattern, is_negated) = (options.take("topics"), options.boolean("negate", false)?);
        let whole = |pattern: &String| Regex::new(pattern).and_then(|_| Regex::new(&format!(r"\A(?:{pattern})\z")));
        let topics = pattern.as_ref().map(whole).transpose().map_err(|_| ("topics", REGEX))?;
        let text = serde_json::Value::from_iter(options.0.clone()).to_string();
        let action = match options.take("type").unwrap_or_default().as_str() {
            "ExtractNewRecordState" => Action::Flatten,
            "RegexRouter" => Action::Route(options.route("regex", "replacement")?),
            "ByLogicalTableRouter" => Action::Merge(Box::new(options.merge()?)),
            "MaskField$Value" => Action::Edit { is_key: false, edit: Arc::new(options.mask()?) },
            "ReplaceField$Value" => Action::Edit { is_key: false, edit: Arc::new(options.replace(false)?) },
            "ReplaceField$Key" => Action::Edit { is_key: true, edit: Arc::new(options.replace(true)?) },
            _ => {
                let expected = "RegexRouter, ByLogicalTableRouter, ExtractNewRecordState, MaskField$Value, \
                                ReplaceField$Value or ReplaceField$Key";
                return Err(("type", expected));
            }
        };
        let predicate = pattern.map(|pattern| (pattern, is_negated));
        Ok((Step { action, predicate, topics, text }, options.0.into_keys().collect()))
    }

    pub(super) fn applies(&self, topic: &str) -> bool {
        let predicate = self.topics.as_ref().zip(self.predicate.as_ref());
        predicate.is_none_or(|(topics, (_, is_negated))| topics.is_match(topic) != *is_negated)
    }

    /// The fields of a value that the step masks, excludes or renames.
    pub(super) fn value_fields(&self) -> Vec<&String> {
        match &self.action {
            Action::Edit { is_key: false, edit } => match &**edit {
                Edit::Mask { fields, .. } => fields.iter().collect(),
                Edit::Replace { exclude, renames, .. } => exclude.iter().chain(renames.keys()).collect(),
                Edit::Add { .. } => Vec::new(),
            },
            _ => Vec::new(),
        }
    }
}

/// The options that have not been read yet.
struct Unread(TransformOptions);

impl Unread {
    fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    fn boolean(&mut self, name: &'static str, default: bool) -> Result<bool, Problem> {
        self.take(name).map_or(Ok(default), |value| value.to_lowercase().parse().map_err(|_| (name, "true or false")))
    }

    fn list(&mut self, name: &str) -> Vec<String> {
        let list = self.take(name).unwrap_or_default();
        list.split(',').map(str::trim).filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
    }

    fn route(&mut self, regex: &'static str, replacement: &'static str) -> Result<TopicRoute, Problem> {
        let pattern = self.take(regex).ok_or((regex, REGEX))?;
        let text = self.take(replacement).ok_or((replacement, REPLACEMENT))?;
        TopicRoute::new(&pattern, &text).map_err(|error| match error {
            TopicRouteError::Regex { .. } => (regex, REGEX),
            _ => (replacement, REPLACEMENT),
        })
    }

    fn merge(&mut self) -> Result<Merge, Problem> {
        let route = self.route("topic.regex", "topic.replacement")?;
        let key_field = self.take("key.field.name").unwrap_or_else(|| "__dbz__physicalTableIdentifier".to_owned());
        let key_field = self.boolean("key.enforce.uniqueness", true)?.then_some(key_field);
        let has_origin = self.0.contains_key("key.field.regex");
        let origin = has_origin.then(|| self.route("key.field.regex", "key.field.replacement")).transpose()?;
        let schema_names = match self.take("schema.name.adjustment.mode").map(|mode| mode.to_lowercase()).as_deref() {
            None | Some("none") => Adjustment::None,
            Some("avro") => Adjustment::Avro,
            Some("avro_unicode") => Adjustment::AvroUnicode,
            Some(_) => return Err(("schema.name.adjustment.mode", "none, avro or avro_unicode")),
        };
        Ok(Merge { route, key_field, origin, schema_names })
    }

    fn mask(&mut self) -> Result<Edit, Problem> {
        let fields = self.list("fields");
        if fields.is_empty() {
            return Err(("fields", "comma-separated field names"));
        }
        Ok(Edit::Mask { fields, replacement: self.take("replacement") })
    }

    fn replace(&mut self, is_key: bool) -> Result<Edit, Problem> {
        let (include, exclude) = (self.list("include"), self.list("exclude"));
        if is_key && !(include.is_empty() && exclude.is_empty()) {
            let expected = "no list, because rows could share a key. Choose the key with message.key.columns";
            return Err((if include.is_empty() { "exclude" } else { "include" }, expected));
        }
        let rename = |entry: &String| {
            let (old, new) = entry.split_once(':').filter(|(_, new)| !new.is_empty() && !new.contains(':'))?;
            Some((old.to_owned(), new.to_owned()))
        };
        let renames = self.list("renames").iter().map(rename).collect::<Option<_>>();
        Ok(Edit::Replace { include, exclude, renames: renames.ok_or(("renames", "comma-separated old:new"))? })
    }
}
