"""The checks that follow each round, while no writer is running."""

import random

from .binlog import BinlogReplay
from .deployment import Deployment
from .model import WORDS, Key, Model, Row, compare
from .process import ClusterError
from .schema_changes import CONTROLLED_INDEX
from .tables import JOB_TABLES, TABLES, read_rows, show_definition


def check_jobs_finish(deployment: Deployment, seconds: float = 300) -> None:
    try:
        deployment.wait_until(lambda: not deployment.unfinished_jobs(), "the jobs to finish", seconds)
    except ClusterError as error:
        jobs = deployment.unfinished_jobs()
        deployment.report.finding("unfinished job", f"{error}: {jobs}")
        # A stuck schema change would block every later job on its table.
        for job in {job[0] for job in jobs if isinstance(job[0], int)}:
            deployment.query(f"ADMIN CANCEL DDL JOBS {job}")


class Checker:
    def __init__(self, deployment: Deployment, model: Model) -> None:
        self._deployment = deployment
        self._report = deployment.report
        self._model = model
        self._binlog = BinlogReplay(deployment)
        self._ended_jobs: set[int] = set()

    def check(self) -> None:
        with self._report.catching("job check failed"):
            check_jobs_finish(self._deployment)
            self._check_job_results()
        rows = {key: row for table in TABLES for key, row in read_rows(self._deployment, table).items()}
        committed = self._model.check(rows)
        self._report.count("checks", "model")
        with self._report.catching("binary log check failed"):
            self._binlog.check(rows, committed)
        for table in JOB_TABLES:
            with self._report.catching("index check failed"):
                self._check_indexes(table, {key: row for key, row in rows.items() if key[0] == table})

    def _check_job_results(self) -> None:
        """Requires every job to succeed, because all are valid and no fault outlasts a job's retries."""
        jobs = (
            "SELECT JOB_ID, STATE, QUERY, ERROR FROM information_schema.ddl_jobs WHERE END_TIME IS NOT NULL"
        )
        for job, state, query, error in self._deployment.query(jobs):
            if job not in self._ended_jobs:
                self._ended_jobs.add(job)
                self._report.count("final job states", state)
                was_cancelled = CONTROLLED_INDEX.forward in str(query) and "Cancelled" in str(error)
                may_fail = was_cancelled or self._report.is_lost_import_source(str(error))
                if state not in ("done", "synced") and not may_fail:
                    self._report.finding("failed job", f"job {job} ({query}) is in state '{state}': {error}")

    def _check_indexes(self, table: str, rows: dict[Key, Row]) -> None:
        self._deployment.query(f"ADMIN CHECK TABLE {table}")
        self._report.count("checks", "ADMIN CHECK")
        if "FULLTEXT" in show_definition(self._deployment, table):
            word = random.choice(WORDS)
            found = read_rows(self._deployment, table, f"{table} WHERE MATCH (note) AGAINST ('{word}')")
            expected = {key: row for key, row in rows.items() if word in row.note}
            compare(self._report, "wrong full-text result", expected, found)
