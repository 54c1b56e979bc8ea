"""Runs the statements and values of `matrix.toml` through a driver, and compares the two servers' answers.

A runner is a small program for one driver. Its arguments are the host, port, user, password and database. It
reads one step per line, with tabs between the fields, and prints one answer per step:

    text SQL         Runs a statement through the text protocol.
    prepare SQL      Closes the previous prepared statement, and prepares a new one.
    read VALUE...    Executes the prepared statement, which returns rows.
    write VALUE...   Executes the prepared statement, which returns the number of affected rows.

An answer has the client's type of every value. For an error it has the code and SQLSTATE, but no message.
"""

import itertools
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field

from launcher import HOST, TIMEOUT_SECONDS

from real_drivers.accepted import Difference, judge
from real_drivers.environment import (
    CACHE,
    CONNECTOR_J_VERSION,
    DATABASE,
    MYSQL2,
    PASSWORD,
    SOURCES,
    USER,
    Server,
    SetupError,
    go_module,
    npm_install,
)


@dataclass(frozen=True)
class Step:
    line: str
    # The name under which the answer is compared. The steps that only set up a test have none.
    test: str | None = None
    # MySQL converts a parameter to the type that it had in an earlier execution, which can change the result.
    # The reference for a reused statement is therefore a new statement, which only MySQL prepares.
    mysql_only: bool = False


@dataclass(frozen=True)
class Group:
    """A group of statements, with the fields that the header of `matrix.toml` describes."""

    statements: list[str]
    values: list[str]
    before: list[str] = field(default_factory=list)
    check: str | None = None
    reuse: bool = False

    def steps(self, sql: str, sets: dict[str, list[str]]) -> Iterator[Step]:
        choices = [[value for name in names.split() for value in sets[name]] for names in self.values]
        for number, values in enumerate(itertools.product(*choices)):
            test = f"{sql} <- {', '.join(values)}{' [reused]' if self.reuse else ''}"
            yield from (Step(f"text\t{statement}") for statement in self.before)
            prepare_test = None if number > 0 or self.reuse else f"{sql} [prepare]"
            yield Step(f"prepare\t{sql}", prepare_test, mysql_only=number > 0 and self.reuse)
            parameters = itertools.islice(itertools.cycle(values), sql.count("?"))
            yield Step("\t".join(["write" if self.check else "read", *parameters]), test)
            if self.check:
                yield Step(f"text\t{self.check}", f"{test} [stored]")


def plan() -> list[Step]:
    matrix = tomllib.loads((SOURCES / "matrix.toml").read_text())
    steps = [Step("text\t" + " ".join(statement.split())) for statement in matrix["schema"]]
    for fields in matrix["group"]:
        # A group with `columns` is a template, which is repeated for each column.
        for column in fields.pop("columns", [""]):
            check = fields["check"].replace("$column", column) if "check" in fields else None
            group = Group(**fields | {"check": check})
            for sql in group.statements:
                steps += group.steps(sql.replace("$column", column), matrix["values"])
    return steps


def mysql2() -> list[str]:
    return ["node", str(shutil.copy(SOURCES / "runner.mjs", npm_install("mysql2", MYSQL2)))]


def connector_j() -> list[str]:
    directory = CACHE / "java"
    library = directory / f"mysql-connector-j-{CONNECTOR_J_VERSION}.jar"
    if not library.exists():
        options = [
            f"-Dartifact=com.mysql:mysql-connector-j:{CONNECTOR_J_VERSION}",
            f"-DoutputDirectory={directory}",
        ]
        # Older versions of the plugin need a project.
        goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy"
        subprocess.run(["mvn", "-q", "-B", goal, *options], check=True)
    subprocess.run(["javac", "-Xlint:all", "-Werror", "-d", directory, SOURCES / "Runner.java"], check=True)
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{directory}:{library}", "Runner"]


def go_sql_driver() -> list[str]:
    directory = go_module()
    shutil.copy(SOURCES / "runner.go", directory)
    subprocess.run(["go", "vet", "."], cwd=directory, check=True)
    subprocess.run(["go", "build", "-buildvcs=false", "."], cwd=directory, check=True)
    return [str(directory / "runner")]


# Each function installs a driver, and returns the command of its runner.
RUNNERS = {"mysql2": mysql2, "connector-j": connector_j, "go": go_sql_driver}


def answers(runner: list[str], steps: list[Step], server: Server) -> list[tuple[str, str]]:
    """Runs the steps on a new server, and returns the name and the answer of each test."""
    with server.running() as port:
        command = [*runner, HOST, str(port), USER, PASSWORD, DATABASE]
        text = "\n".join(step.line for step in steps)
        output = subprocess.check_output(command, input=text.encode(), timeout=TIMEOUT_SECONDS)
    lines = output.decode(errors="backslashreplace").removesuffix("\n").split("\n")
    if len(lines) != len(steps):
        raise SetupError(f"the runner answered {len(lines)} of {len(steps)} steps on {server.name}")
    for step, answer in zip(steps, lines, strict=True):
        if step.test is None and step.line.startswith("text") and not answer.startswith(("rows", "affected")):
            raise SetupError(f"{step.line} failed on {server.name}: {answer}")
    return [(step.test, answer) for step, answer in zip(steps, lines, strict=True) if step.test]


def compare(part: str, mysql: Server, ilmenite: Server) -> bool:
    runner, steps = RUNNERS[part](), plan()
    reference = answers(runner, steps, mysql)
    found = answers(runner, [step for step in steps if not step.mysql_only], ilmenite)
    compared = [Difference(*expected, answer) for expected, (_, answer) in zip(reference, found, strict=True)]
    # A typing error in a statement would fail on both servers, and so pass without testing anything.
    statements = {result.test.partition(" <- ")[0] for result in compared if " <- " in result.test}
    for result in compared:
        if result.mysql.startswith(("rows", "affected")) and not result.test.endswith("[stored]"):
            statements.discard(result.test.partition(" <- ")[0])
    if statements:
        raise SetupError(f"MySQL rejects every execution of {sorted(statements)}")
    return judge(part, len(compared), [result for result in compared if result.mysql != result.ilmenite])
