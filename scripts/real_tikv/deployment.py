"""A TiKV cluster with Ilmenite's processes, and the checks of their health and logs."""

import random
import re
from collections.abc import Callable
from pathlib import Path

from launcher import HOST, TIMEOUT_SECONDS

from .cluster import Cluster, configuration
from .process import ClusterError, Process, free_address, free_port, wait_until
from .report import Report
from .sql import Rows, Session, SqlError

# A transaction spills at 1/64 of this limit, so a low limit makes large transactions cheap to test.
NODE_MEMORY_BYTES = 512 << 20
LEASE_KEY = b"i/node/"
MAX_TS_WARNING = "possible invalid max_ts update"
PANIC = re.compile(r"\[FATAL\]|panicked at|^panic: ")
# Fewer threads use less CPU. All timeouts keep their defaults, because they determine the failover time.
SMALL_THREAD_POOLS = """\
[server]
grpc-concurrency = 1
[raftstore]
store-pool-size = 1
apply-pool-size = 1
"""


class Deployment:
    def __init__(self, binary: str, home: Path) -> None:
        self.home = home
        self.cluster = Cluster(home, free_address(), configuration() + SMALL_THREAD_POOLS)
        self.report = Report(home)
        self.nodes: list[Process] = []
        self.workers: list[Process] = []
        self._binary = binary

    def start(self, nodes: int, workers: int = 0) -> None:
        self.cluster.start()
        for _ in range(nodes):
            self.add_node()
            self.wait_until_healthy()
        for number in range(1, workers + 1):
            self.workers.append(self._start_ilmenite(f"worker-{number}", ["worker"], "--status-port"))

    def add_node(self) -> Process:
        options = ["server", "--log-bin", "--status-port=0"]
        self.nodes.append(self._start_ilmenite(f"node-{len(self.nodes) + 1}", options, "--port"))
        return self.nodes[-1]

    def _start_ilmenite(self, name: str, options: list[str], port_option: str) -> Process:
        port = free_port()
        (self.home / name).mkdir()
        command = [self._binary, *options, f"{port_option}={port}", f"--temp-dir={self.home / name}"]
        command += [f"--store=tikv://{self.cluster.pd.address}", f"--memory-limit={NODE_MEMORY_BYTES}"]
        process = Process(name, f"{HOST}:{port}", command, self.home)
        process.start()
        return process

    def close(self) -> None:
        for process in self._processes():
            self._has_crashed(process)
            process.kill()
        self.check_logs()

    def session(self, node: Process | None = None) -> Session:
        return Session(node or random.choice(self.nodes), self.report)

    def query(self, statement: str, node: Process | None = None) -> Rows:
        """Runs an idempotent statement, and retries it after transient errors."""
        rows: Rows = []

        def attempt() -> bool:
            with self.session(node) as session:
                try:
                    rows.extend(session.execute(statement))
                except SqlError as error:
                    if error.is_transient():
                        raise
                    raise ClusterError(str(error)) from error
            return True

        wait_until(attempt, statement[:100], interval=1)
        return rows

    def wait_until(
        self, condition: Callable[[], object], what: str, seconds: float = TIMEOUT_SECONDS
    ) -> None:
        """Waits on the main thread, and restarts the processes that crash meanwhile."""

        def holds() -> object:
            self.restart_crashed()
            return condition()

        wait_until(holds, what, seconds, interval=1)

    def wait_until_healthy(self) -> None:
        self.wait_until(self.cluster.is_ready, "three replicas of every region")
        self.wait_until(lambda: all(node.is_listening() for node in self.nodes), "the SQL nodes")

    def unfinished_jobs(self) -> Rows:
        columns = "JOB_ID, STATE, PHASE, QUERY, ERROR, COMMENTS"
        jobs = self.query(f"SELECT {columns} FROM information_schema.ddl_jobs WHERE END_TIME IS NULL")
        for kind in ["BACKUPS", "RESTORES", "EXPORTS"]:
            # The sixth column is `Finish_time`.
            jobs += [job for job in self.query(f"SHOW {kind}") if job[5] is None]
        return jobs

    def lease_leader(self) -> Process:
        """Returns the store that leads the region of the nodes' leases."""
        leader, ids = self.cluster.api.region_of(LEASE_KEY).leader_store, self.cluster.api.store_ids()
        for store in self.cluster.stores:
            if leader and ids.get(store.address) == leader:
                return store
        raise OSError("PD reports no leader for the region of the leases")

    def ddl_owner(self) -> Process:
        address = self.query("ADMIN SHOW DDL")[0][2]
        return next((node for node in self.nodes if node.address == address), self.nodes[0])

    def restart_crashed(self) -> None:
        for process in self._processes():
            if self._has_crashed(process):
                process.start()

    def check_logs(self) -> None:
        for process in self._processes() + self.cluster.removed_stores:
            warnings = []
            for line in process.new_log_lines():
                if PANIC.search(line):
                    self.report.finding("panic", f"{process.name}: {line[:900]}")
                elif MAX_TS_WARNING in line:
                    self.report.count("TiKV warnings", MAX_TS_WARNING)
                    warnings.append(line)
            if warnings:
                self.report.finding("max_ts warning", f"{len(warnings)} in {process.name}: {warnings[0]}")

    def _processes(self) -> list[Process]:
        return [*self.workers, *self.nodes, *self.cluster.stores, self.cluster.pd]

    def _has_crashed(self, process: Process) -> bool:
        if (code := process.exit_code()) is not None:
            last_line = process.log.read_text(errors="replace").rstrip().rpartition("\n")[2]
            self.report.finding("process exit", f"{process.name} exited with code {code}: {last_line[:500]}")
        return code is not None
