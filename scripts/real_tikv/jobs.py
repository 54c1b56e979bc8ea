"""Runs one job after another on a table that writers are using."""

import contextlib
import functools
import random
import threading
import time
from collections.abc import Callable

from .copy_jobs import CopyJobs
from .deck import deck
from .deployment import Deployment
from .model import Change, Model, Outcome
from .process import wait_until
from .schema_changes import (
    COLUMN,
    CONTROLLED_INDEX,
    INDEX,
    SCHEMA_CHANGES,
    SchemaChange,
)
from .sql import STATEMENT_SECONDS, Rows, SqlError, result_error
from .tables import COLUMN_LIST, IDS, PLAIN, show_definition
from .writers import upsert

PAUSE_SECONDS = 15


class JobRunner:
    def __init__(self, deployment: Deployment, model: Model, table: str, rng: random.Random) -> None:
        # Setting this event ends the pause between two jobs.
        self.wakeup = threading.Event()
        self._deployment = deployment
        self._report = deployment.report
        self._model = model
        self._table = table
        self._rng = rng
        copies = CopyJobs(deployment, model, self._submit)
        self.kinds: dict[str, Callable[[], None]] = {
            **{
                name: functools.partial(self._change, *steps) for name, steps in SCHEMA_CHANGES[table].items()
            },
            **{name: functools.partial(self._control, name) for name in ["pause", "cancel", "postpone"]},
            "undo": self._undo,
            "import": self._import,
            "analyze": self._analyze,
        }
        if table == PLAIN:
            self.kinds |= {"export": copies.export, "recover": copies.recover, "exchange": copies.exchange}
        else:
            # A backup would make a concurrent REMOVE PARTITIONING fail, so the same runner does both.
            self.kinds["backup and restore"] = copies.backup_and_restore
        self._deck = deck(self.kinds, random.Random(rng.random()))

    def run(self, stop: threading.Event) -> None:
        while not stop.is_set():
            self.wakeup.clear()
            kind = next(self._deck)
            with self._report.catching("job step failed"):
                try:
                    self.kinds[kind]()
                    self._report.count("jobs acknowledged", kind)
                except SqlError:
                    self._report.count("jobs whose client got an error", kind)
                    # The job may continue in the background, and the next one depends on its result.
                    self._wait_until_idle()
            if not stop.is_set():
                self.wakeup.wait(PAUSE_SECONDS)

    def _submit(self, *statements: str) -> Rows:
        """Runs statements once in one session, and returns the result of the last."""
        nodes = self._deployment.nodes
        wait_until(lambda: any(node.is_listening() for node in nodes), "a SQL node")
        node = self._rng.choice([node for node in nodes if node.is_listening()] or nodes)
        self._report.event(f"job on {node.name}: {'; '.join(statements)}")
        with self._deployment.session(node) as session:
            return [session.execute(statement) for statement in statements][-1]

    def _jobs(self, condition: str) -> Rows:
        """Returns the id and state of the table's jobs that satisfy the condition, newest first."""
        database, _, name = self._table.partition(".")
        return self._deployment.query(
            "SELECT JOB_ID, STATE FROM information_schema.ddl_jobs "
            f"WHERE DB_NAME = '{database}' AND TABLE_NAME = '{name}' AND {condition} ORDER BY JOB_ID DESC"
        )

    def _wait_until_idle(self, action: str | None = None) -> None:
        """Waits for the table's jobs, and repeats an `ADMIN` action on them because a fault can lose it."""

        def is_idle() -> bool:
            jobs = self._jobs("END_TIME IS NULL")
            if jobs and action:
                self._submit(f"ADMIN {action} DDL JOBS {jobs[0][0]}")
            return not jobs

        wait_until(is_idle, f"the jobs on {self._table}", STATEMENT_SECONDS, interval=3)

    def _has(self, change: SchemaChange) -> bool:
        return change.marker in show_definition(self._deployment, self._table)

    def _expect(self, change: SchemaChange, *, present: bool) -> None:
        definition = show_definition(self._deployment, self._table)
        if (change.marker in definition) != present:
            expected = f"{change.marker} must be {'present' if present else 'absent'}"
            self._report.finding("wrong definition", f"{expected} in {definition!r}")

    def _alter(self, change: SchemaChange, *, present: bool, undo_hours: int | None = None) -> None:
        if self._has(change) != present:
            hours = self._rng.choice([0, 24]) if undo_hours is None else undo_hours
            clause = change.forward if present else change.backward
            self._submit(f"SET ilmenite_ddl_undo_hours = {hours}", f"ALTER TABLE {self._table} {clause}")
            self._expect(change, present=present)

    def _change(self, *steps: SchemaChange) -> None:
        *preconditions, change = steps
        for precondition in preconditions:
            self._alter(precondition, present=True)
        was_present = self._has(change)
        self._alter(change, present=not was_present)
        # Most drops are instant, so a fault would rarely hit a job if half of the jobs were drops.
        if was_present and self._rng.random() < 0.6:
            self._alter(change, present=True)

    def _undo(self) -> None:
        change = self._rng.choice([INDEX, COLUMN])
        self._alter(change, present=True)
        self._alter(change, present=False, undo_hours=24)
        self._wait_until_idle()
        job, result = self._submit(f"ADMIN UNDO DDL JOBS {self._jobs('TRUE')[0][0]}")[0]
        if result == "successful":
            self._expect(change, present=True)
        else:
            raise result_error(self._report, f"{result} in ADMIN UNDO DDL JOBS {job}")

    def _control(self, kind: str) -> None:
        """Builds an index in the background, and pauses, cancels or postpones the job."""
        self._alter(CONTROLLED_INDEX, present=False)
        settings = f"SET ilmenite_ddl_async = 1, ilmenite_ddl_postpone_publish = {int(kind == 'postpone')}"
        try:
            job = self._submit(settings, f"ALTER TABLE {self._table} {CONTROLLED_INDEX.forward}")[0][0]
            time.sleep(self._rng.uniform(0, 1))
            if kind == "pause":
                with contextlib.suppress(SqlError):
                    self._submit(f"ADMIN PAUSE DDL JOBS {job}")
                time.sleep(self._rng.uniform(1, 5))
        finally:
            self._wait_until_idle({"pause": "RESUME", "cancel": "CANCEL", "postpone": "COMPLETE"}[kind])
        state = self._jobs(f"JOB_ID = {job}")[0][1]
        self._expect(CONTROLLED_INDEX, present=kind != "cancel" or state in ("done", "synced"))

    def _import(self) -> None:
        rows = self._model.reserve([(self._table, row_id) for row_id in self._rng.sample(IDS, 30)])
        changes = [upsert(self._model, key, row, self._rng) for key, row in rows.items()]
        # An imported row keeps its code, because it replaces only a row with the same primary key.
        changes = [
            Change(key, before, after._replace(code=before.code) if before and after else after)
            for key, before, after in changes
        ]
        file = self._deployment.home / f"files/import-{self._rng.getrandbits(48):x}.csv"
        file.write_text("".join(",".join(map(str, after)) + "\n" for _, _, after in changes if after))
        # After any error, the job may continue in the background.
        outcome = Outcome.UNKNOWN
        try:
            options = "on_duplicate_key = 'replace', skip_rows = 0, fields_terminated_by = ','"
            self._submit(f"IMPORT INTO {self._table} ({COLUMN_LIST}) FROM '{file.as_uri()}' WITH {options}")
            outcome = Outcome.ACKNOWLEDGED
        finally:
            self._model.finish(changes, outcome)

    def _analyze(self) -> None:
        self._submit(f"ANALYZE TABLE {self._table}")
