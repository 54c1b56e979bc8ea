"""Starts the two servers, and installs packages into the cache directory."""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import launcher

SOURCES = Path(__file__).resolve().parent
ROOT = SOURCES.parent.parent
CACHE = Path(os.environ.get("REAL_DRIVERS", ROOT / "target/real-drivers")).resolve()
MYSQL2 = "mysql2@3.27.0"
GO_DRIVER = "github.com/go-sql-driver/mysql@v1.11.0"
CONNECTOR_J_VERSION = "9.5.0"

# Sequelize's suite needs a password. The account uses mysql_native_password, because the drivers do not
# complete a first login with caching_sha2_password unless they have TLS or the server's public key.
USER, PASSWORD, DATABASE = "drivers", "secret", "test"
# The database names its character set, because MySQL's default is utf8mb3 while it reads this file.
INITIALIZATION = f"""\
DROP DATABASE IF EXISTS {DATABASE};
CREATE DATABASE {DATABASE} CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_ai_ci;
CREATE USER {USER} IDENTIFIED WITH mysql_native_password BY '{PASSWORD}';
GRANT ALL ON *.* TO {USER} WITH GRANT OPTION;
SET GLOBAL local_infile = 1;
"""
MYSQL_OPTIONS = (
    "--performance-schema=OFF",
    "--mysql-native-password=ON",
    "--skip-log-bin",
    "--gtid-mode=OFF",
    "--enforce-gtid-consistency=OFF",
    "--innodb-flush-log-at-trx-commit=0",
    # Sequelize's suite creates and drops thousands of tables, which is much faster in one tablespace.
    "--innodb-file-per-table=OFF",
)


class SetupError(Exception):
    """A comparison could not run."""


@dataclass(frozen=True)
class Server:
    name: str
    program: Path

    @contextlib.contextmanager
    def running(self) -> Iterator[int]:
        """Runs the server on new data and in UTC, and yields its loopback port."""
        with socket.create_server((launcher.HOST, 0)) as listener:
            port = int(listener.getsockname()[1])
        with tempfile.TemporaryDirectory() as directory:
            home = Path(directory)
            (home / "init.sql").write_text(INITIALIZATION)
            initialize = f"--init-file={home}/init.sql"
            if self.name == "mysql":
                process = launcher.mysql(self.program, home, port, initialize, *MYSQL_OPTIONS)
            else:
                options = [f"--store={home}/data", "--status-port=0", initialize]
                process = launcher.server([str(self.program), "server", *options], port, home / "server.log")
            with process:
                yield port


def npm_install(name: str, *packages: str) -> Path:
    """Installs the packages into a directory of the cache unless it has them, and returns the directory."""
    directory = CACHE / name
    marker = directory / "installed"
    if not marker.exists() or marker.read_text() != " ".join(packages):
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        options = ["--silent", "--no-audit", "--no-fund", "--ignore-scripts", f"--prefix={directory}"]
        subprocess.run(["npm", "install", *options, *packages], check=True)
        marker.write_text(" ".join(packages))
    return directory


def go_module() -> Path:
    """Returns the directory of a Go module that depends on go-sql-driver."""
    directory = CACHE / f"go-{GO_DRIVER.partition('@')[2]}"
    if not (directory / "go.sum").exists():
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "go.mod").write_text("module runner\n")
        subprocess.run(["go", "get", "-t", GO_DRIVER], cwd=directory, check=True)
    return directory
