"""Collects the findings and counters of a run, and writes its events to `events.log`."""

import contextlib
import re
import threading
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from .process import ClusterError

LEASE_LOST = 8027
# Rust's debug format and protobuf's text format, as they appear in TiKV's errors.
RAW_TEXT = re.compile(r"\b(Error|Txn|Mvcc|Engine|Request|Some)\(|\{ \w+: |\bkey: \[\d")
PRINTED_FINDINGS_PER_KIND = 5


class Report:
    def __init__(self, home: Path) -> None:
        # The faults of the current round. They stay listed during recovery, because their effects last.
        self.faults: list[str] = []
        self.may_lose_lease = False
        self.findings: Counter[str] = Counter()
        self._counters: dict[str, Counter[str]] = {}
        self._log = home / "events.log"
        self._lock = threading.RLock()

    def event(self, text: str, *, show: bool = False) -> None:
        line = f"{time.strftime('%H:%M:%S', time.gmtime())} {text}"
        with self._lock, self._log.open("a") as log:
            print(line, file=log)
            if show:
                print(line[:1200], flush=True)

    def count(self, group: str, name: str) -> None:
        with self._lock:
            self._counters.setdefault(group, Counter())[name] += 1

    def counts(self, group: str) -> Counter[str]:
        with self._lock:
            return Counter(self._counters.get(group, {}))

    def finding(self, kind: str, details: str) -> None:
        with self._lock:
            self.findings[kind] += 1
            show = self.findings[kind] <= PRINTED_FINDINGS_PER_KIND
            self.event(f"FINDING {kind} [{self._fault_names()}]: {details}", show=show)

    def client_error(self, code: int, details: str) -> None:
        self.count("client errors", str(code))
        self.count(f"client errors with {self._fault_names()}", str(code))
        self.event(f"error {details}")
        if RAW_TEXT.search(details):
            self.finding("raw TiKV text", details)
        if code == LEASE_LOST and not self.may_lose_lease:
            self.finding("lost lease", details)

    def is_lost_import_source(self, error: str) -> bool:
        """Returns whether the faults explain an import's failure, since its files belong to one node."""
        may_have_left = self.may_lose_lease or any("node" in fault for fault in self.faults)
        return may_have_left and "the files on its local disk has left the cluster" in error

    @contextlib.contextmanager
    def catching(self, kind: str) -> Iterator[None]:
        """Turns an exception into a finding, so that one failed step does not end a long run."""
        try:
            yield
        except (ClusterError, OSError) as error:
            self.finding(kind, str(error))
        except Exception:  # noqa: BLE001
            self.finding(kind, traceback.format_exc())

    def summarize(self) -> None:
        with self._lock:
            for group, counts in [*sorted(self._counters.items()), ("findings", self.findings)]:
                listed = ", ".join(f"{name}: {count}" for name, count in sorted(counts.items()))
                self.event(f"{group}: {listed or 'none'}", show=True)

    def _fault_names(self) -> str:
        return " + ".join(sorted(self.faults)) or "no fault"
