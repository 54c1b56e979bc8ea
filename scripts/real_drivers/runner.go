// Runs the steps on standard input through go-sql-driver. matrix.py describes the arguments and the steps.
package main

import (
	"bufio"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func parameter(field string) any {
	switch kind, text, _ := strings.Cut(field, ":"); kind {
	case "null":
		return nil
	case "int":
		return must(strconv.ParseInt(text, 10, 64))
	case "uint":
		return must(strconv.ParseUint(text, 10, 64))
	case "double":
		return must(strconv.ParseFloat(text, 64))
	case "bool":
		return text == "true"
	case "bytes":
		return must(hex.DecodeString(text))
	case "date":
		return must(time.Parse(time.DateOnly, text))
	case "datetime":
		return must(time.Parse(time.RFC3339, text+"Z"))
	default:
		return text
	}
}

func show(value any) string {
	switch value := value.(type) {
	case nil:
		return "NULL"
	case []byte:
		return fmt.Sprintf("bytes:%q", value)
	case time.Time:
		return "Time:" + value.Format(time.RFC3339Nano)
	default:
		return fmt.Sprintf("%T:%v", value, value)
	}
}

func describe(rows *sql.Rows, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer rows.Close()
	answer := "rows "
	for rows.Next() {
		values := make([]any, len(must(rows.Columns())))
		targets, shown := make([]any, len(values)), make([]string, len(values))
		for i := range values {
			targets[i] = &values[i]
		}
		if err := rows.Scan(targets...); err != nil {
			return "", err
		}
		for i, value := range values {
			shown[i] = show(value)
		}
		answer += "(" + strings.Join(shown, ", ") + ")"
	}
	return answer, rows.Err()
}

type runner struct {
	db           *sql.DB
	statement    *sql.Stmt
	prepareError error
}

func (r *runner) run(command string, fields []string) (string, error) {
	switch command {
	case "text":
		return describe(r.db.Query(fields[0]))
	case "prepare":
		if r.statement != nil {
			r.statement.Close()
		}
		r.statement, r.prepareError = r.db.Prepare(fields[0])
		return "prepared", r.prepareError
	}
	if r.prepareError != nil {
		return "", r.prepareError
	}
	parameters := make([]any, len(fields))
	for i, field := range fields {
		parameters[i] = parameter(field)
	}
	if command == "read" {
		return describe(r.statement.Query(parameters...))
	}
	result, err := r.statement.Exec(parameters...)
	if err != nil {
		return "", err
	}
	return fmt.Sprint("affected ", must(result.RowsAffected())), nil
}

func main() {
	host, port, user, password, database := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]
	source := fmt.Sprintf("%s:%s@tcp(%s:%s)/%s?parseTime=true", user, password, host, port, database)
	r := runner{db: must(sql.Open("mysql", source))}
	r.db.SetMaxOpenConns(1)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		step := strings.Split(lines.Text(), "\t")
		answer, err := r.run(step[0], step[1:])
		var serverError *mysql.MySQLError
		if errors.As(err, &serverError) {
			answer = fmt.Sprintf("error %d %s", serverError.Number, serverError.SQLState[:])
		} else if err != nil {
			answer = "client error " + err.Error()
		}
		fmt.Println(answer)
	}
}
