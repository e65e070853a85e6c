// A service that replies to OrderPlaced with InvoiceCreated, until SIGINT or SIGTERM.
// For traces and metrics, set OTEL_EXPORTER_OTLP_ENDPOINT to a collector's HTTP port.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetrichttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"pillion.example/worker/events"
)

var service events.Service

func createInvoice(ctx context.Context, tx pgx.Tx, event events.Event) error {
	return service.Emit(ctx, tx, "invoice", *event.Key, "InvoiceCreated", map[string]int{"days": 30})
}

func main() {
	running, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	stopTracing, stopMetrics := startTracing(), startMetrics()
	err := service.Serve(running, events.Handlers{"OrderPlaced": createInvoice})
	stopTracing()
	stopMetrics()
	if err != nil {
		log.Fatal(err)
	}
}

// startTracing returns a function that exports the remaining spans.
func startTracing() func() {
	if !isExported("TRACES") {
		return func() {}
	}
	exporter, err := otlptracehttp.New(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter))
	otel.SetTracerProvider(provider)
	return func() { shutDown(provider.Shutdown) }
}

// startMetrics returns a function that exports the last measurements.
func startMetrics() func() {
	if !isExported("METRICS") {
		return func() {}
	}
	exporter, err := otlpmetrichttp.New(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	provider := sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewPeriodicReader(exporter)))
	otel.SetMeterProvider(provider)
	return func() { shutDown(provider.Shutdown) }
}

func isExported(kind string) bool {
	hasEndpoint := os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") != "" || os.Getenv("OTEL_EXPORTER_OTLP_"+kind+"_ENDPOINT") != ""
	return hasEndpoint && os.Getenv("OTEL_"+kind+"_EXPORTER") != "none"
}

func shutDown(shutdown func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	shutdown(ctx)
}
