// A worker for Go, with pgx. It handles the events in DATABASE_URL until SIGINT or SIGTERM.
// For traces, set OTEL_EXPORTER_OTLP_ENDPOINT to a collector's HTTP port.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// The schema of the outbox and of the received events.
const schema = "pillion"

// The interval at which the worker tells the database which event types it handles.
const requestInterval = 5 * time.Second

type Event struct {
	Seq                           int64
	Type, ID, Topic, TraceContext string
	Key, Payload                  *string
}

// Only queries on tx share the event's transaction.
func createInvoice(ctx context.Context, tx pgx.Tx, event Event) error {
	// Your code goes here.
	_, err := tx.Exec(ctx, "INSERT INTO "+schema+`.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
		VALUES (gen_random_uuid(), 'invoice', $1, 'InvoiceCreated', $2::jsonb,
			nullif(current_setting('pillion.taken_context', true), ''))`, event.Key, event.Payload)
	return err
}

// A handler for each event type, or for the topic of events without a type. Events of other types are set aside
// until a worker has a handler for them.
var handlers = map[string]func(context.Context, pgx.Tx, Event) error{"OrderPlaced": createInvoice}

type worker struct {
	failure   []any       // The failure outlasts a lost connection.
	isLooping atomic.Bool // The flag is set between events.
}

func eventTypes() []string {
	types := []string{}
	for name := range handlers {
		types = append(types, name)
	}
	return types
}

// requestTypes keeps the handlers' events from being set aside, and returns those that were. The result is for the log.
func requestTypes(ctx context.Context, db *pgx.Conn) (messages []string, err error) {
	err = pgx.BeginTxFunc(ctx, db, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, "SELECT ARRAY(SELECT "+schema+".received_events_request($1))", eventTypes()).Scan(&messages)
	})
	return messages, err
}

// requestWhileBusy requests the types on a second connection while a slow handler occupies the first.
func (w *worker) requestWhileBusy(running context.Context, config *pgx.ConnConfig) {
	ctx := untraced(running)
	for time.Sleep(requestInterval); running.Err() == nil; time.Sleep(requestInterval) {
		if w.isLooping.Swap(false) {
			continue
		}
		db, err := pgx.ConnectConfig(ctx, config)
		if err == nil {
			_, err = requestTypes(ctx, db)
			db.Close(ctx)
		}
		if err != nil {
			log.Printf("cannot request the event types: %v", err)
		}
	}
}

func (w *worker) handleNext(ctx context.Context, db *pgx.Conn) error {
	if w.failure != nil {
		if _, err := db.Exec(ctx, "SELECT "+schema+".received_events_fail($1, $2)", w.failure...); err != nil {
			return err
		}
		w.failure = nil
	}
	tx, err := db.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	var event Event
	row := tx.QueryRow(ctx, `SELECT seq, coalesce(type, ''), coalesce(id, ''), topic,
		coalesce(tracingspancontext, ''), key, payload FROM `+schema+".received_events_take_types($1)", eventTypes())
	if err := row.Scan(&event.Seq, &event.Type, &event.ID, &event.Topic, &event.TraceContext, &event.Key, &event.Payload); err != nil {
		return err
	}
	traced, span := startConsumerSpan(event)
	defer span.End()
	if err := handleAndCommit(traced, tx, event); err != nil {
		log.Printf("event %d failed: %v", event.Seq, err)
		message := strings.ToValidUTF8(strings.ReplaceAll(err.Error(), "\x00", ""), "?")
		span.RecordError(errors.New(message))
		span.SetStatus(codes.Error, message)
		w.failure = []any{event.Seq, message}
	}
	return nil
}

func handleAndCommit(ctx context.Context, tx pgx.Tx, event Event) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	if err := shareTraceContext(ctx, tx); err != nil {
		return err
	}
	if err := handlers[cmp.Or(event.Type, event.Topic)](ctx, tx, event); err != nil {
		return err
	}
	// The commit fails if the handler has ignored an SQL error.
	return tx.Commit(untraced(ctx))
}

var propagator = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})

// untraced gives the worker's own statements a parent that is not sampled, so that SQL instrumentation exports no spans for them.
func untraced(ctx context.Context) context.Context {
	parent := trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}}
	return trace.ContextWithSpanContext(ctx, trace.NewSpanContext(parent))
}

// startConsumerSpan continues the event's trace with its baggage.
func startConsumerSpan(event Event) (context.Context, trace.Span) {
	carrier := propagation.MapCarrier{}
	for _, line := range strings.Split(event.TraceContext, "\n") {
		name, value, _ := strings.Cut(line, "=")
		carrier[name] = value
	}
	parent := propagator.Extract(context.Background(), carrier)
	return otel.Tracer("worker").Start(parent, "process "+cmp.Or(event.Type, event.Topic), trace.WithSpanKind(trace.SpanKindConsumer),
		trace.WithAttributes(attribute.String("messaging.destination.name", event.Topic), attribute.String("messaging.message.id", event.ID)))
}

// shareTraceContext makes the current span the parent of the events that the transaction sends or schedules.
func shareTraceContext(ctx context.Context, tx pgx.Tx) error {
	carrier := propagation.MapCarrier{}
	propagator.Inject(ctx, carrier)
	if carrier["traceparent"] == "" {
		return nil
	}
	var lines []string
	for _, name := range []string{"traceparent", "tracestate", "baggage"} {
		if carrier[name] != "" {
			lines = append(lines, name+"="+carrier[name])
		}
	}
	_, err := tx.Exec(untraced(ctx), "SELECT set_config('pillion.taken_context', $1, true)", strings.Join(lines, "\n"))
	return err
}

// startTracing returns a function that exports the remaining spans. Remove it if your service sets up OpenTelemetry itself.
func startTracing() func() {
	if os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") == "" && os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") == "" {
		return func() {}
	}
	exporter, err := otlptracehttp.New(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter))
	otel.SetTracerProvider(provider)
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		provider.Shutdown(ctx)
	}
}

func (w *worker) serve(running context.Context, config *pgx.ConnConfig) error {
	ctx := untraced(context.WithoutCancel(running))
	db, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	var requestedAt time.Time
	for running.Err() == nil {
		w.isLooping.Store(true)
		if time.Since(requestedAt) > requestInterval {
			messages, err := requestTypes(ctx, db)
			if err != nil {
				return err
			}
			if requestedAt.IsZero() && len(messages) > 0 {
				log.Print(strings.Join(messages, "\n"))
			}
			requestedAt = time.Now()
		}
		if err := w.handleNext(ctx, db); err == pgx.ErrNoRows {
			time.Sleep(200 * time.Millisecond)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func main() {
	config, err := pgx.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	config.ConnectTimeout = 10 * time.Second
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // PgBouncer may not keep prepared statements.
	running, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	stopTracing := startTracing()
	defer stopTracing()
	var w worker
	go w.requestWhileBusy(running, config)
	for running.Err() == nil {
		if err := w.serve(running, config); err != nil {
			var refusal *pgconn.PgError
			if errors.As(err, &refusal) && refusal.Code == "42883" {
				log.Printf("run `pillion setup --apply` to update the SQL functions: %v", err)
			} else {
				log.Printf("reconnecting in a second: %v", err)
			}
			time.Sleep(time.Second)
		}
	}
}
