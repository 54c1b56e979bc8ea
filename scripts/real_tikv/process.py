"""Server processes that can be killed, frozen and restarted, and that never outlive this process."""

import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from launcher import HOST, TIMEOUT_SECONDS, is_listening

# These ports are below the range that the system assigns to clients, so they stay free during a restart.
_unused_ports = random.sample(range(20000, 32000), 12000)


class ClusterError(Exception):
    """The cluster did not reach a required state."""


def free_port() -> int:
    while is_listening(port := _unused_ports.pop()):
        pass
    return port


def free_address() -> str:
    return f"{HOST}:{free_port()}"


def wait_until(
    condition: Callable[[], object], what: str, seconds: float = TIMEOUT_SECONDS, interval: float = 0.5
) -> None:
    """Polls `condition` until it holds. An `OSError`, such as a failed request, counts as false."""
    deadline = time.monotonic() + seconds
    while True:
        cause = ""
        try:
            if condition():
                return
        except OSError as error:
            cause = f": {error}"
        if time.monotonic() > deadline:
            raise ClusterError(f"timed out after {seconds:.0f} s waiting for {what}{cause}")
        time.sleep(interval)


class Process:
    def __init__(self, name: str, address: str, command: list[str], home: Path) -> None:
        self.name = name
        self.address = address
        self.log = home / f"{name}.log"
        self._command = command
        self._child: subprocess.Popen[bytes] | None = None
        self._log_offset = 0

    def start(self) -> None:
        """Starts the process. Call this on the main thread, because the process dies with the thread."""
        with self.log.open("ab") as log:
            command = ["setpriv", "--pdeathsig", "KILL", *self._command]
            self._child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self) -> None:
        if self._child:
            self._child.kill()
            self._child.wait()
            self._child = None

    def freeze(self) -> None:
        if self._child:
            self._child.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        if self._child:
            self._child.send_signal(signal.SIGCONT)

    def exit_code(self) -> int | None:
        """Returns the exit code if the process has ended other than through `kill`."""
        return self._child.poll() if self._child else None

    def is_listening(self) -> bool:
        host, _, port = self.address.rpartition(":")
        try:
            with socket.create_connection((host, int(port)), timeout=10):
                return True
        except OSError:
            return False

    def new_log_lines(self) -> Iterator[str]:
        """Yields the complete lines that no earlier call has yielded."""
        if not self.log.exists():
            return
        with self.log.open("rb") as log:
            log.seek(self._log_offset)
            for line in log:
                if not line.endswith(b"\n"):
                    return
                self._log_offset += len(line)
                yield line.decode(errors="replace").rstrip()
