// The handlers of ../objects.py.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"runtime"
	"strconv"
	"sync"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"pillion.example/worker/events"
)

const (
	insert = "INSERT INTO effects (name) VALUES ($1)"
	undone = "INSERT INTO effects (name) VALUES ('undone')"
)

var (
	service    events.Service
	errRefused = errors.New("refused")
	keptTx     pgx.Tx
	keptConn   *pgx.Conn
)

type Effect struct {
	N    int `gorm:"primaryKey"`
	Name string
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func batchOf(queries ...string) *pgx.Batch {
	batch := new(pgx.Batch)
	for _, query := range queries {
		batch.Queue(query)
	}
	return batch
}

var committing = map[string]func(context.Context, pgx.Tx){
	"conn savepoint": func(ctx context.Context, tx pgx.Tx) {
		pgx.BeginFunc(ctx, tx.Conn(), func(inner pgx.Tx) error {
			must(inner.Exec(ctx, undone))
			return errRefused
		})
		must(0, pgx.BeginFunc(ctx, tx.Conn(), func(inner pgx.Tx) error {
			_, err := inner.Exec(ctx, insert, "kept")
			return err
		}))
	},
	"conn kept": func(_ context.Context, tx pgx.Tx) { keptTx, keptConn = tx, tx.Conn() },
	"conn late": func(ctx context.Context, tx pgx.Tx) {
		objects := keptTx.LargeObjects()
		_, early := keptConn.Exec(ctx, undone)
		_, late := keptTx.Conn().Exec(ctx, undone)
		_, large := objects.Create(ctx, 0)
		for _, err := range []error{early, late, large} {
			if err != nil {
				must(tx.Exec(ctx, insert, "refused"))
			}
		}
	},
	"rollback after commit": func(ctx context.Context, tx pgx.Tx) {
		inner := must(tx.Begin(ctx))
		defer inner.Rollback(ctx)
		must(inner.Exec(ctx, insert, "kept"))
		must(0, inner.Commit(ctx))
	},
	"cancelled rollback": func(ctx context.Context, tx pgx.Tx) {
		short, cancel := context.WithCancel(ctx)
		inner := must(tx.Begin(short))
		must(inner.Exec(short, undone))
		cancel()
		inner.Rollback(short)
		must(tx.Exec(ctx, insert, "kept"))
	},
	"quoted words": func(ctx context.Context, tx pgx.Tx) {
		must(tx.Exec(ctx, `SELECT E'\'; rollback', $a$ $$; commit $a$, 1 AS ";abort", 2 AS b$c$ /* /* */ ; commit */;
			CREATE FUNCTION one() RETURNS int BEGIN ATOMIC SELECT 1; END`))
		must(tx.Exec(ctx, insert, "kept"))
	},
	"copy and large objects": func(ctx context.Context, tx pgx.Tx) {
		must(tx.CopyFrom(ctx, pgx.Identifier{"effects"}, []string{"name"}, pgx.CopyFromRows([][]any{{"copied"}})))
		objects := tx.LargeObjects()
		id := must(objects.Create(ctx, 0))
		must(must(objects.Open(ctx, id, pgx.LargeObjectModeWrite)).Write([]byte("large")))
		must(tx.Exec(ctx, "INSERT INTO effects (name) SELECT convert_from(lo_get($1), 'utf8')", id))
	},
	"sql rows": func(ctx context.Context, tx pgx.Tx) {
		db := events.DB(tx)
		rows := must(db.QueryContext(ctx, "SELECT generate_series(1, 2)"))
		for rows.Next() {
			var name string
			must(0, rows.Scan(&name))
			must(db.Exec(insert, name))
		}
		must(must(db.Prepare(insert)).Exec("prepared"))
	},
	"sql goroutines": func(_ context.Context, tx pgx.Tx) {
		var group sync.WaitGroup
		for number := range 4 {
			group.Go(func() { must(events.DB(tx).Exec(insert, strconv.Itoa(number+1))) })
		}
		group.Wait()
	},
	"sql options": func(ctx context.Context, tx pgx.Tx) {
		db := events.DB(tx)
		must(0, must(db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted, ReadOnly: true})).Commit())
		must(db.Exec(insert, "kept"))
	},
	"gorm": func(ctx context.Context, tx pgx.Tx) {
		orm := must(gorm.Open(postgres.New(postgres.Config{Conn: events.DB(tx)})))
		must(0, orm.Create(&Effect{Name: "created"}).Error)
		must(0, orm.Transaction(func(outer *gorm.DB) error {
			outer.Transaction(func(inner *gorm.DB) error {
				return errors.Join(inner.Create(&Effect{Name: "undone"}).Error, errRefused)
			})
			return outer.Create(&Effect{Name: "nested"}).Error
		}))
		orm.Transaction(func(inner *gorm.DB) error {
			return errors.Join(inner.Create(&Effect{Name: "undone"}).Error, errRefused)
		})
		must(0, orm.Table("effects").Find(new([]map[string]any)).Error)

		// A service keeps its own GORM, with its settings and its cache of schemas.
		own := must(gorm.Open(postgres.Open("host=/nowhere"), &gorm.Config{DisableAutomaticPing: true}))
		session := own.WithContext(ctx)
		session.ConnPool, session.Statement.ConnPool = events.DB(tx), events.DB(tx)
		must(0, session.Create(&Effect{Name: "session"}).Error)
	},
	"keys": func(ctx context.Context, tx pgx.Tx) {
		type name string
		midnight := time.Date(2027, 3, 1, 0, 0, 0, 0, time.FixedZone("CET", 3600))
		id := uuid.MustParse("00000000-0000-0000-0000-000000000007")
		for _, key := range []any{-7, new(uint8(8)), pgtype.Int8{Int64: 9, Valid: true}, 1.5, id, midnight, name("named")} {
			must(0, service.Emit(ctx, tx, "order", key, "Sent", nil))
		}
		for _, key := range []any{nil, (*string)(nil), pgtype.UUID{}, struct{}{}} {
			if service.Emit(ctx, tx, "order", key, "Sent", nil) == nil {
				must(tx.Exec(ctx, undone))
			}
		}
		must(tx.Exec(ctx, "INSERT INTO effects (name) SELECT aggregateid FROM outbox"))
	},
}

var failing = map[string]func(context.Context, pgx.Tx){
	"conn commit":   func(ctx context.Context, tx pgx.Tx) { tx.Conn().Exec(ctx, "COMMIT") },
	"conn rollback": func(ctx context.Context, tx pgx.Tx) { tx.Conn().Exec(ctx, "ROLLBACK; "+undone) },
	"conn query":    func(ctx context.Context, tx pgx.Tx) { tx.Conn().QueryRow(ctx, "ROLLBACK").Scan() },
	"conn batch":    func(ctx context.Context, tx pgx.Tx) { tx.Conn().SendBatch(ctx, batchOf("ROLLBACK", undone)).Close() },
	"pgconn":        func(ctx context.Context, tx pgx.Tx) { tx.Conn().PgConn().Exec(ctx, "ABORT; "+undone).Close() },
	"rows conn": func(ctx context.Context, tx pgx.Tx) {
		rows := must(tx.Query(ctx, "SELECT 1"))
		rows.Close()
		rows.Conn().Exec(ctx, "ROLLBACK; "+undone)
	},
	"batch":       func(ctx context.Context, tx pgx.Tx) { tx.SendBatch(ctx, batchOf("ROLLBACK", undone)).Close() },
	"prepare":     func(ctx context.Context, tx pgx.Tx) { tx.Prepare(ctx, "end", "ROLLBACK") },
	"sql prepare": func(_ context.Context, tx pgx.Tx) { must(events.DB(tx).Prepare("ROLLBACK")).Exec() },
	"open rows":   func(ctx context.Context, tx pgx.Tx) { tx.Query(ctx, "SELECT generate_series(1, 2)") },
	"open inner":  func(ctx context.Context, tx pgx.Tx) { tx.Begin(ctx) },
	"sql beside": func(_ context.Context, tx pgx.Tx) {
		inner := must(events.DB(tx).Begin())
		must(events.DB(tx).Exec(undone))
		inner.Rollback()
	},
	"sql isolation": func(ctx context.Context, tx pgx.Tx) {
		events.DB(tx).BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelSerializable})
	},
	"goexit": func(context.Context, pgx.Tx) { runtime.Goexit() },
}

func handle(ctx context.Context, tx pgx.Tx, event events.Event) error {
	must(tx.Exec(ctx, "SELECT set_config('test.key', $1, true)", *event.Key))
	if work, exists := committing[*event.Key]; exists {
		work(ctx, tx)
		return nil
	}
	must(tx.Exec(ctx, undone))
	if *event.Key == "payload" {
		_, err := event.Data[int]()
		return err
	}
	failing[*event.Key](ctx, tx)
	tx.Exec(ctx, undone)
	return nil
}

func printTelemetry(reader metric.Reader, spans *tracetest.SpanRecorder) {
	var data metricdata.ResourceMetrics
	must(0, reader.Collect(context.Background(), &data))
	totals := map[string]int{}
	add := func(name string, attributes attribute.Set, count int) {
		eventType, _ := attributes.Value("pillion.outbox.event_type")
		outcome, _ := attributes.Value("pillion.outcome")
		totals[name+" "+eventType.AsString()+" "+outcome.AsString()] += count
	}
	for _, instrument := range data.ScopeMetrics[0].Metrics {
		switch points := instrument.Data.(type) {
		case metricdata.Histogram[float64]:
			for _, point := range points.DataPoints {
				add(instrument.Name, point.Attributes, int(point.Count))
			}
		case metricdata.Sum[int64]:
			for _, point := range points.DataPoints {
				add(instrument.Name, point.Attributes, int(point.Value))
			}
		}
	}
	for _, span := range spans.Ended() {
		if attributes := attribute.NewSet(span.Attributes()...); attributes.HasValue("error.type") {
			totals["spans with error.type"]++
		}
		if count := len(span.Links()); count > 0 {
			totals["links of "+span.Name()] += count
		}
	}
	for name, total := range totals {
		fmt.Println("telemetry:", name, total)
	}
}

func main() {
	reader, spans := metric.NewManualReader(), tracetest.NewSpanRecorder()
	otel.SetMeterProvider(metric.NewMeterProvider(metric.WithReader(reader)))
	otel.SetTracerProvider(trace.NewTracerProvider(trace.WithSpanProcessor(spans)))

	running, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		for _, err := os.Stat(os.Getenv("RELEASE_FILE")); err != nil; _, err = os.Stat(os.Getenv("RELEASE_FILE")) {
			time.Sleep(50 * time.Millisecond)
		}
	}()
	batch := events.Batch{Type: "Batch", Handler: func(context.Context, pgx.Tx, []events.Event) error { return nil }}
	if err := service.Serve(running, events.Handlers{"Case": handle}, batch); err != nil {
		log.Fatal(err)
	}
	printTelemetry(reader, spans)
}
