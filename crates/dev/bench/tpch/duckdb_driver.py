"""DuckDB, in memory: for each line of JSON with a statement, a line with its answer."""

import json
import sys
import threading
import time

import duckdb


def answer(connection, request):
    # An interrupt that comes when nothing runs any more is forgotten by the next statement.
    timer = threading.Timer(request["limit_s"], connection.interrupt)
    timer.daemon = True
    timer.start()
    began = time.perf_counter()
    try:
        rows = connection.execute(request["sql"]).fetchall()
        seconds = time.perf_counter() - began
    except duckdb.Error as error:
        return {"error": str(error), "interrupted": isinstance(error, duckdb.InterruptException)}
    finally:
        timer.cancel()
    texts = [[None if value is None else str(value) for value in row] for row in rows]
    return {"seconds": seconds, "rows": texts}


database = duckdb.connect()
for line in sys.stdin:
    print(json.dumps(answer(database, json.loads(line))), flush=True)
