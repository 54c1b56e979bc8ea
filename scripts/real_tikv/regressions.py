"""Scripted combinations of faults that have exposed bugs. Each runs on a new cluster.

A job may wait while a store is down, so it has to finish only after the store has returned.
"""

import contextlib
import itertools
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from .checks import check_jobs_finish
from .deployment import Deployment
from .model import Row, compare
from .process import ClusterError, Process, wait_until
from .sql import SqlError
from .tables import PLAIN, definition, read_rows, show_definition

ROWS = 30_000
BATCH_ROWS = 2_000
# The index of this many wide rows needs six ingest subtasks.
WIDE_ROWS = 480_000
# This time exceeds the TTL of any lock that a killed node has left.
ABSENCE_SECONDS = 65
FREEZE_SECONDS = 30
# A job that writes nothing for this long is waiting for the missing store.
STALL_SECONDS = 120
# This number exceeds the keys of one-phase transactions, which have a prewrite but no commit.
# TiKV publishes its metrics late, so those keys can include the last batch of the initial rows.
MIN_LOCKED_KEYS = BATCH_ROWS + 1_000
CLIENTS = 4
ADD_INDEX = "ADD INDEX by_note (note)"


class Scenario:
    """A table with known rows, and the steps that the regressions share."""

    def __init__(self, deployment: Deployment, rows: int = ROWS) -> None:
        self._deployment = deployment
        self._report = deployment.report
        self._rows = [Row(number, number, number % 100, 0, f"note {number:08}") for number in range(rows)]
        self._stopped_store: Process | None = None
        self._keys_before_attempt: Counter[str] = Counter()
        deployment.start(nodes=1)
        deployment.query("SET GLOBAL tidb_enable_auto_analyze = OFF")
        deployment.query("CREATE DATABASE IF NOT EXISTS shop")
        deployment.query(definition(PLAIN))
        for start in range(0, rows, BATCH_ROWS):
            values = ", ".join(str(tuple(row)) for row in self._rows[start : start + BATCH_ROWS])
            deployment.query(f"INSERT IGNORE INTO {PLAIN} VALUES {values}")

    def alter_with_store_down(self, clause: str) -> None:
        leader = self._deployment.lease_leader()
        self._stopped_store = next(store for store in self._deployment.cluster.stores if store is not leader)
        self._stopped_store.kill()
        self._report.faults.append("kill-store")
        # This query waits for the election of any leader that the store had.
        self._deployment.query(f"SELECT COUNT(*) FROM {PLAIN}")
        self._keys_before_attempt = self._deployment.cluster.written_keys()
        with self._deployment.session() as session:
            session.execute("SET ilmenite_ddl_async = ON")
            session.execute(f"ALTER TABLE {PLAIN} {clause}")

    def kill_during_ingest(self, node: Process, share: float, *, with_locks: bool = False) -> None:
        """Kills a node when the job's current attempt has written this share of the rows.

        The progress comes from TiKV's metrics, because a job reports its rows before it has written them.
        """
        try:
            wait_until(
                lambda: self._written_keys()["prewrite"] >= share * ROWS,
                "the ingest",
                STALL_SECONDS,
                interval=0.05,
            )
            if with_locks:
                wait_until(lambda: self._freeze_with_locks(node), "the ingest's locks", 60, interval=0.05)
        except ClusterError:
            if not (jobs := self._deployment.unfinished_jobs()):
                raise ClusterError("the job ended before the node could be killed") from None
            self._report.event(f"the job is waiting: {jobs}", show=True)
        node.kill()
        self._report.faults.append("kill-node")
        self._report.event(f"killed {node.name} after {dict(self._written_keys())}")

    def _written_keys(self) -> Counter[str]:
        return self._deployment.cluster.written_keys() - self._keys_before_attempt

    def _freeze_with_locks(self, node: Process) -> bool:
        """Freezes the node, and thaws it again unless a batch stays locked after its requests have ended."""
        node.freeze()
        time.sleep(3)
        keys = self._written_keys()
        if keys["prewrite"] - keys["commit"] >= MIN_LOCKED_KEYS:
            return True
        node.thaw()
        return False

    def restart(self, node: Process) -> None:
        self._keys_before_attempt = self._deployment.cluster.written_keys()
        node.start()
        wait_until(node.is_listening, node.name, interval=0.1)

    def update(self, node: Process, row_id: int) -> None:
        row = self._rows[row_id]
        note = f"update {row.version} of {row_id}"
        with self._deployment.session(node) as session:
            session.execute(f"UPDATE {PLAIN} SET note = '{note}', version = version + 1 WHERE id = {row_id}")
        self._rows[row_id] = row._replace(note=note, version=row.version + 1)
        self._report.count("statements", "UPDATE")

    def update_everywhere(self, node: Process, seconds: float) -> None:
        """Updates rows all over the table, starting with the first. Every statement must succeed."""

        def run_client(client: int) -> None:
            for number in paced(seconds):
                # The clients write different rows, because an id modulo `CLIENTS` is the client's number.
                self.update(node, (number * 877 * CLIENTS + client * (ROWS // CLIENTS + 1)) % ROWS)

        with ThreadPoolExecutor(CLIENTS) as clients:
            list(clients.map(run_client, range(CLIENTS)))

    def finish(self, marker: str) -> None:
        """Restarts the store, and checks the rows and that the table's definition contains `marker`."""
        if self._stopped_store:
            self._stopped_store.start()
        self._deployment.wait_until_healthy()
        check_jobs_finish(self._deployment, seconds=600)
        if marker not in show_definition(self._deployment, PLAIN):
            self._report.finding("failed job", str(self._deployment.query("ADMIN SHOW DDL JOBS 1")))
        expected = {(PLAIN, row.id): row for row in self._rows}
        compare(self._report, "lost or unexpected write", expected, read_rows(self._deployment, PLAIN))
        self._deployment.query(f"ADMIN CHECK TABLE {PLAIN}")


def paced(seconds: float, interval: float = 0.1) -> Iterator[int]:
    deadline = time.monotonic() + seconds
    for number in itertools.takewhile(lambda _: time.monotonic() < deadline, itertools.count()):
        yield number
        time.sleep(interval)


def repeated_ingest(deployment: Deployment) -> None:
    """A second attempt leaves locks on keys that the first has committed. Rolling one back panics TiKV."""
    scenario = Scenario(deployment)
    node = deployment.nodes[0]
    scenario.alter_with_store_down(ADD_INDEX)
    scenario.kill_during_ingest(node, share=0.8)
    scenario.restart(node)
    scenario.kill_during_ingest(node, share=0.1)
    time.sleep(ABSENCE_SECONDS)
    scenario.restart(node)
    scenario.update_everywhere(node, seconds=20)
    scenario.finish("`by_note`")


def expired_ingest_locks(deployment: Deployment) -> None:
    """Updates meet the expired locks of one attempt, and then the live locks of the next."""
    scenario = Scenario(deployment)
    node = deployment.nodes[0]
    scenario.alter_with_store_down(ADD_INDEX)
    scenario.kill_during_ingest(node, share=0.1, with_locks=True)
    time.sleep(ABSENCE_SECONDS)
    scenario.restart(node)
    scenario.update_everywhere(node, seconds=45)
    # The change feed also resolves locks, so it may get the error instead of a client.
    if "Error(Committed" in node.log.read_text(errors="replace"):
        deployment.report.finding("rollback of a committed key", f"see {node.log}")
    scenario.finish("`by_note`")


def read_during_rewrite(deployment: Deployment) -> None:
    """Reads must not fail on the locks that a killed node's row rewrite has left."""
    scenario = Scenario(deployment)
    owner = deployment.nodes[0]
    scenario.alter_with_store_down("MODIFY qty VARCHAR(12)")
    scenario.kill_during_ingest(owner, share=0.25, with_locks=True)
    # The second node joins only now, because it could otherwise have claimed the rewrite.
    reader = deployment.add_node()
    wait_until(reader.is_listening, reader.name)
    with deployment.session(reader) as session:
        for _ in paced(30, interval=2):
            if (count := session.execute(f"SELECT COUNT(*) FROM {PLAIN}")[0][0]) != ROWS:
                deployment.report.finding("wrong read", f"{count} rows instead of {ROWS}")
            deployment.report.count("statements", "SELECT")
    scenario.restart(owner)
    scenario.finish("`qty` varchar")


def frozen_store(deployment: Deployment) -> None:
    """A node must keep its lease while the store that leads the lease's region is frozen."""
    Scenario(deployment, rows=100)
    update = f"UPDATE {PLAIN} SET version = version + 1 WHERE id = "

    def run_statement(number: int) -> None:
        # Other errors are permitted during the failover. The session reports a lost lease as a finding.
        with deployment.session() as session, contextlib.suppress(SqlError):
            session.execute(f"{update}{number}")
            deployment.report.count("statements", "UPDATE")

    # The freeze is repeated, because an election takes a random time and a short one hides the bug.
    for _ in range(3):
        deployment.wait_until(deployment.lease_leader, "a leader")
        store = deployment.lease_leader()
        store.freeze()
        deployment.report.faults = ["freeze-store"]
        threading.Timer(FREEZE_SECONDS, store.thaw).start()
        # Each statement has its own thread, because a blocked client could miss the time without a lease.
        with ThreadPoolExecutor(max_workers=100) as clients:
            list(clients.map(run_statement, paced(FREEZE_SECONDS + 5, interval=1)))
        deployment.query(f"{update}0")
    if "lost its lease" in deployment.nodes[0].log.read_text(errors="replace"):
        deployment.report.finding("lost lease", f"see {deployment.nodes[0].log}")


def spread_ingests(deployment: Deployment) -> None:
    """A build must write to leaders on all stores from its start."""
    deployment.start(nodes=3)
    deployment.query("SET GLOBAL tidb_enable_auto_analyze = OFF")
    deployment.query(f"SET GLOBAL tidb_cloud_storage_uri = '{deployment.home.as_uri()}/sort'")
    deployment.query("CREATE TABLE test.wide (id INT PRIMARY KEY, note VARCHAR(700))")
    deployment.query(f"SPLIT TABLE test.wide BETWEEN (0) AND ({WIDE_ROWS}) REGIONS 64")
    for start in range(0, WIDE_ROWS, BATCH_ROWS):
        values = ", ".join(f"({row}, REPEAT(MD5({row}), 20))" for row in range(start, start + BATCH_ROWS))
        deployment.query(f"INSERT IGNORE INTO test.wide VALUES {values}")
    samples = []
    with ThreadPoolExecutor(1) as client:
        build = client.submit(deployment.query, f"ALTER TABLE test.wide {ADD_INDEX}")
        while not build.done():
            samples.append(deployment.cluster.ingests())
            time.sleep(0.3)
        build.result()
    total = deployment.cluster.ingests()
    first = next((counts for counts in samples if all(counts)), total)
    details = f"ingests by store: {first} when all stores had one, and {total} at the end"
    deployment.report.event(details, show=True)
    if sum(first) > sum(total) / 2:
        deployment.report.finding("hot store", details)


REGRESSIONS: dict[str, Callable[[Deployment], None]] = {
    "repeated-ingest": repeated_ingest,
    "expired-ingest-locks": expired_ingest_locks,
    "read-during-rewrite": read_during_rewrite,
    "frozen-store": frozen_store,
    "spread-ingests": spread_ingests,
}
