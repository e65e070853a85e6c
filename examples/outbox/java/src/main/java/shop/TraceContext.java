package shop;

import io.opentelemetry.api.GlobalOpenTelemetry;
import io.opentelemetry.api.baggage.propagation.W3CBaggagePropagator;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.TextMapGetter;
import io.opentelemetry.context.propagation.TextMapPropagator;
import java.io.IOException;
import java.io.StringWriter;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.Headers;

/** Carries a trace into an outbox row and out of a record's headers. */
public final class TraceContext {
    // region: trace_context
    /** The global propagators would write nothing with Spring Boot's starter, which does not set them. */
    private static final TextMapPropagator W3C =
            TextMapPropagator.composite(W3CTraceContextPropagator.getInstance(), W3CBaggagePropagator.getInstance());

    /** The current span as java.util.Properties, as Debezium's own library writes it; null outside of a span. */
    public static String current() {
        var properties = new Properties();
        W3C.inject(Context.current(), properties, Properties::setProperty);
        if (properties.isEmpty()) {
            return null;
        }
        var text = new StringWriter();
        try {
            properties.store(text, null);
        } catch (IOException impossible) {
            throw new UncheckedIOException(impossible);
        }
        return text.toString();
    }
    // endregion

    /** Work that may throw a checked exception. */
    public interface Work<E extends Exception> {
        void run() throws E;
    }

    /** Runs the work in a span that continues the record's trace. */
    public static <E extends Exception> void inConsumerSpan(ConsumerRecord<?, ?> record, Work<E> work) throws E {
        if (Span.current().getSpanContext().isValid()) {
            // The Java agent or Spring's observation has started that span already.
            work.run();
            return;
        }
        var parent = W3C.extract(Context.root(), record.headers(), HEADERS);
        var span = GlobalOpenTelemetry.getTracer("example").spanBuilder("process " + record.topic())
                .setSpanKind(SpanKind.CONSUMER).setParent(parent).startSpan();
        try (var current = parent.with(span).makeCurrent()) {
            work.run();
        } finally {
            span.end();
        }
    }

    private static final TextMapGetter<Headers> HEADERS = new TextMapGetter<>() {
        @Override
        public Iterable<String> keys(Headers headers) {
            return Arrays.stream(headers.toArray()).map(Header::key).toList();
        }

        @Override
        public String get(Headers headers, String name) {
            var header = headers.lastHeader(name);
            return header == null || header.value() == null ? null : new String(header.value(), StandardCharsets.UTF_8);
        }
    };

    private TraceContext() {}
}
