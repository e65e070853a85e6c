package shop;

import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import io.opentelemetry.sdk.trace.export.SpanExporter;

/** The tracing of both programs. A real service would export its spans. */
public final class Tracing {
    /** A provider whose spans go nowhere. Without a processor, it would give them no ids. */
    public static SdkTracerProvider provider() {
        return SdkTracerProvider.builder().addSpanProcessor(SimpleSpanProcessor.create(SpanExporter.composite())).build();
    }

    private Tracing() {}
}
