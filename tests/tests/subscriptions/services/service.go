// The test service for Go. README.md describes it.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"pillion.example/worker/events"
)

var (
	service     events.Service
	library     = cmp.Or(os.Getenv("LIBRARY"), "pgx")
	embeddedURL = os.Getenv("EMBEDDED_URL")
	databaseURL = cmp.Or(embeddedURL, os.Getenv("DATABASE_URL"))
)

type script struct{ Steps []step }

type step struct {
	Do, Text, Reason string
	Steps            []step
	Once, WholeType  bool
	Seconds          float64
}

// session is a transaction of either library.
type session interface {
	events.Tx
	exec(ctx context.Context, query string, arguments ...any) error
	inner(ctx context.Context, work func(session) error) error
}

type pgxSession struct{ pgx.Tx }

func (s pgxSession) exec(ctx context.Context, query string, arguments ...any) error {
	_, err := s.Exec(ctx, query, arguments...)
	return err
}

func (s pgxSession) inner(ctx context.Context, work func(session) error) error {
	return pgx.BeginFunc(ctx, s.Tx, func(tx pgx.Tx) error { return work(pgxSession{tx}) })
}

// sqlQuerier is a *sql.DB or a *sql.Tx, as in the code that sqlc generates.
type sqlQuerier interface {
	events.SQLTx
	ExecContext(ctx context.Context, query string, arguments ...any) (sql.Result, error)
}

type sqlSession struct {
	db      *sql.DB
	current sqlQuerier
}

func (s sqlSession) QueryRow(ctx context.Context, query string, arguments ...any) pgx.Row {
	return events.SQL(s.current).QueryRow(ctx, query, arguments...)
}

func (s sqlSession) exec(ctx context.Context, query string, arguments ...any) error {
	_, err := s.current.ExecContext(ctx, query, arguments...)
	return err
}

func (s sqlSession) inner(ctx context.Context, work func(session) error) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := work(sqlSession{s.db, tx}); err != nil {
		return err
	}
	return tx.Commit()
}

func sessionOf(tx pgx.Tx) session {
	if library == "database/sql" {
		return sqlSession{events.DB(tx), events.DB(tx)}
	}
	return pgxSession{tx}
}

// run is one event's run of its steps.
type run struct {
	tx    pgx.Tx
	event events.Event
}

func (r run) steps(ctx context.Context, db session, steps []step) error {
	for _, step := range steps {
		if step.Once && r.event.Attempts > 0 {
			continue
		}
		if err := r.step(ctx, db, step); err != nil {
			return err
		}
	}
	return nil
}

// The steps that hang ignore their context, which would end them.
func (r run) step(ctx context.Context, db session, step step) error {
	switch step.Do {
	case "sql":
		return db.exec(ctx, step.Text)
	case "inner":
		return db.inner(ctx, func(db session) error { return r.steps(ctx, db, step.Steps) })
	case "try":
		r.steps(ctx, db, step.Steps)
	case "fail":
		if r.event.Seq%2 == 0 {
			panic("a\x00\xffb")
		}
		return errors.New("a\x00\xffb")
	case "commit":
		return r.tx.Commit(ctx)
	case "rollback":
		return r.tx.Rollback(ctx)
	case "later":
		return events.RetryAfter{Delay: time.Duration(step.Seconds * float64(time.Second)), WholeType: step.WholeType}
	case "never":
		return events.Discard{Reason: step.Reason}
	case "late":
		time.AfterFunc(300*time.Millisecond, func() {
			if db.exec(context.Background(), step.Text) != nil {
				fmt.Println("refused")
			} else {
				fmt.Println("accepted")
			}
		})
	case "hang":
		waitForRelease()
		db.exec(context.Background(), step.Text)
		fmt.Println("released")
	case "freeze":
		select {}
	case "values":
		return storeValues(ctx, db)
	case "send":
		payload := map[string]any{"id": uuid.MustParse("00000000-0000-0000-0000-000000000007"), "total": json.Number("9.90"), "at": r.event.SentAt}
		return service.Emit(ctx, db, "invoice", 42, "Sent", payload)
	case "remind":
		return remind(ctx, db, r.event.Key)
	default:
		return fmt.Errorf("unknown step %q", step.Do)
	}
	return nil
}

func storeValues(ctx context.Context, db session) error {
	const insert = "INSERT INTO stored VALUES ($1, $2, $3, $4, $5)"
	midnight := time.Date(2027, 3, 1, 0, 0, 0, 0, time.FixedZone("CET", 3600))
	values := func(caller string) []any {
		return []any{caller, midnight, midnight, []byte("paid"), struct{ Total int }{30}}
	}
	if err := db.exec(ctx, insert, values("handler")...); err != nil {
		return err
	}

	pool, err := newPool()
	if err != nil {
		return err
	}
	defer pool.Close()
	// The transaction keeps one server connection of PgBouncer between the preparation and the execution.
	if library == "database/sql" {
		own := stdlib.OpenDBFromPool(pool)
		defer own.Close()
		return sqlSession{own, own}.inner(ctx, func(db session) error { return db.exec(ctx, insert, values("service")...) })
	}
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return pgxSession{tx}.exec(ctx, insert, values("service")...) })
}

func remind(ctx context.Context, db session, key *string) error {
	at := time.Now().Add(time.Hour)
	kept := service.Schedule(ctx, db, "reminder", key, "Kept", map[string]int{"a": 1}, at, events.NewTrace)
	cancelled := service.Schedule(ctx, db, "reminder", key, "Cancelled", nil, at)
	first, firstErr := service.Cancel(ctx, db, "reminder", key, "Cancelled")
	second, secondErr := service.Cancel(ctx, db, "reminder", key, "Cancelled")
	return errors.Join(kept, cancelled, firstErr, secondErr, service.Emit(ctx, db, "invoice", key, "Reminded", []bool{first, second}))
}

func runScript(ctx context.Context, tx pgx.Tx, event events.Event, script script) error {
	return run{tx, event}.steps(ctx, sessionOf(tx), script.Steps)
}

func runBatch(ctx context.Context, tx pgx.Tx, batch []events.Event) error {
	for _, event := range batch {
		script, err := event.Data[script]()
		if err != nil {
			return err
		}
		if err := runScript(ctx, tx, event, script); err != nil {
			return err
		}
	}
	return nil
}

func reply(ctx context.Context, tx pgx.Tx, event events.Event) error {
	return service.Emit(ctx, sessionOf(tx), "invoice", *event.Key, "InvoiceCreated", json.RawMessage(*event.Payload))
}

func newPool() (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(databaseURL)
	if err != nil {
		return nil, err
	}
	config.AfterConnect = func(ctx context.Context, db *pgx.Conn) error {
		statements := cmp.Or(os.Getenv("CONNECT_SQL"), "SELECT")
		if level := os.Getenv("ISOLATION"); level != "" {
			statements += "; SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL " + level
		}
		_, err := db.Exec(ctx, statements)
		return err
	}
	return pgxpool.NewWithConfig(context.Background(), config)
}

func waitForRelease() {
	for {
		if _, err := os.Stat(os.Getenv("RELEASE_FILE")); err == nil {
			return
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func main() {
	service.Concurrency, _ = strconv.Atoi(os.Getenv("CONCURRENCY"))
	service.TimeLimit, _ = time.ParseDuration(os.Getenv("TIME_LIMIT") + "s")
	service.GivenUp = strings.Fields(os.Getenv("GIVEN_UP"))
	batchSize, _ := strconv.Atoi(cmp.Or(os.Getenv("BATCH_SIZE"), "10"))
	if library == "pgx" {
		service.URL = embeddedURL
	} else if pool, err := newPool(); err == nil {
		service.Pool = pool
	} else {
		log.Fatal(err)
	}

	running, stop := context.WithCancel(context.Background())
	defer stop()
	if embeddedURL != "" {
		service.Schema = "public"
		go func() {
			waitForRelease()
			stop()
		}()
	} else {
		running, _ = signal.NotifyContext(running, syscall.SIGTERM)
	}
	handlers := events.Handlers{"Run": events.Typed(runScript), "OrderPlaced": reply}
	if err := service.Serve(running, handlers, events.Batch{Type: "Batch", Handler: runBatch, Size: batchSize}); err != nil {
		log.Fatal(err)
	}
	if embeddedURL != "" {
		fmt.Println("stopped")
	}
}
