// Prints the row changes that go-mysql reads from a binary log, one JSON array for each row.
//
// Usage: reader PORT USER PASSWORD gtid SET, or reader PORT USER PASSWORD position FILE:OFFSET
// It stops after the first row of the table `done`.
package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func start(syncer *replication.BinlogSyncer, mode string, from string) *replication.BinlogStreamer {
	if mode == "gtid" {
		return must(syncer.StartSyncGTID(must(mysql.ParseMysqlGTIDSet(from))))
	}
	file, offset, _ := strings.Cut(from, ":")
	return must(syncer.StartSync(mysql.Position{Name: file, Pos: uint32(must(strconv.Atoi(offset)))}))
}

// image names the values of a row. Strings are in hexadecimal, because they need not be UTF-8.
func image(names []string, row []any) map[string]any {
	values := map[string]any{}
	for at, value := range row {
		switch value := value.(type) {
		case nil:
			values[names[at]] = nil
		case []byte:
			values[names[at]] = hex.EncodeToString(value)
		case string:
			values[names[at]] = hex.EncodeToString([]byte(value))
		default:
			values[names[at]] = fmt.Sprint(value)
		}
	}
	return values
}

func main() {
	syncer := replication.NewBinlogSyncer(replication.BinlogSyncerConfig{
		ServerID: 9101,
		Flavor:   "mysql",
		Host:     "127.0.0.1",
		Port:     uint16(must(strconv.Atoi(os.Args[1]))),
		User:     os.Args[2],
		Password: os.Args[3],
		Logger:   slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	defer syncer.Close()
	stream := start(syncer, os.Args[4], os.Args[5])
	limit, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	out := json.NewEncoder(os.Stdout)
	for {
		event := must(stream.GetEvent(limit))
		rows, isRows := event.Event.(*replication.RowsEvent)
		if !isRows {
			continue
		}
		table, names := string(rows.Table.Table), rows.Table.ColumnNameString()
		if table == "done" {
			return
		}
		for at := 0; at < len(rows.Rows); at++ {
			var before, after map[string]any
			switch event.Header.EventType {
			case replication.WRITE_ROWS_EVENTv2:
				after = image(names, rows.Rows[at])
			case replication.DELETE_ROWS_EVENTv2:
				before = image(names, rows.Rows[at])
			default:
				before, after = image(names, rows.Rows[at]), image(names, rows.Rows[at+1])
				at++
			}
			if err := out.Encode([]any{table, before, after}); err != nil {
				log.Fatal(err)
			}
		}
	}
}
