"""Replays the binary log with python-mysql-replication, which shares no code with Ilmenite."""

import contextlib
import logging
import random
from collections.abc import Iterator
from typing import Any

from . import libraries
from .deployment import Deployment
from .model import COLUMNS, Change, Key, Row, apply_changes, compare, parse_row
from .sql import connection_settings
from .tables import TABLES

# For each kind of event, the library's names of the before-image and the after-image.
IMAGES = {
    "WriteRowsEvent": (None, "values"),
    "UpdateRowsEvent": ("before_values", "after_values"),
    "DeleteRowsEvent": ("values", None),
}


def row_changes(event: Any) -> Iterator[Change]:
    table = f"{event.schema}.{event.table}"
    for images in event.rows if table in TABLES else []:
        before, after = (
            parse_row(images[name][column] for column in COLUMNS) if name else None
            for name in IMAGES[type(event).__name__]
        )
        if row := before or after:
            yield Change((table, row.id), before, after)


class BinlogReplay:
    def __init__(self, deployment: Deployment) -> None:
        """Starts at the current end of the log. The tables must be empty."""
        logging.getLogger("pymysqlreplication").setLevel(logging.ERROR)
        self._deployment = deployment
        self._report = deployment.report
        self._position = self._end_position()
        self._rows: dict[Key, Row] = {}
        # Each change that was logged since the last check, with the position of its commit.
        self._logged: dict[Change, tuple[str, int]] = {}
        self._committed: list[list[Change]] = []

    def check(self, tables: dict[Key, Row], committed: list[list[Change]]) -> None:
        """Replays the new events, which must match the committed transactions and yield the tables."""
        self._committed += committed
        end = self._end_position()
        self._deployment.wait_until(lambda: self._read_to(end), f"the binary log up to {end}")
        compare(self._report, "binary log differs from the tables", tables, self._rows)
        # Transactions that share a commit timestamp are logged as one, so only a split is an error.
        for changes in self._committed:
            commits = {self._logged.pop(change, None) for change in changes}
            if None in commits:
                self._report.finding("change missing from the binary log", str(changes[:20]))
            elif len(commits) > 1:
                self._report.finding("transaction split in the binary log", f"{commits}: {changes[:20]}")
        if self._logged:
            self._report.finding("unexpected change in the binary log", str(list(self._logged.items())[:20]))
        self._rows, self._logged, self._committed = dict(tables), {}, []

    def _end_position(self) -> tuple[str, int]:
        file, offset, *_ = self._deployment.query("SHOW BINARY LOG STATUS")[0]
        return file, int(offset)

    def _read_to(self, end: tuple[str, int]) -> bool:
        """Returns whether `end` was reached. After an error, the next call resumes at the last commit."""
        stream = libraries.load("pymysqlreplication").BinLogStreamReader(
            connection_settings=connection_settings(random.choice(self._deployment.nodes)),
            server_id=9104,
            log_file=self._position[0],
            log_pos=self._position[1],
            resume_stream=True,
            enable_logging=False,
        )
        changes: list[Change] = []
        try:
            with contextlib.closing(stream):
                for event in stream:
                    if type(event).__name__ in IMAGES:
                        changes.extend(row_changes(event))
                    elif type(event).__name__ == "XidEvent":
                        self._position = (stream.log_file, stream.log_pos)
                        self._apply(changes)
                        changes = []
        except libraries.load("pymysql").Error as error:
            raise OSError(f"cannot read the binary log at {self._position}: {error}") from error
        return (stream.log_file, stream.log_pos) >= end

    def _apply(self, changes: list[Change]) -> None:
        original = {change.key: self._rows.get(change.key) for change in changes}
        for change in changes:
            if change.before != (row := self._rows.get(change.key)):
                self._report.finding("wrong before-image", f"before {self._position}: {change} follows {row}")
            apply_changes(self._rows, [change])
        # Only the net changes are compared, because the log may have a delete and an insert for an update.
        net = [
            Change(key, row, self._rows.get(key))
            for key, row in original.items()
            if row != self._rows.get(key)
        ]
        if net:
            self._logged |= dict.fromkeys(net, self._position)
            self._report.count("checks", "binary log transactions")
