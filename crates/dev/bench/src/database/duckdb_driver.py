"""Runs DuckDB in memory. Reads one statement per line as a JSON string, and prints its duration and rows."""

import json
import sys
import time

import duckdb  # type: ignore[import-not-found]

database = duckdb.connect()
database.execute("SET enable_progress_bar = false")
for line in sys.stdin:
    statement = json.loads(line)
    began = time.perf_counter()
    rows = database.execute(statement).fetchall()
    seconds = time.perf_counter() - began
    texts = [[None if value is None else str(value) for value in row] for row in rows]
    print(json.dumps({"seconds": seconds, "rows": texts}), flush=True)
