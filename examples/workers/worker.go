// A worker for Go, with pgx. It handles the events in DATABASE_URL until SIGINT or SIGTERM.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

type Event struct {
	Seq                              int64
	Type, Key, Payload, TraceContext *string
}

// Only queries on tx share the event's transaction. Copying the trace context continues the trace.
func handle(ctx context.Context, tx pgx.Tx, event Event) error {
	// Your code goes here.
	_, err := tx.Exec(ctx, `INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
		VALUES (gen_random_uuid(), 'invoice', $1, 'InvoiceCreated', $2::jsonb, $3)`, event.Key, event.Payload, event.TraceContext)
	return err
}

// A worker's failure outlasts a lost connection.
type worker struct{ failure []any }

func (w *worker) handleNext(ctx context.Context, db *pgx.Conn) error {
	if w.failure != nil {
		if _, err := db.Exec(ctx, "SELECT received_events_fail($1, $2)", w.failure...); err != nil {
			return err
		}
		w.failure = nil
	}
	var event Event
	// The commit fails if the handler has ignored an SQL error.
	err := pgx.BeginTxFunc(ctx, db, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) (err error) {
		defer func() {
			if cause := recover(); cause != nil {
				err = fmt.Errorf("panic: %v", cause)
			}
		}()
		row := tx.QueryRow(ctx, "SELECT seq, type, key, payload, tracingspancontext FROM received_events_take()")
		if err := row.Scan(&event.Seq, &event.Type, &event.Key, &event.Payload, &event.TraceContext); err != nil {
			return err
		}
		return handle(ctx, tx, event)
	})
	if err != nil && event.Seq != 0 {
		log.Printf("event %d failed: %v", event.Seq, err)
		w.failure = []any{event.Seq, strings.ToValidUTF8(strings.ReplaceAll(err.Error(), "\x00", ""), "?")}
		return nil
	}
	return err
}

func (w *worker) serve(running context.Context, config *pgx.ConnConfig) error {
	ctx := context.WithoutCancel(running)
	db, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	for running.Err() == nil {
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
	var w worker
	for running.Err() == nil {
		if err := w.serve(running, config); err != nil {
			log.Printf("reconnecting in a second: %v", err)
			time.Sleep(time.Second)
		}
	}
}
