"""Jobs that copy the tables, or that would remove rows and therefore work on a copy."""

import csv
import uuid
from collections.abc import Callable

from .deployment import Deployment
from .model import COLUMNS, Key, Model, Row, compare, parse_row
from .schema_changes import RANGES
from .sql import Rows
from .tables import COLUMN_LIST, JOB_TABLES, PLAIN, definition, read_rows


def new_name() -> str:
    """Returns an unused name for a database or directory, because an interrupted job leaves its copy."""
    return f"copy_{uuid.uuid4().hex[:12]}"


class CopyJobs:
    def __init__(self, deployment: Deployment, model: Model, submit: Callable[[str], Rows]) -> None:
        self._deployment = deployment
        self._report = deployment.report
        self._model = model
        self._submit = submit

    def backup_and_restore(self) -> None:
        database = new_name()
        uri = (self._deployment.home / "files" / database).as_uri()
        unchanged = self._take_snapshot(f"BACKUP TABLE {', '.join(JOB_TABLES)} TO '{uri}'")
        self._submit(f"RESTORE DATABASE shop TO {database} FROM '{uri}'")
        rows: dict[Key, Row] = {}
        for table in JOB_TABLES:
            copy = table.replace("shop", database)
            rows |= read_rows(self._deployment, table, copy)
            self._deployment.query(f"ADMIN CHECK TABLE {copy}")
        self._check_snapshot("wrong restored rows", unchanged, rows)
        self._submit(f"DROP DATABASE {database}")

    def export(self) -> None:
        directory = self._deployment.home / "files" / new_name()
        unchanged = self._take_snapshot(f"EXPORT TABLE {PLAIN} TO '{directory.as_uri()}' WITH header")
        records = [
            record
            for file in directory.glob("*.csv")
            for record in csv.DictReader(file.read_text().splitlines())
        ]
        rows = [parse_row(record[column] for column in COLUMNS) for record in records]
        expected = {key: row for key, row in unchanged.items() if key[0] == PLAIN}
        found = {(PLAIN, row.id): row for row in rows if (PLAIN, row.id) in expected}
        compare(self._report, "wrong exported rows", expected, found)

    def recover(self) -> None:
        database = new_name()
        self._submit(f"CREATE DATABASE {database}")
        self._submit(f"CREATE TABLE {database}.a AS SELECT {COLUMN_LIST} FROM {PLAIN} WHERE id < 200")
        expected = read_rows(self._deployment, PLAIN, f"{database}.a")
        self._submit(f"TRUNCATE TABLE {database}.a")
        self._submit(f"FLASHBACK TABLE {database}.a TO b")
        self._submit(f"RENAME TABLE {database}.b TO {database}.c")
        self._submit(f"DROP TABLE {database}.c")
        self._submit(f"RECOVER TABLE {database}.c")
        self._submit(f"DROP DATABASE {database}")
        self._submit(f"FLASHBACK DATABASE {database}")
        self._expect(f"{database}.a", {})
        self._expect(f"{database}.c", expected)
        self._submit(f"DROP DATABASE {database}")

    def exchange(self) -> None:
        database = new_name()
        plain, partitioned = f"{database}.a", f"{database}.b"
        self._submit(f"CREATE DATABASE {database}")
        self._submit(definition(plain))
        self._submit(f"{definition(partitioned)} {RANGES}")
        self._submit(f"INSERT INTO {plain} SELECT {COLUMN_LIST} FROM {PLAIN} WHERE id < 200")
        expected = read_rows(self._deployment, PLAIN, plain)
        self._submit(f"ALTER TABLE {partitioned} EXCHANGE PARTITION low WITH TABLE {plain}")
        self._submit(f"ALTER TABLE {partitioned} DROP PARTITION high")
        self._expect(plain, {})
        self._expect(partitioned, expected)
        self._submit(f"ALTER TABLE {partitioned} TRUNCATE PARTITION low")
        self._expect(partitioned, {})
        self._submit(f"DROP DATABASE {database}")

    def _expect(self, copy: str, expected: dict[Key, Row]) -> None:
        compare(self._report, "wrong rows in a copy", expected, read_rows(self._deployment, PLAIN, copy))

    def _take_snapshot(self, statement: str) -> dict[Key, Row]:
        """Runs a statement, and returns the rows that no transaction has changed meanwhile."""
        before = self._model.unreserved_rows()
        self._submit(statement)
        unchanged = before.items() & self._model.unreserved_rows().items()
        return {key: row for key, row in unchanged if key[0] in JOB_TABLES}

    def _check_snapshot(self, kind: str, unchanged: dict[Key, Row], found: dict[Key, Row]) -> None:
        compare(self._report, kind, unchanged, {key: row for key, row in found.items() if key in unchanged})
        if total := sum(row.qty for row in found.values()):
            self._report.finding(kind, f"the total is {total}")
