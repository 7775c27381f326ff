// The checks of ../gateway.rs with pgx, which encodes parameters as the server describes them.
package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"time"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgx/v4"
)

type nested struct {
	BigNumber uint64   `json:"big_number,string"`
	Price     string   `json:"price"`
	Tags      []string `json:"tags"`
}

var ctx = context.Background()

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func failure(err error) *pgconn.PgError {
	var found *pgconn.PgError
	if !errors.As(err, &found) {
		panic(fmt.Sprint("expected an error from the server: ", err))
	}
	return found
}

func connect() *pgx.Conn {
	conn, err := pgx.Connect(ctx, "")
	must(err)
	must(conn.Ping(ctx))
	return conn
}

func roundTrip(conn *pgx.Conn) {
	sent := []any{
		true, int16(-128), int32(65535), int64(math.MinInt64), uint64(math.MaxUint64),
		float32(0.1), 1.0 / 3, -1000.25, "é", "it's \\", "dark-blue", []byte{0, 255},
		time.Date(1999, 12, 31, 0, 0, 0, 0, time.UTC),
		time.Date(2030, 1, 31, 8, 0, 0, 123456000, time.UTC),
		"67e55044-10b1-426f-9247-bb680e5fe0c8", nested{math.MaxUint64, "0.10", []string{"a"}},
		(*int32)(nil),
	}
	var targets []any
	for _, value := range sent {
		targets = append(targets, reflect.New(reflect.TypeOf(value)).Interface())
	}
	call := "CALL wire.echo($1,$2,$3,$4,$5,$6,$7,$8,$9,$10,$11,$12,$13,$14,$15,$16,$17)"
	must(conn.QueryRow(ctx, call, sent...).Scan(targets...))
	for index, value := range sent {
		received := reflect.ValueOf(targets[index]).Elem().Interface()
		if moment, isTime := received.(time.Time); isTime {
			received = moment.UTC()
		}
		if !reflect.DeepEqual(received, value) {
			panic(fmt.Sprint(index, ": ", received, " is not ", value))
		}
	}
}

func main() {
	conn := connect()
	for round := 0; round < 7; round++ {
		roundTrip(conn)
	}
	fmt.Println("types ok")

	tag, err := conn.Exec(ctx, "SELECT * FROM wire.lines($1, $2, 0)", "a", 3)
	must(err)
	fmt.Println("rows", tag.RowsAffected())

	add := "CALL wire.add($1, $2)"
	_, err = conn.Exec(ctx, add, "refused", -1)
	fmt.Println("error", failure(err).Code, failure(err).Detail)

	block, err := conn.Begin(ctx)
	must(err)
	_, err = block.Exec(ctx, add, "refused", 1)
	fmt.Println("block", failure(err).Code)
	must(block.Rollback(ctx))

	var total int64
	once := "CALL wire.add($1, $2, idempotency_key => $3)"
	if conn.QueryRow(ctx, once, "cut-counter", 5, "key").Scan(&total) != nil {
		fmt.Println("cut failed")
	}
	conn = connect()
	must(conn.QueryRow(ctx, once, "cut-counter", 5, "key").Scan(&total))
	fmt.Println("repeat", total)

	_, err = conn.Exec(ctx, "LISTEN total AS SELECT * FROM wire.total($1)", "cut-counter")
	must(err)
	notification, err := conn.WaitForNotification(ctx)
	must(err)
	fmt.Println("listen", notification.Payload)

	batch := &pgx.Batch{}
	batch.Queue(add, "refused", 1)
	batch.Queue(add, "refused", 2)
	fmt.Println("batch", failure(conn.SendBatch(ctx, batch).Close()).Code)
}
