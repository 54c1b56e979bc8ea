"""Starts MySQL and other servers on loopback ports, for the Python scripts in this directory."""

import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

HOST = "127.0.0.1"
TIMEOUT_SECONDS = 300


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


@contextlib.contextmanager
def server(command: list[str], port: int, log: Path) -> Iterator[None]:
    """Runs `command` with `--port` until the context ends. The context begins when the server listens."""
    with (
        log.open("ab") as file,
        subprocess.Popen(
            [*command, f"--port={port}"], stdin=subprocess.DEVNULL, stdout=file, stderr=file
        ) as process,
    ):
        try:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not is_listening(port):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"{command[0]} did not start:\n{log.read_text(errors='replace')}")
                time.sleep(0.1)
            yield
        finally:
            process.terminate()
            try:
                process.wait(TIMEOUT_SECONDS)
            finally:
                process.kill()


@contextlib.contextmanager
def mysql(program: Path, home: Path, port: int, *options: str, data: Path | None = None) -> Iterator[None]:
    """Runs MySQL with a binary log and GTIDs. Its log, socket and temporary files are in `home`.

    `data` is an existing data directory. The default is a new one, in which `root` has no password.
    """
    # An empty option file replaces --no-defaults, which would also ignore the settings of SET PERSIST.
    (home / "defaults").write_text("")
    command = [str(program), f"--defaults-file={home}/defaults", f"--tmpdir={home}"]
    command.append(f"--datadir={(data or home / 'mysql').resolve()}")
    if os.geteuid() == 0:
        command.append("--user=root")
    if data is None:
        initialize = [*command, "--initialize-insecure"]
        result = subprocess.run(
            initialize, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
        )
        if result.returncode != 0:
            raise RuntimeError(f"{program} cannot create a data directory:\n{result.stderr}")
    command += [f"--bind-address={HOST}", f"--socket={home}/socket", "--mysqlx=OFF"]
    command += ["--log-bin=binlog", "--gtid-mode=ON", "--enforce-gtid-consistency=ON"]
    with server([*command, *options], port, home / "mysqld.log"):
        yield
