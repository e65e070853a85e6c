// The test service for Go. README.md describes it.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"pillion.example/worker/events"
)

var service events.Service

func waitForRelease() {
	for _, err := os.Stat(os.Getenv("RELEASE_FILE")); err != nil; _, err = os.Stat(os.Getenv("RELEASE_FILE")) {
		time.Sleep(50 * time.Millisecond)
	}
}

func reply(ctx context.Context, tx pgx.Tx, event events.Event) error {
	return service.Emit(ctx, tx, "invoice", *event.Key, "InvoiceCreated", json.RawMessage(*event.Payload))
}

// The handlers that hang ignore their context, which would end them.
var handlers = events.Handlers{
	"OrderPlaced": func(ctx context.Context, tx pgx.Tx, event events.Event) error {
		if *event.Key == "1" {
			panic("a\x00\xffb")
		}
		if *event.Key == "2" {
			tx.Exec(ctx, "SELECT 1 / 0")
			return nil
		}
		return reply(ctx, tx, event)
	},
	"Hang": func(ctx context.Context, tx pgx.Tx, event events.Event) error {
		reply(ctx, tx, event)
		waitForRelease()
		reply(context.Background(), tx, event)
		log.Print("released")
		return nil
	},
	"Block": func(ctx context.Context, tx pgx.Tx, event events.Event) error {
		reply(ctx, tx, event)
		_, err := tx.Exec(context.Background(), "SELECT pg_sleep(3600)")
		return err
	},
	"Remind": func(ctx context.Context, tx pgx.Tx, event events.Event) error {
		key, at := *event.Key, time.Now().Add(time.Hour)
		kept := service.Schedule(ctx, tx, "reminder", key, "Kept", map[string]int{"a": 1}, at)
		cancelled := service.Schedule(ctx, tx, "reminder", key, "Cancelled", nil, at)
		first, firstErr := service.Cancel(ctx, tx, "reminder", key, "Cancelled")
		second, secondErr := service.Cancel(ctx, tx, "reminder", key, "Cancelled")
		return errors.Join(kept, cancelled, firstErr, secondErr, service.Emit(ctx, tx, "invoice", key, "Reminded", []bool{first, second}))
	},
	"Freeze":  func(context.Context, pgx.Tx, events.Event) error { select {} },
	"Nothing": func(context.Context, pgx.Tx, events.Event) error { return nil },
}

func main() {
	service.Concurrency, _ = strconv.Atoi(os.Getenv("CONCURRENCY"))
	service.TimeLimit, _ = time.ParseDuration(os.Getenv("TIME_LIMIT") + "s")
	running, stop := context.WithCancel(context.Background())
	defer stop()
	if service.URL = os.Getenv("EMBEDDED_URL"); service.URL != "" {
		service.Schema = "public"
		go func() {
			waitForRelease()
			stop()
		}()
	} else {
		running, _ = signal.NotifyContext(running, syscall.SIGTERM)
	}
	if err := service.Serve(running, handlers); err != nil {
		log.Fatal(err)
	}
	log.Print("stopped")
}
