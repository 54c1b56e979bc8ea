"""Runs the integration suites of drivers and of an ORM, and finds the tests that only Ilmenite fails.

The libraries are the published packages. The npm packages lack their tests, which are therefore read from
the same release in a Git repository that the caller provides. Tests that connect to anything other than the
server under test or their own mock server are left out, so review the new tests when you change a version.
"""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from launcher import HOST

from real_drivers.accepted import Difference, judge
from real_drivers.environment import (
    CACHE,
    DATABASE,
    GO_DRIVER,
    MYSQL2,
    PASSWORD,
    USER,
    Server,
    SetupError,
    go_module,
    npm_install,
)

PASSED = "passed"
FILE_TIMEOUT_SECONDS = 60
SUITE_TIMEOUT_SECONDS = 900
# If MySQL passes a smaller share of a suite, the setup is broken and the comparison would prove nothing.
MINIMUM_PASSED_SHARE = 0.8

# Maps the name of each test that ran to PASSED or to the output of its failure.
Outcomes = dict[str, str]
# Runs a suite against the server on a port.
Suite = Callable[[int], Outcomes]


def package_with_tests(name: str, version: str, *dependencies: str) -> Path:
    """Returns a copy of an npm package, to which the `test` directory of its release has been added."""
    directory = npm_install(f"{name}-suite", f"{name}@{version}", *dependencies)
    package = directory / "package"
    if not (package / "test").exists():
        variable = f"{name.upper()}_REPOSITORY"
        if variable not in os.environ:
            raise SetupError(
                f"cannot find the tests of {name}; set {variable} to a clone with the tag v{version}"
            )
        archive = subprocess.check_output(
            ["git", "-C", os.environ[variable], "archive", f"v{version}", "test"]
        )
        shutil.copytree(directory / "node_modules" / name, package, dirs_exist_ok=True)
        subprocess.run(["tar", "-x", "-C", package], input=archive, check=True)
    return package


def mysql2() -> Suite:
    """Prepares mysql2's suite, in which each file is a program and counts as one test."""
    tools = ["poku@4.5.0", "tsx@4.23.15", "assert-diff@3.0.4", "error-stack-parser@2.1.4"]
    package = package_with_tests("mysql2", "3.23.4", *tools)
    # These files connect to fixed ports.
    excluded = {"test-async-stack.test.mts", "tracing-channel.test.mts"}
    # The global tests change the server's settings and accounts, so they are last. A file that does not
    # import the common configuration never connects to the server under test.
    files = [
        str(file.relative_to(package))
        for directory in ("test/integration", "test/global")
        for file in sorted((package / directory).rglob("*.test.mts"))
        if file.name not in excluded and "common.test" in file.read_text()
    ]

    def run_file(file: str, port: int) -> str:
        # The suite reads the password only if CI is set.
        variables = {"CI": "1", "MYSQL_HOST": HOST, "MYSQL_PORT": str(port), "MYSQL_DATABASE": DATABASE}
        variables |= {"MYSQL_USER": "root", "MYSQL_PASSWORD": "", "MYSQL_CONNECTION_URL": ""}
        try:
            result = subprocess.run(
                ["node", "--import=tsx", file],
                cwd=package,
                env=os.environ | variables,
                capture_output=True,
                timeout=FILE_TIMEOUT_SECONDS,
                check=False,
            )
            status, output = f"exit status {result.returncode}", result.stdout + result.stderr
            if result.returncode == 0:
                return PASSED
        except subprocess.TimeoutExpired as error:
            status, output = "timed out", (error.stdout or b"") + (error.stderr or b"")
        return f"{status}\n" + re.sub(r"\x1b\[[\d;]*m", "", output.decode(errors="replace"))

    return lambda port: {file: run_file(file, port) for file in files}


def go_sql_driver() -> Suite:
    """Prepares the tests of go-sql-driver's `driver_test.go`. Its other files mostly use mock connections."""
    module, package = go_module(), GO_DRIVER.partition("@")[0]
    source = subprocess.check_output(["go", "list", "-f", "{{.Dir}}", package], cwd=module, text=True).strip()
    names = re.findall(r"^func (Test\w+)\(", Path(source, "driver_test.go").read_text(), re.MULTILINE)
    # This test connects to whichever Unix socket the server names.
    names.remove("TestUnixSocketAuthFail")

    def run(port: int) -> Outcomes:
        variables = {
            "MYSQL_TEST_ADDR": f"{HOST}:{port}",
            "MYSQL_TEST_DBNAME": DATABASE,
            "MYSQL_TEST_PROT": "tcp",
        }
        variables |= {"MYSQL_TEST_USER": "root", "MYSQL_TEST_PASS": ""}
        options = ["-json", "-count=1", "-vet=off", "-parallel=1", f"-timeout={SUITE_TIMEOUT_SECONDS}s"]
        command = ["go", "test", *options, f"-run=^({'|'.join(names)})$", package]
        result = subprocess.run(
            command, cwd=module, env=os.environ | variables, stdout=subprocess.PIPE, check=False
        )
        outcomes: Outcomes = {}
        for event in map(json.loads, result.stdout.splitlines()):
            if test := event.get("Test"):
                output = outcomes.get(test, "") + event.get("Output", "")
                outcomes[test] = PASSED if event["Action"] == "pass" else output
        return outcomes

    return run


SEQUELIZE_TOOLS = (
    "mocha@7.2.0 chai@4.3.7 chai-as-promised@7.1.1 chai-datetime@1.8.0 sinon@12.0.1 sinon-chai@3.7.0 "
    "cls-hooked@4.2.2 delay@5.0.0 js-combinatorics@0.6.1 p-map@4.0.0 p-props@4.0.0 "
    "p-settle@4.1.1 p-timeout@4.0.0"
)
# The first five connect to other hosts or to fixed ports. The hooks test Sequelize rather than the server.
SEQUELIZE_EXCLUDED = re.compile(
    r"(configuration|pool|replication|sequelize)\.test\.js|dialects/(?!mysql/)|hooks/"
)


def sequelize() -> Suite:
    package = package_with_tests("sequelize", "6.37.8", MYSQL2, *SEQUELIZE_TOOLS.split())
    tests = package / "test/integration"
    files = [
        str(file)
        for file in sorted(tests.rglob("*.test.js"))
        if not SEQUELIZE_EXCLUDED.match(str(file.relative_to(tests)))
    ]

    def run(port: int) -> Outcomes:
        variables = {"DIALECT": "mysql", "SEQ_PORT": str(port), "SEQ_MYSQL_DB": DATABASE}
        variables |= {"MYSQL_PORT_3306_TCP_ADDR": HOST, "MYSQL_PORT_3306_TCP_PORT": str(port)}
        variables |= {"SEQ_MYSQL_USER": USER, "SEQ_MYSQL_PW": PASSWORD}
        mocha = str(package.parent / "node_modules/mocha/bin/_mocha")
        output = subprocess.run(
            ["node", mocha, "--exit", "--timeout=30000", "--reporter=json-stream", *files],
            cwd=package,
            env=os.environ | variables,
            stdout=subprocess.PIPE,
            text=True,
            timeout=SUITE_TIMEOUT_SECONDS,
            check=False,
        ).stdout
        outcomes: Outcomes = {}
        for kind, test in map(json.loads, re.findall(r'^\["(?:pass|fail)",.*', output, re.MULTILINE)):
            # Some tests share a title, and a later success must not hide a failure.
            if outcomes.get(test["fullTitle"], PASSED) == PASSED:
                outcomes[test["fullTitle"]] = PASSED if kind == "pass" else f"{test['err']}\n{test['stack']}"
        return outcomes

    return run


SUITES = {"mysql2-suite": mysql2, "go-suite": go_sql_driver, "sequelize-suite": sequelize}


def compare(part: str, mysql: Server, ilmenite: Server, reuse_mysql: bool) -> bool:
    suite = SUITES[part]()

    def outcomes(server: Server, reuse: bool) -> Outcomes:
        file = CACHE / f"{part}.{server.name}.json"
        if not (reuse and file.exists()):
            with server.running() as port:
                file.write_text(json.dumps(suite(port), indent=1))
        return dict(json.loads(file.read_text()))

    reference = outcomes(mysql, reuse_mysql)
    passed = [test for test, outcome in reference.items() if outcome == PASSED]
    if len(passed) <= MINIMUM_PASSED_SHARE * len(reference):
        raise SetupError(
            f"MySQL passes only {len(passed)} of {len(reference)} tests; see {CACHE}/{part}.mysql.json"
        )
    found = outcomes(ilmenite, reuse=False)
    failed = [test for test in passed if found.get(test) != PASSED]
    return judge(
        part, len(passed), [Difference(test, PASSED, found.get(test, "did not run")) for test in failed]
    )
