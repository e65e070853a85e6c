package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"pillion.example/worker/events"
)

var errRollback = errors.New("rollback")

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// send returns the result with which the caller's transaction must end.
func send(tx events.Tx, name string, result error) error {
	var service events.Service
	ctx, payload, at := context.Background(), map[string]int{"a": 1}, time.Now().Add(time.Hour)
	must(0, service.Emit(ctx, tx, "order", name, "Sent", payload))
	must(0, service.Schedule(ctx, tx, "order", &name, "Kept", payload, at, events.NewTrace))
	must(0, service.Schedule(ctx, tx, "order", name, "Cancelled", nil, at))
	if !must(service.Cancel(ctx, tx, "order", name, "Cancelled")) || must(service.Cancel(ctx, tx, "order", name, "Cancelled")) {
		log.Fatal("Cancel has returned a wrong result")
	}
	return result
}

// wrapper is a service's own layer, which hides its driver's type.
type wrapper struct{ events.Tx }

// report prints the case if it has failed with the right cause.
func report(name string, err error, cause string) {
	if err == nil {
		return
	}
	if !strings.Contains(err.Error(), cause) {
		log.Fatal(err)
	}
	fmt.Println("refused:", name)
}

func sendOutside(db events.Tx, name string) {
	var service events.Service
	ctx, at := context.Background(), time.Now().Add(time.Hour)
	report("emit with "+name, service.Emit(ctx, db, "order", "refused", "Sent", nil), "need a transaction")
	report("schedule with "+name, service.Schedule(ctx, db, "order", "refused", "Scheduled", nil, at), "need a transaction")
	_, err := service.Cancel(ctx, db, "order", "refused", "Kept")
	report("cancel with "+name, err, "need a transaction")
}

func sendInvalidValues(tx pgx.Tx) error {
	for name, number := range map[string]float64{"NaN": math.NaN(), "infinity": math.Inf(-1)} {
		report(name, events.Service{}.Emit(context.Background(), tx, "order", "refused", "Sent", []float64{number}), "unsupported value")
	}
	return nil
}

// sendInvalidTexts gives each call a transaction of its own, because PostgreSQL aborts it if it refuses a text.
func sendInvalidTexts(ctx context.Context, pool *pgxpool.Pool) {
	var service events.Service
	half, at := "é"[:1], time.Now().Add(time.Hour)
	for part, event := range map[string]struct {
		aggregate, key, eventType string
		payload                   any
	}{
		"aggregate":     {half, "refused", "Sent", nil},
		"key":           {"order", half, "Sent", nil},
		"type":          {"order", "refused", half, nil},
		"payload":       {"order", "refused", "Sent", struct{ Note string }{half}},
		"property name": {"order", "refused", "Sent", map[string]int{half: 1}},
	} {
		report("emit with invalid Unicode in the "+part, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			return service.Emit(ctx, tx, event.aggregate, event.key, event.eventType, event.payload)
		}), "UTF")
		report("schedule with invalid Unicode in the "+part, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			return service.Schedule(ctx, tx, event.aggregate, event.key, event.eventType, event.payload, at)
		}), "UTF")
	}
}

// checkOrdinaryValues sends values that encoding/json/v2 would encode differently with its own defaults.
func checkOrdinaryValues(tx pgx.Tx) error {
	ctx := context.Background()
	payload := struct {
		List  []int
		Delay time.Duration
		Count int `json:",omitempty"`
		Note  string
	}{Delay: 5, Note: "😀\uFFFD"}
	must(0, events.Service{}.Emit(ctx, tx, "order", "values", "Sent", payload))
	var found string
	must(0, tx.QueryRow(ctx, "SELECT payload::text FROM pillion.outbox WHERE aggregateid = 'values'").Scan(&found))
	if found != "{\"List\": null, \"Note\": \"😀\uFFFD\", \"Delay\": 5}" {
		log.Fatal("unexpected payload: ", found)
	}
	return errRollback
}

func main() {
	// PgBouncer may not keep prepared statements.
	ctx, url := context.Background(), os.Getenv("DATABASE_URL")+"?default_query_exec_mode=exec"
	connection := must(pgx.Connect(ctx, url))
	pool, database, orm := must(pgxpool.New(ctx, url)), must(sql.Open("pgx", url)), must(gorm.Open(postgres.Open(url)))
	for _, result := range []error{nil, errRollback} {
		pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return send(tx, "pgxpool", result) })
		orm.Transaction(func(tx *gorm.DB) error { return send(events.SQL(tx.Statement.ConnPool), "gorm", result) })
		tx := must(database.Begin())
		if send(events.SQL(tx), "database/sql", result) == nil {
			tx.Commit()
		}
		tx.Rollback()

		orm.Session(&gorm.Session{PrepareStmt: true}).Transaction(func(tx *gorm.DB) error {
			return send(events.SQL(tx.Statement.ConnPool), "gorm prepared", result)
		})
		pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return send(wrapper{tx}, "wrapper", result) })
		pgx.BeginFunc(ctx, connection, func(pgx.Tx) error { return send(connection, "pgx connection", result) })
	}

	sendOutside(pool, "pgxpool")
	sendOutside(connection, "pgx connection")
	sendOutside(wrapper{pool}, "wrapper")
	sendOutside(events.SQL(database), "database/sql")
	sendOutside(events.SQL(must(database.Conn(ctx))), "database/sql connection")
	sendOutside(events.SQL(orm.Statement.ConnPool), "gorm")
	must(0, pgx.BeginFunc(ctx, pool, sendInvalidValues))
	sendInvalidTexts(ctx, pool)
	pgx.BeginFunc(ctx, pool, checkOrdinaryValues)
}
