//! `transform.chain`: Kafka Connect's and Debezium's transforms that route topics, and that mask, remove or rename fields.
//!
//! They depend only on a record's topic and schema, so the chain runs once per topic and yields a [`Plan`]. The plan is
//! compiled into the templates, and a row costs no more than without it.

mod fields;
mod step;

use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) use fields::{FieldEdits, MaskError};
pub use step::{TransformOptions, check_transform};

use super::patterns::{Pattern, invalid};
use crate::router::OptionError;
use step::{Action, Step};

/// The transforms, in their order.
#[derive(Debug, Clone, Default)]
pub(super) struct Chain {
    steps: Arc<[Step]>,
    /// The fields that the steps name, each with a pattern for the columns of that name in any table.
    named_fields: Arc<[(String, Pattern)]>,
}

/// The effect of the chain on the records of one topic.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) topic: String,
    /// Whether the predicate of ExtractNewRecordState excludes the topic.
    pub(super) skips_flatten: bool,
    pub(super) key: FieldEdits,
    pub(super) value: FieldEdits,
    /// The applied steps other than RegexRouter, which changes only the topic.
    pub(super) signature: String,
}

impl Chain {
    /// Parses a JSON array of [`TransformOptions`].
    pub(super) fn parse(name: &str, text: &str) -> Result<Chain, OptionError> {
        if text.trim().is_empty() {
            return Ok(Chain::default());
        }
        let list: Vec<TransformOptions> =
            serde_json::from_str(text).map_err(|_| invalid(name, text, "a JSON array of objects with text values"))?;
        let parse = |(index, options): (usize, &TransformOptions)| {
            let problem = |option: &str, expected| {
                invalid(&format!("{name}[{index}].{option}"), options.get(option).map_or("", String::as_str), expected)
            };
            let (step, unused) = Step::parse(options).map_err(|(option, expected)| problem(option, expected))?;
            unused.first().map_or(Ok(step), |option| Err(problem(option, "no such option for this type")))
        };
        let steps: Arc<[Step]> = list.iter().enumerate().map(parse).collect::<Result<_, _>>()?;
        let names: BTreeSet<&String> = steps.iter().flat_map(Step::value_fields).collect();
        let pattern = |field: &String| Pattern::new(name, &format!(r"(?-i).*\.{}", regex_lite::escape(field)));
        let named_fields = names.into_iter().map(|field| Ok((field.clone(), pattern(field)?)));
        Ok(Chain { named_fields: named_fields.collect::<Result<_, OptionError>>()?, steps })
    }

    /// Whether a ByLogicalTableRouter may name schemas after its own topic.
    pub(super) fn renames_schemas(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Merge(_)))
    }

    /// Runs the chain on a topic. With `flattens`, a chain that has no ExtractNewRecordState begins with one.
    pub(super) fn plan(&self, topic: String, flattens: bool) -> Plan {
        let mut plan = Plan { topic, ..Plan::default() };
        let mut is_flattened = flattens && !self.steps.iter().any(|step| matches!(step.action, Action::Flatten));
        for step in self.steps.iter() {
            if !step.applies(&plan.topic) {
                if matches!(step.action, Action::Flatten) {
                    plan.skips_flatten = true;
                    plan.signature.push_str("envelope\n");
                }
                continue;
            }
            match &step.action {
                Action::Flatten => is_flattened = flattens,
                Action::Route(route) => plan.topic = route.replace(&plan.topic).unwrap_or(plan.topic),
                Action::Merge(merge) => {
                    let Some(topic) = merge.route.replace(&plan.topic).filter(|topic| !topic.is_empty()) else {
                        continue;
                    };
                    let former = std::mem::replace(&mut plan.topic, topic);
                    let origin = merge.origin.as_ref().and_then(|origin| origin.replace(&former)).unwrap_or(former);
                    let namespace = Some((plan.topic.clone(), merge.schema_names));
                    plan.signature.push_str(&format!("{} {} {origin} {is_flattened}\n", step.text, plan.topic));
                    if let Some(field) = &merge.key_field {
                        plan.key.add(field, origin);
                    }
                    if !is_flattened {
                        plan.value.namespace.clone_from(&namespace);
                    }
                    plan.key.namespace = namespace;
                }
                Action::Edit { is_key, edit } => {
                    plan.signature.push_str(&format!("{}\n", step.text));
                    if *is_key { &mut plan.key } else { &mut plan.value }.push(edit);
                }
            }
        }
        plan
    }

    /// The steps that change topics, as a stable text.
    pub(super) fn routing(&self) -> String {
        let routers = self.steps.iter().filter(|step| matches!(step.action, Action::Route(_) | Action::Merge(_)));
        routers.map(|step| format!("{}{:?}", step.text, step.predicate)).collect()
    }

    /// Whether ExtractNewRecordState has a predicate.
    pub(super) fn may_skip_flatten(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Flatten) && step.predicate.is_some())
    }

    /// Whether any step may mask or remove a field of a value.
    pub(super) fn edits_values(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Edit { is_key: false, .. }))
    }

    /// Patterns for the columns that the steps name. With a plan, only for those that it hides.
    pub(super) fn named_columns<'a>(&'a self, plan: Option<&'a Plan>) -> impl Iterator<Item = &'a Pattern> {
        let hidden = self.named_fields.iter().filter(move |(field, _)| plan.is_none_or(|plan| plan.value.hides(field)));
        hidden.map(|(_, pattern)| pattern)
    }
}
