"""The transactions that run during the faults. Each write records its outcome in the model."""

import contextlib
import random
import threading
import time
from collections.abc import Callable, Iterator

from .deployment import NODE_MEMORY_BYTES
from .model import Change, Key, Model, Outcome, Row, abbreviate, parse_row
from .report import Report
from .sql import Session, SqlError
from .tables import BULK, BULK_IDS, COLUMN_LIST, IDS, JOB_TABLES, TABLES

MEAN_PAUSE_SECONDS = 1.2
# This size exceeds the threshold at which a node spills a transaction.
LARGE_TRANSACTION_BYTES = NODE_MEMORY_BYTES // 56


def statement_for(change: Change) -> str:
    (table, row_id), before, after = change
    if before and after:
        relative = f"qty = qty + {after.qty - before.qty}, version = version + 1"
        return (
            f"UPDATE {table} SET {relative}, code = {after.code}, note = '{after.note}' WHERE id = {row_id}"
        )
    if before:
        # The condition keeps the delete from hiding a lost update.
        return f"DELETE FROM {table} WHERE id = {row_id} AND version = {before.version}"
    return insert_statement(table, [change])


def insert_statement(table: str, changes: list[Change]) -> str:
    values = ", ".join(str(tuple(change.after)) for change in changes if change.after)
    return f"INSERT INTO {table} ({COLUMN_LIST}) VALUES {values}"


def upsert(model: Model, key: Key, before: Row | None, rng: random.Random, amount: int = 0) -> Change:
    """Returns a change that inserts or updates a row, and adds `amount` to its quantity."""
    qty, version = (before.qty, before.version + 1) if before else (0, 0)
    return Change(key, before, model.new_row(key[1], rng)._replace(qty=qty + amount, version=version))


class Writer:
    def __init__(self, session: Session, model: Model, report: Report, rng: random.Random) -> None:
        self._session = session
        self._model = model
        self._report = report
        self._rng = rng

    def load(self) -> None:
        for table in TABLES:
            rows = self._model.reserve([(table, row_id) for row_id in (BULK_IDS if table == BULK else IDS)])
            changes = [upsert(self._model, key, None, self._rng) for key in rows]
            self._commit(changes, insert_statement(table, changes))

    def run(self, stop: threading.Event, burst: threading.Event) -> None:
        """Runs transactions until `stop` is set. There are no pauses while `burst` is set."""
        actions: list[Callable[[], None]] = [self._autocommit, self._transfer, self._lock, self._read_total]
        with self._session:
            while not stop.wait(0.01):
                burst.wait(self._rng.uniform(0, 2 * MEAN_PAUSE_SECONDS))
                # The session has already reported the error.
                with contextlib.suppress(SqlError):
                    self._session.execute("SET innodb_lock_wait_timeout = 20")
                    self._rng.choices(actions, [8, 7, 4, 1])[0]()

    def run_large_transaction(self) -> None:
        word = f"{self._rng.getrandbits(32):08x}"
        repeats = LARGE_TRANSACTION_BYTES // len(BULK_IDS) // len(word)
        note = abbreviate(word * repeats)
        rows = self._model.reserve([(BULK, row_id) for row_id in BULK_IDS])
        if not rows:
            return
        large = [
            Change(key, row, row._replace(version=row.version + 1, note=note))
            for key, row in rows.items()
            if row
        ]
        small = self._balanced_changes(2)
        with self._session, contextlib.suppress(SqlError):
            with self._transaction(large + small, "BEGIN"):
                self._session.execute(
                    f"UPDATE {BULK} SET version = version + 1, note = REPEAT('{word}', {repeats})"
                )
                for change in small:
                    self._session.execute(statement_for(change))
            self._report.count("workload", "large transaction")

    def _balanced_changes(self, count: int) -> list[Change]:
        """Reserves up to `count` rows, and returns inserts, updates and deletes that preserve the total."""
        rows: dict[Key, Row | None] = {}
        while not rows:
            rows = self._model.reserve([self._random_key() for _ in range(count)])
        changes, surplus = [], 0
        for number, (key, row) in enumerate(rows.items(), 1):
            is_last = number == len(rows)
            if row and self._rng.random() < 0.15 and (not is_last or surplus == row.qty):
                amount = -row.qty
                changes.append(Change(key, row, None))
            else:
                amount = -surplus if is_last else self._rng.randint(-99, 99)
                changes.append(upsert(self._model, key, row, self._rng, amount))
            surplus += amount
        return changes

    def _random_key(self) -> Key:
        # A few hot rows make writers meet the locks of other transactions.
        return self._rng.choice(JOB_TABLES), self._rng.choice(IDS[::100] if self._rng.random() < 0.2 else IDS)

    def _autocommit(self) -> None:
        changes = self._balanced_changes(1)
        self._commit(changes, statement_for(changes[0]))
        self._report.count("workload", "autocommit")

    def _transfer(self) -> None:
        changes = self._balanced_changes(self._rng.randint(2, 4))
        with self._transaction(changes, self._rng.choice(["BEGIN", "BEGIN", "BEGIN OPTIMISTIC"])):
            (table, row_id), expected, _ = changes[0]
            lock = self._rng.choice(["", " FOR UPDATE"])
            select = f"SELECT {COLUMN_LIST} FROM {table} WHERE id = {row_id}{lock}"
            found = [parse_row(row) for row in self._session.execute(select)]
            if found != ([expected] if expected else []):
                self._report.finding("wrong read", f"{select}: expected {expected}, found {found}")
            for change in changes:
                self._session.execute(statement_for(change))
        self._report.count("workload", "transfer")

    def _lock(self) -> None:
        """Locks rows without writing them, which leaves Lock records in TiKV."""
        table, row_id = self._random_key()
        mode = self._rng.choice(["UPDATE", "SHARE"])
        self._session.execute("BEGIN")
        self._session.execute(
            f"SELECT qty FROM {table} WHERE id BETWEEN {row_id} AND {row_id + 4} FOR {mode}"
        )
        time.sleep(self._rng.uniform(0, 0.3))
        self._session.execute(self._rng.choice(["COMMIT", "COMMIT", "ROLLBACK"]))
        self._report.count("workload", "locking read")

    def _read_total(self) -> None:
        sums = " + ".join(f"(SELECT SUM(qty) FROM {table})" for table in JOB_TABLES)
        if (total := self._session.execute(f"SELECT {sums}")[0][0]) != 0:
            self._report.finding(
                "inconsistent snapshot", f"the total is {total} on {self._session.node.name}"
            )
        self._report.count("workload", "snapshot read")

    @contextlib.contextmanager
    def _transaction(self, changes: list[Change], begin: str) -> Iterator[None]:
        try:
            self._session.execute(begin)
            yield
        except Exception:
            self._model.finish(changes, Outcome.FAILED)
            raise
        self._commit(changes, "COMMIT")

    def _commit(self, changes: list[Change], statement: str) -> None:
        try:
            self._session.execute(statement)
        except SqlError as error:
            self._model.finish(changes, Outcome.UNKNOWN if error.is_undetermined() else Outcome.FAILED)
            raise
        self._model.finish(changes, Outcome.ACKNOWLEDGED)
