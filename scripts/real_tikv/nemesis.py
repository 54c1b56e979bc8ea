"""Injects two faults at a time into a real cluster, while writers and jobs run.

Each round has these steps:

1. `_prepare` chooses the jobs' settings, and splits the tables into several regions.
2. `Writer` and `JobRunner` threads start.
3. `_inject` begins two faults, each shortly after a job has started, and later ends them.
4. The cluster recovers, and the threads stop.
5. `Checker` checks the jobs, rows, binary log and indexes, and `check_logs` searches for panics.

The seed determines the kinds and durations of the faults, and the order of the jobs. It does not determine
how they interleave.
"""

import contextlib
import functools
import random
import threading
import time
from collections.abc import Callable

from .checks import Checker, check_jobs_finish
from .deployment import Deployment
from .faults import Fault, fault_pairs, may_cost_lease, plan_faults
from .jobs import JobRunner
from .model import Model
from .process import ClusterError, Process
from .sql import STATEMENT_SECONDS
from .tables import (
    IDS,
    JOB_TABLES,
    PLAIN,
    create_tables,
    key_prefixes,
    restore_clustered_key,
    row_key,
)
from .writers import Writer

WRITERS_PER_NODE = 2
ROUNDS_PER_LARGE_TRANSACTION = 4
# The durations range from less than a Raft election to more than a node's lease.
OVERLAP_SECONDS = [3, 8, 14, 20, 30, 55]
MAX_CONSECUTIVE_ABORTED_ROUNDS = 3
# PD merges the regions of earlier rounds, so that their number stays small.
PD_SETTINGS = {"split-merge-interval": "90s", "patrol-region-interval": "500ms"}


def run_nemesis(deployment: Deployment, seed: int, minutes: float) -> None:
    deployment.report.event(f"seed {seed}, {minutes:g} minutes, logs in {deployment.home}", show=True)
    deployment.start(nodes=2, workers=1)
    (deployment.home / "files").mkdir()
    deployment.wait_until(lambda: deployment.cluster.api.request("POST", "config", PD_SETTINGS), "PD")
    create_tables(deployment)
    Nemesis(deployment, seed).run(minutes)


class Nemesis:
    def __init__(self, deployment: Deployment, seed: int) -> None:
        self._deployment = deployment
        self._report = deployment.report
        self._rng = random.Random(seed)
        self._model = Model(self._report)
        self._checker = Checker(deployment, self._model)
        self._runners = [JobRunner(deployment, self._model, table, self._new_rng()) for table in JOB_TABLES]
        self._burst = threading.Event()
        self._threads: list[threading.Thread] = []

    def run(self, minutes: float) -> None:
        self._writer(self._deployment.nodes[0]).load()
        deadline = time.monotonic() + minutes * 60
        last_completed = 0
        for number, kinds in enumerate(fault_pairs(self._new_rng()), 1):
            start = time.monotonic()
            with self._report.catching("aborted round"):
                self._run_round(kinds, is_large=number % ROUNDS_PER_LARGE_TRANSACTION == 2)
                last_completed = number
            self._deployment.check_logs()
            self._print_round(f"round {number}: {' + '.join(kinds)}, {time.monotonic() - start:.0f} s")
            if number - last_completed >= MAX_CONSECUTIVE_ABORTED_ROUNDS:
                raise ClusterError("the cluster does not recover")
            if time.monotonic() > deadline:
                return

    def _run_round(self, kinds: tuple[str, str], *, is_large: bool) -> None:
        # The previous round may have been aborted.
        self._deployment.wait_until_healthy()
        self._join_threads()
        faults = plan_faults(self._deployment, kinds, self._prepare(), self._new_rng())
        self._report.faults, self._report.may_lose_lease = [], False
        stop = threading.Event()
        try:
            for node in self._deployment.nodes * WRITERS_PER_NODE:
                self._spawn(functools.partial(self._writer(node).run, stop, self._burst))
            time.sleep(2)
            for runner in self._runners:
                self._spawn(functools.partial(runner.run, stop))
            self._inject(kinds, faults, self._rng.choice(faults) if is_large else None)
            for fault in faults:
                fault.recover()
            self._deployment.wait_until_healthy()
            # The writers continue, so that they meet the locks that the faults have left.
            time.sleep(5)
        finally:
            stop.set()
            self._wake_runners()
        self._join_threads()
        self._report.event("checking")
        self._checker.check()

    def _prepare(self) -> list[bytes]:
        """Returns the current key prefixes of the tables."""
        settings = {
            "tidb_cloud_storage_uri": ["''", f"'{self._deployment.home.as_uri()}/files/sort'"],
            "ilmenite_ddl_shuffle": ["ON", "OFF"],
            # A low speed makes the ingest of a small table long enough for a fault to hit it.
            "tidb_ddl_reorg_max_write_speed": ["0", "8192", "16384"],
        }
        assignments = ", ".join(
            f"GLOBAL {name} = {self._rng.choice(values)}" for name, values in settings.items()
        )
        self._report.event(f"SET {assignments}")
        self._deployment.query(f"SET {assignments}")
        if self._rng.random() < 0.25:
            restore_clustered_key(self._deployment, PLAIN)
        prefixes = key_prefixes(self._deployment)
        # PD refuses to split a region that already has an operator.
        with contextlib.suppress(OSError):
            self._deployment.cluster.api.split_at(
                [b"t", *(row_key(prefix, len(IDS) // 2) for prefix in prefixes)]
            )
        return prefixes

    def _inject(self, kinds: tuple[str, str], faults: list[Fault], during_large: Fault | None) -> None:
        """Begins and ends the faults. A large transaction starts just before the fault `during_large`."""
        active: dict[Fault, str] = {}
        # The longer delays let the second fault hit a job that started after the first fault's failover.
        delays = [self._rng.choice([0, 3, 15, 22]), self._rng.choice(OVERLAP_SECONDS)]
        try:
            for kind, fault, delay in zip(kinds, faults, delays, strict=True):
                self._wake_runners()
                time.sleep(self._rng.uniform(0, 1.5))
                if fault is during_large:
                    self._spawn(self._writer(self._rng.choice(self._deployment.nodes)).run_large_transaction)
                # A burst of writes makes it likely that the fault interrupts a commit.
                self._burst.set()
                time.sleep(self._rng.uniform(0.2, 1.5))
                self._burst.clear()
                self._deployment.restart_crashed()
                active[fault] = f"{kind} {fault.target.name}" if fault.target else kind
                self._report.faults.append(kind)
                self._report.may_lose_lease = may_cost_lease(self._report.faults)
                self._report.count("faults", kind)
                self._report.event(f"fault begins: {active[fault]}")
                fault.begin()
                self._sustain(list(active), delay)
        finally:
            for fault in self._rng.sample(list(active), len(active)):
                self._report.event(f"fault ends: {active[fault]}")
                fault.end()
                time.sleep(self._rng.uniform(0, 3))

    def _sustain(self, faults: list[Fault], seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            for fault in faults:
                try:
                    fault.tick()
                except OSError as error:
                    self._report.event(f"PD request failed: {error}")
            time.sleep(1)

    def _new_rng(self) -> random.Random:
        return random.Random(self._rng.random())

    def _writer(self, node: Process) -> Writer:
        return Writer(self._deployment.session(node), self._model, self._report, self._new_rng())

    def _wake_runners(self) -> None:
        for runner in self._runners:
            runner.wakeup.set()

    def _spawn(self, work: Callable[[], None]) -> None:
        thread = threading.Thread(target=self._report.catching("client failed")(work), daemon=True)
        self._threads.append(thread)
        thread.start()

    def _join_threads(self) -> None:
        def have_ended() -> bool:
            self._threads = [thread for thread in self._threads if thread.is_alive()]
            return not self._threads

        try:
            self._deployment.wait_until(have_ended, "the clients", seconds=180)
        except ClusterError:
            # The clients may be waiting for a stuck job, which this check reports and cancels.
            check_jobs_finish(self._deployment, seconds=120)
            self._deployment.wait_until(have_ended, "the clients", STATEMENT_SECONDS)

    def _print_round(self, title: str) -> None:
        counts = self._report.counts
        outcomes = ", ".join(f"{count} {name}" for name, count in sorted(counts("transactions").items()))
        totals = f"{counts('final job states').total()} jobs; {counts('client errors').total()} errors"
        self._report.event(
            f"{title}; so far {outcomes}; {totals}; {self._report.findings.total()} findings", show=True
        )
