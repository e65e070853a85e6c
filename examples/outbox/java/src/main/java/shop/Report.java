package shop;

import io.opentelemetry.api.trace.Span;
import io.opentelemetry.sdk.trace.ReadableSpan;

/** The output of both programs. */
public final class Report {
    /** Prints an event's id, the current span's traceparent, and the id of its parent if it has one. */
    public static void print(Object eventId) {
        var ids = Span.current().getSpanContext();
        var line = eventId + "\t00-" + ids.getTraceId() + "-" + ids.getSpanId() + "-" + ids.getTraceFlags().asHex();
        if (Span.current() instanceof ReadableSpan span && span.getParentSpanContext().isValid()) {
            line += "\t" + span.getParentSpanContext().getSpanId();
        }
        System.out.println(line);
    }

    private Report() {}
}
