"""The expected rows, given the outcome that each transaction reported to its client.

A transaction reserves the rows that it will write, so their values do not depend on the commit order. After
an unknown outcome the rows stay reserved, and the next check requires all or none of the changes.
"""

import enum
import hashlib
import itertools
import random
import threading
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from .report import Report

COLUMNS = ["id", "code", "qty", "version", "note"]
WORDS = [f"word{number:02}" for number in range(40)]


class Row(NamedTuple):
    id: int
    # A unique value, which each write replaces.
    code: int
    # The sum over all rows is zero in every snapshot.
    qty: int
    # Each update increments the stored value, so that later updates cannot hide a lost one.
    version: int
    note: str


# A table's name and a row's id.
Key = tuple[str, int]


class Change(NamedTuple):
    key: Key
    before: Row | None
    after: Row | None


class Outcome(enum.Enum):
    ACKNOWLEDGED = "acknowledged"
    FAILED = "failed"
    UNKNOWN = "unknown"


def abbreviate(note: str) -> str:
    return note if len(note) <= 100 else hashlib.sha256(note.encode()).hexdigest()


def parse_row(values: Iterable[Any]) -> Row:
    """Converts the values of `COLUMNS`, whose SQL types change during a run."""
    row_id, code, qty, version, note = values
    return Row(int(row_id), int(code), int(qty), int(version), abbreviate(note))


def apply_changes(rows: dict[Key, Row], changes: Iterable[Change]) -> None:
    for key, _, after in changes:
        if after:
            rows[key] = after
        else:
            rows.pop(key, None)


def compare(report: Report, kind: str, expected: Mapping[Key, Row], found: Mapping[Key, Row]) -> None:
    keys = sorted(key for key in {*expected, *found} if expected.get(key) != found.get(key))
    if keys:
        examples = "; ".join(
            f"{key}: expected {expected.get(key)}, found {found.get(key)}" for key in keys[:20]
        )
        report.finding(kind, f"{len(keys)} rows differ: {examples}")


class Model:
    def __init__(self, report: Report) -> None:
        self._report = report
        self._rows: dict[Key, Row] = {}
        self._reserved: set[Key] = set()
        self._unknown: list[list[Change]] = []
        self._committed: list[list[Change]] = []
        self._codes = itertools.count(1)
        self._lock = threading.Lock()

    def new_row(self, row_id: int, rng: random.Random) -> Row:
        with self._lock:
            return Row(row_id, next(self._codes), 0, 0, " ".join(rng.sample(WORDS, 2)))

    def reserve(self, keys: list[Key]) -> dict[Key, Row | None]:
        """Reserves those of the keys that are free, and returns their rows. `finish` releases them."""
        with self._lock:
            rows = {key: self._rows.get(key) for key in keys if key not in self._reserved}
            self._reserved.update(rows)
            return rows

    def finish(self, changes: list[Change], outcome: Outcome) -> None:
        self._report.count("transactions", outcome.value)
        self._report.event(f"{outcome.value}: {[(key, row and tuple(row)) for key, _, row in changes[:30]]}")
        with self._lock:
            if outcome is Outcome.UNKNOWN:
                self._unknown.append(changes)
            else:
                self._settle(changes, is_committed=outcome is Outcome.ACKNOWLEDGED)

    def unreserved_rows(self) -> dict[Key, Row]:
        with self._lock:
            return {key: row for key, row in self._rows.items() if key not in self._reserved}

    def check(self, found: dict[Key, Row]) -> list[list[Change]]:
        """Compares the idle tables with the model. Returns the newly committed transactions."""
        with self._lock:
            for changes in self._unknown:
                applied = [found.get(change.key) == change.after for change in changes]
                if any(applied) and not all(applied):
                    self._report.finding("partial transaction", str(list(zip(applied, changes, strict=True))))
                self._report.count("unknown outcomes", "applied" if any(applied) else "not applied")
                self._settle(changes, is_committed=any(applied))
            compare(self._report, "lost or unexpected write", self._rows, found)
            committed = self._committed
            # The model continues from the actual rows, so that each difference is reported once.
            self._rows, self._unknown, self._committed = dict(found), [], []
            return committed

    def _settle(self, changes: list[Change], *, is_committed: bool) -> None:
        self._reserved.difference_update(change.key for change in changes)
        if is_committed:
            apply_changes(self._rows, changes)
            self._committed.append(changes)
