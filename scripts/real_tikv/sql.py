"""A SQL session that reports every error that it receives."""

import contextlib
import re
import time
from typing import Any, Self

from . import libraries
from .process import Process
from .report import LEASE_LOST, Report

# This limit only detects a hang. A statement may wait for a job, which may wait for a store's replacement.
STATEMENT_SECONDS = 420
CANNOT_CONNECT, CONNECTION_LOST = 2003, 2013
# The errors that a fault, a concurrent transaction or a schema change can cause in a valid statement.
TRANSIENT_CODES = {1053, 1205, 1213, 1317, 1412, LEASE_LOST, 8028, 9007, CANNOT_CONNECT, CONNECTION_LOST}

Rows = list[tuple[Any, ...]]


class SqlError(OSError):
    def __init__(self, code: int, details: str) -> None:
        super().__init__(details)
        self.code = code

    def is_undetermined(self) -> bool:
        """Returns whether a commit that failed with this error may have taken effect."""
        return self.code == CONNECTION_LOST or "outcome of the commit is unknown" in str(self)

    def is_transient(self) -> bool:
        return (
            self.code in TRANSIENT_CODES or self.is_undetermined() or "temporarily unavailable" in str(self)
        )


def report_error(report: Report, code: int, details: str) -> SqlError:
    error = SqlError(code, details)
    if code != CANNOT_CONNECT:
        report.client_error(code, details)
    if not error.is_transient() and not report.is_lost_import_source(details):
        report.finding(f"unexpected error {code}", details)
    return error


def result_error(report: Report, details: str) -> SqlError:
    """Reports a failure that an `ADMIN` statement has returned as a row, such as `error: [ddl:8224]…`."""
    code = re.search(r":(\d+)\]", details)
    return report_error(report, int(code[1]) if code else 1105, details)


def connection_settings(node: Process) -> dict[str, object]:
    host, _, port = node.address.rpartition(":")
    timeouts = {"connect_timeout": 60, "read_timeout": STATEMENT_SECONDS, "write_timeout": STATEMENT_SECONDS}
    return {"host": host, "port": int(port), "user": "root", "ssl_disabled": True, **timeouts}


class Session:
    """Connects on demand. Every error closes the connection, which rolls back its transaction."""

    def __init__(self, node: Process, report: Report) -> None:
        self.node = node
        self._report = report
        self._connection: Any = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if self._connection:
            with contextlib.suppress(libraries.load("pymysql").Error, OSError):
                self._connection.close()
            self._connection = None

    def execute(self, statement: str) -> Rows:
        pymysql = libraries.load("pymysql")
        start = time.monotonic()
        try:
            if not self._connection:
                self._connection = pymysql.connect(**connection_settings(self.node), autocommit=True)
            cursor = self._connection.cursor()
            cursor.execute(statement)
            return list(cursor.fetchall())
        except (pymysql.Error, OSError) as cause:
            raise self._fail(cause, statement, time.monotonic() - start) from cause

    def _fail(self, cause: Exception, statement: str, seconds: float) -> SqlError:
        code = cause.args[0] if cause.args else None
        # Codes from 2000 to 2999 come from the client library, and those below 1000 from the system.
        if not isinstance(code, int) or code < 1000 or 2000 <= code < 3000:
            code = CONNECTION_LOST if self._connection else CANNOT_CONNECT
        self.close()
        details = f"{cause} on {self.node.name} after {seconds:.1f} s in {statement[:200]}"
        if seconds >= STATEMENT_SECONDS:
            self._report.finding("hung statement", details)
        return report_error(self._report, code, details)
