package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"os"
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

func main() {
	ctx, url := context.Background(), os.Getenv("DATABASE_URL")
	pool, database, orm := must(pgxpool.New(ctx, url)), must(sql.Open("pgx", url)), must(gorm.Open(postgres.Open(url)))
	for _, result := range []error{nil, errRollback} {
		pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return send(tx, "pgxpool", result) })
		orm.Transaction(func(tx *gorm.DB) error { return send(events.SQL(tx.Statement.ConnPool), "gorm", result) })
		tx := must(database.Begin())
		if send(events.SQL(tx), "database/sql", result) == nil {
			tx.Commit()
		}
		tx.Rollback()
	}
}
