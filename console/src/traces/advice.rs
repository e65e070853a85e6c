//! The advice of `pillion doctor` and the Traces tab for services whose events have no trace context.

use serde::Serialize;

const FIXES: &[(&str, &str)] = &[
    ("Any stack", "Start the service with OpenTelemetry, and send the event inside a span."),
    ("Java agent", "Set OTEL_INSTRUMENTATION_JDBC_EXPERIMENTAL_SQLCOMMENTER_ENABLED=true."),
    ("Spring Boot", "With Boot's OpenTelemetry starter, add the OutboxTracing class of docs/tracing.md."),
    ("Node.js", "Send with the worker's emit, or set addSqlCommenterCommentToQueries in the instrumentation of pg."),
    ("Python", "Send with the worker's emit, or instrument with enable_commenter=True as in docs/tracing.md."),
    ("Other stacks", "Write the current traceparent into the column tracingspancontext."),
    (
        "Own outbox",
        "Add the column default that `pillion outbox init --trace-context` prints. A project has it already.",
    ),
    ("ORM", "If the model writes NULL into tracingspancontext, remove that field, because NULL overrides the default."),
];

/// An explanation of traces that end at the outbox.
#[derive(Debug, Serialize)]
pub struct TraceAdvice {
    /// The finding, with the services' names.
    pub summary: String,
    /// Each stack or cause, with its fix.
    pub fixes: &'static [(&'static str, &'static str)],
}

impl TraceAdvice {
    /// The advice for the services of these connectors; `None` if there are none.
    #[must_use]
    pub fn for_connectors(names: &[&str]) -> Option<Self> {
        let order = match names {
            [] => return None,
            [_] => "",
            _ => " Begin with the service that sends the first event, because handlers inherit its context.",
        };
        let names = if names == ["default"] { "your service".to_owned() } else { names.join(", ") };
        let summary =
            format!("Recent events of {names} have no trace context, so their traces end at the outbox.{order}");
        Some(Self { summary, fixes: FIXES })
    }
}
