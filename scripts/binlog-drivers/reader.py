"""Prints the row changes that python-mysql-replication reads from a binary log, one JSON array for each row.

Usage: reader.py PORT USER PASSWORD gtid SET, or reader.py PORT USER PASSWORD position FILE:OFFSET
"""

import importlib
import json
import sys


def plain(value: object) -> str:
    return repr(sorted(value) if isinstance(value, set) else value)


def main() -> None:
    # The library has no type annotations, and is not installed when scripts are linted.
    library = importlib.import_module("pymysqlreplication")
    port, user, password, mode, start = sys.argv[1:]
    file, _, offset = start.partition(":")
    position: dict[str, object] = (
        {"auto_position": start}
        if mode == "gtid"
        else {"log_file": file, "log_pos": int(offset), "resume_stream": True}
    )
    connection = {"host": "127.0.0.1", "port": int(port), "user": user, "password": password}
    for event in library.BinLogStreamReader(connection_settings=connection, server_id=9103, **position):
        for row in getattr(event, "rows", []):
            before, after = {
                "WriteRowsEvent": (None, row.get("values")),
                "DeleteRowsEvent": (row.get("values"), None),
                "UpdateRowsEvent": (row.get("before_values"), row.get("after_values")),
            }[type(event).__name__]
            images = [
                image and {name: plain(value) for name, value in image.items()} for image in (before, after)
            ]
            print(json.dumps([event.table, *images]))


if __name__ == "__main__":
    main()
