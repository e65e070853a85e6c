use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider};
use tracing_subscriber::layer::SubscriberExt as _;

use super::*;
use crate::events::ORDER_PLACED;
use crate::trace_context;

fn event(flags: &str) -> Event {
    let traceparent = format!("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-{flags}");
    let context = trace_context::remote([("traceparent", traceparent.as_str())]);
    let (id, key, bootstrap_servers) = Default::default();
    Event {
        id,
        kind: ORDER_PLACED,
        key,
        bootstrap_servers,
        partition: 0,
        offset: 0,
        committed_ms: 0,
        context,
        payload: Vec::new(),
    }
}

#[test]
fn a_batch_is_kept_unless_every_one_of_its_traces_is_dropped() {
    for (flags, kept) in [(["00", "00"], 0), (["00", "01"], 2), (["00", "no context"], 2)] {
        let exporter = InMemorySpanExporter::default();
        let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            batch_span("history", &flags.map(event).each_ref()).in_scope(|| drop(info_span!("statement")));
        });
        assert_eq!(exporter.get_finished_spans().unwrap().len(), kept, "{flags:?}");
    }
}
