"""Runs Percona Toolkit, mydumper and Flyway, and reduces their output to what two servers must agree on."""

import json
import re
import sysconfig
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from launcher import HOST

HERE = Path(__file__).resolve().parent
TABLES = ["countries", "coupons", "customers", "events", "items", "visits"]
CHUNK_ROWS = 1000
WORKLOAD = [
    *(f"SELECT * FROM customers WHERE id = {number}" for number in range(1, 6)),
    *(f"SELECT * FROM customers WHERE city = 'city{number}'" for number in range(3)),
    "SELECT i.amount FROM customers c JOIN items i ON i.customer = c.id WHERE c.email = 'user7'",
    "SELECT code FROM coupons WHERE cents = 5 AND days = 5",
    "SELECT SUM(page) FROM visits",
    "UPDATE countries SET name = 'other' WHERE id = 3",
]
HISTORY = [
    "CREATE TABLE posts (id INT, title VARCHAR(40), body TEXT, PRIMARY KEY (id) USING BTREE)",
    "INSERT LOW_PRIORITY INTO posts VALUES (1, 'Ore', 'black titanium ore'), (2, 'Sand', 'quartz')",
    "ALTER TABLE posts ADD FULLTEXT words (body), ALGORITHM=INPLACE, LOCK=SHARED",
    "CREATE INDEX by_title USING BTREE ON posts (title) LOCK=EXCLUSIVE",
    "ALTER TABLE posts MODIFY title VARCHAR(30) NOT NULL, ALGORITHM=COPY, LOCK=SHARED",
]


@dataclass
class DbaTools:
    """The tools, pointed at one server."""

    tools: Path
    home: Path
    port: int
    # Runs a command with additional environment variables, and fails unless its exit status is 0.
    output: Callable[..., str]
    sql: Callable[[str], str]

    def load(self) -> None:
        self.sql((HERE / "data.sql").read_text())

    def analyze(self) -> None:
        self.sql(f"USE store; ANALYZE TABLE {', '.join(TABLES)}")

    def debian(self, program: str, *options: str) -> str:
        root, machine = self.tools / "debian", sysconfig.get_config_var("MULTIARCH")
        return self.output(
            [str(root / "usr/bin" / program), *options],
            LD_LIBRARY_PATH=f"{root}/lib/{machine}:{root}/usr/lib/{machine}",
            MYSQL_TCP_PORT=str(self.port),
            PERL5LIB=":".join(map(str, root.glob("usr/lib/*/perl5/*"))),
        )

    def address(self) -> list[str]:
        return [f"--host={HOST}", f"--port={self.port}", "--user=root"]

    def percona(self, program: str, *options: str) -> str:
        return self.debian(program, "--no-version-check", *self.address(), *options)

    def in_chunks(self, program: str, *options: str) -> str:
        return self.percona(program, "--recursion-method=none", f"--chunk-size={CHUNK_ROWS}", *options)

    def checksum(self) -> str:
        """Returns the boundaries and the checksum of every chunk."""
        self.in_chunks("pt-table-checksum", "--databases=store")
        columns = "tbl, chunk, chunk_index, lower_boundary, upper_boundary, this_cnt, this_crc"
        return self.sql(f"SELECT {columns} FROM percona.checksums ORDER BY tbl, chunk")

    def mydumper(self) -> str:
        """Returns the number of files for each table, and all rows."""
        # Without a unique key, mydumper chooses an index by its cardinality, which needs statistics.
        self.sql("ANALYZE TABLE store.visits")
        dump = self.home / "dump"
        options = ["--database=store", f"--rows={CHUNK_ROWS}", f"--outputdir={dump}"]
        self.debian("mydumper", *self.address(), *options)
        files = sorted(file for file in dump.glob("store.*.sql") if "-schema" not in file.name)
        counts = Counter(file.name.split(".")[1] for file in files)
        rows = [row for file in files for row in re.findall(r"^\(.*\)", file.read_text(), re.MULTILINE)]
        return "\n".join([*(f"{table}: {count} files" for table, count in counts.items()), *sorted(rows)])

    def slow_log(self) -> str:
        """Returns the path of the server's slow log, after running the workload if there is no log yet."""
        log = self.home / "workload.log"
        if not log.exists():
            self.sql(f"SET GLOBAL slow_query_log_file = '{log}'; SET GLOBAL slow_query_log = ON")
            self.sql(";".join(["USE store", "SET long_query_time = 0", *WORKLOAD]))
            self.sql("FLUSH SLOW LOGS; SET GLOBAL slow_query_log = OFF")
        return str(log)

    def index_usage(self) -> str:
        return self.percona("pt-index-usage", "--databases=store", "--drop=all", self.slow_log())

    def query_digest(self) -> str:
        """Returns the fingerprint, count, database and returned rows of each query in the workload."""
        report = self.percona("pt-query-digest", "--output=json", "--limit=100%", self.slow_log())
        queries = [] if "No events processed" in report else json.loads(report)["classes"]
        lines = [
            f"{query['fingerprint']}: {query['query_count']} in {query['metrics']['db']['value']}, "
            f"{query['metrics']['Rows_sent']['sum']} rows"
            for query in queries
            if query["fingerprint"].startswith(("select", "update"))
        ]
        return "\n".join(sorted(lines))

    def duplicate_keys(self) -> str:
        report = self.percona("pt-duplicate-key-checker", "--databases=store")
        # The size is key_len times rows, and MySQL reports one row for a range with FORCE INDEX.
        return re.sub(r"(Size Duplicate Indexes +)\d{5}\b", r"\1five digits", report)

    def online_schema_change(self) -> str:
        """Returns the number of chunks, and the definition and rows of each changed table."""
        lines = []
        for table in ["coupons", "customers", "events", "items"]:
            change = "--alter=ADD flag INT NOT NULL DEFAULT 7, ADD KEY by_flag (flag)"
            # This tool disregards --port.
            options = [change, "--execute", "--statistics", f"h={HOST},P={self.port},D=store,t={table}"]
            report = self.in_chunks("pt-online-schema-change", *options)
            lines += re.findall(r"^# .*|^Successfully.*|Analyzing.*", report, re.MULTILINE)
            lines.append(self.sql(f"USE store; SHOW CREATE TABLE {table}; TABLE {table} ORDER BY 1, 2"))
        # Each server reserves AUTO_INCREMENT values in its own way.
        return re.sub(r" AUTO_INCREMENT=\d+", "", "\n".join(lines))

    def flyway(self) -> str:
        history = self.home / "history"
        history.mkdir()
        for version, statement in enumerate(HISTORY, 1):
            (history / f"V{version}__step.sql").write_text(f"{statement};\n")
        self.sql("CREATE DATABASE blog")
        java = ["java", "-cp", f"{self.tools}/flyway/*", str(HERE / "Migrate.java")]
        url = f"jdbc:mysql://{HOST}:{self.port}/blog"
        self.output([*java, url, str(history)], REDGATE_DISABLE_TELEMETRY="true")
        return self.sql(
            "USE blog; SELECT version, checksum, success FROM flyway_schema_history ORDER BY 1;"
            "SHOW CREATE TABLE posts; SELECT title FROM posts WHERE MATCH (body) AGAINST ('titanium')"
        )


# The comparisons, each with a pattern that shows that the tool did its work.
COMPARISONS: dict[str, tuple[Callable[[DbaTools], str], str]] = {
    "pt-table-checksum": (DbaTools.checksum, r"items\t5\tPRIMARY"),
    "mydumper": (DbaTools.mydumper, "customers: [45] files"),
    "pt-index-usage": (DbaTools.index_usage, "DROP KEY `by_born`"),
    "pt-query-digest": (DbaTools.query_digest, r"city = \?: 3 in store, 27 rows"),
    "pt-duplicate-key-checker": (DbaTools.duplicate_keys, "cents is a left-prefix of terms"),
    "pt-online-schema-change": (DbaTools.online_schema_change, "INSERT +5"),
    "Flyway": (DbaTools.flyway, "FULLTEXT KEY"),
}
