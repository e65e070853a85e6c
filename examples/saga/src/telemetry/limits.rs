//! The specification's limits on a span's attributes. The SDK reads three of their variables, and shortens no value.

use std::time::Duration;

use opentelemetry::{KeyValue, Value};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SpanData, SpanExporter, SpanLimits};

/// The specification's default of every count.
const COUNT_DEFAULT: u32 = 128;

/// How many attributes, events and links a span keeps.
pub(super) fn counts(variable: impl Fn(&str) -> String) -> SpanLimits {
    let number = |name: &str| variable(&format!("OTEL_{name}_COUNT_LIMIT")).parse().ok();
    let attributes = |name| number(name).or(number("ATTRIBUTE")).unwrap_or(COUNT_DEFAULT);
    SpanLimits {
        max_attributes_per_span: attributes("SPAN_ATTRIBUTE"),
        max_attributes_per_event: attributes("EVENT_ATTRIBUTE"),
        max_attributes_per_link: attributes("LINK_ATTRIBUTE"),
        max_events_per_span: number("SPAN_EVENT").unwrap_or(COUNT_DEFAULT),
        max_links_per_span: number("SPAN_LINK").unwrap_or(COUNT_DEFAULT),
    }
}

/// An exporter that first cuts the texts in attributes of spans and their events, where a limit is set.
#[derive(Debug)]
pub(super) struct Shortening<E> {
    exporter: E,
    characters_max: Option<usize>,
}

impl<E> Shortening<E> {
    pub(super) fn new(exporter: E, variable: impl Fn(&str) -> String) -> Shortening<E> {
        let names = ["OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT", "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT"];
        Shortening { exporter, characters_max: names.iter().find_map(|name| variable(name).parse().ok()) }
    }
}

impl<E: SpanExporter> SpanExporter for Shortening<E> {
    async fn export(&self, mut batch: Vec<SpanData>) -> OTelSdkResult {
        if let Some(characters_max) = self.characters_max {
            for span in &mut batch {
                let of_events = span.events.events.iter_mut().flat_map(|event| &mut event.attributes);
                span.attributes.iter_mut().chain(of_events).for_each(|attribute| shorten(attribute, characters_max));
            }
        }
        self.exporter.export(batch).await
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

fn shorten(attribute: &mut KeyValue, characters_max: usize) {
    if let Value::String(text) = &attribute.value
        && let Some((end, _)) = text.as_str().char_indices().nth(characters_max)
    {
        attribute.value = text.as_str()[..end].to_owned().into();
    }
}
