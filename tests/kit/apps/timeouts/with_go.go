// Writes with database/sql, and gives each statement a deadline. tests/databases/stores/timeouts.rs runs it.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/lib/pq"
)

func write(db *sql.DB, insert string, writer string) {
	for number := 0; ; {
		time.Sleep(50 * time.Millisecond)
		ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
		_, err := db.ExecContext(ctx, insert, writer, number)
		cancel()
		if err == nil {
			fmt.Println("ok", writer, number)
			number++
		}
	}
}

func main() {
	driver, host, port, user, password := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	source := fmt.Sprintf("%s:%s@tcp(%s:%s)/app", user, password, host, port)
	insert := "INSERT IGNORE INTO writes (writer, number) VALUES (?, ?)"
	if driver == "postgres" {
		source = fmt.Sprintf("host=%s port=%s user=%s dbname=postgres sslmode=disable", host, port, user)
		insert = "INSERT INTO writes VALUES ($1, $2) ON CONFLICT DO NOTHING"
	}
	db, err := sql.Open(driver, source)
	if err != nil {
		log.Fatal(err)
	}
	go write(db, insert, "go-0")
	go write(db, insert, "go-1")
	write(db, insert, "go-2")
}
