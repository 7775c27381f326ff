// lib/pq sends a statement again if its connection closes before the reply.
package main

import (
	"database/sql"
	"fmt"

	"github.com/lib/pq"
)

func main() {
	db, err := sql.Open("postgres", "")
	if err != nil {
		panic(err)
	}
	_, err = db.Exec("CALL wire.add($1, $2)", "refused", 5)
	fmt.Println("without a key", err.(*pq.Error).Code)

	// The first reply is lost, but the application sees no error.
	var total int64
	call := "CALL wire.add($1, $2, idempotency_key => $3)"
	if err := db.QueryRow(call, "cut-counter", 5, "key").Scan(&total); err != nil {
		panic(err)
	}
	fmt.Println("with a key", total)
}
