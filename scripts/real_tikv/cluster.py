"""Starts PD and three TiKV stores on loopback. This module needs only the standard library."""

import re
import resource
import shutil
import sys
import time
import urllib.request
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from launcher import HOST

from .pd import REPLICAS, PdClient
from .process import ClusterError, Process, free_port, wait_until

REGION_BYTES = 8 << 20
CACHE_BYTES = 256 << 20
WRITTEN_KEYS = re.compile(r'tikv_scheduler_kv_command_key_write_sum\{type="(\w+)"\} (\d+)')
INGESTS = re.compile(r'tikv_import_rpc_duration_count\{request="multi-ingest",result="ok"\} (\d+)')
CONFIGURATION = """\
# By default the limit follows from the block cache, and a store with a small cache rejects Raft messages.
memory-usage-limit = "{memory}MiB"
[storage]
reserve-space = "0MiB"
reserve-raft-space = "0MiB"
[storage.block-cache]
capacity = "{cache}MiB"
[coprocessor]
region-split-size = "{region}MiB"
[rocksdb]
max-open-files = 1024
[raftdb]
max-open-files = 1024
"""


def configuration(region_bytes: int = REGION_BYTES, cache_bytes: int = CACHE_BYTES) -> str:
    cache = cache_bytes >> 20
    return CONFIGURATION.format(memory=cache + 3072, cache=cache, region=region_bytes >> 20)


class Cluster:
    def __init__(self, home: Path, address: str, tikv_configuration: str) -> None:
        for program in ["pd-server", "tikv-server", "setpriv"]:
            if not shutil.which(program):
                raise ClusterError(f"there is no {program} in PATH")
        home.mkdir(parents=True, exist_ok=True)
        (home / "tikv.toml").write_text(tikv_configuration)
        # The ports are stored, because the members must have the same addresses after a restart.
        if not (home / "ports").exists():
            unused = [port for _ in range(8) if not address.endswith(f":{(port := free_port())}")]
            (home / "ports").write_text("".join(f"{port}\n" for port in unused[:7]))
        ports = [int(port) for port in (home / "ports").read_text().split()]
        self.home = home
        self.api = PdClient(address)
        command = ["pd-server", "--name=pd", f"--data-dir={home}/pd", f"--client-urls=http://{address}"]
        self.pd = Process("pd", address, [*command, f"--peer-urls=http://{HOST}:{ports[0]}"], home)
        self.stores: list[Process] = []
        self.removed_stores: list[Process] = []
        self._status_ports: dict[Process, int] = {}
        for number in range(1, REPLICAS + 1):
            self.add_store(ports[number], ports[number + REPLICAS])

    def add_store(self, port: int, status_port: int) -> Process:
        """Defines a store, and does not start it."""
        name = f"tikv-{len(self.stores) + len(self.removed_stores) + 1}"
        command = ["tikv-server", f"--pd-endpoints={self.pd.address}", f"--addr={HOST}:{port}"]
        command += [f"--status-addr={HOST}:{status_port}", f"--data-dir={self.home / name}"]
        # PD gives no replicas to a store whose capacity is nearly used up, and the default is the whole disk.
        command += [f"--config={self.home}/tikv.toml", "--capacity=16GiB"]
        self.stores.append(Process(name, f"{HOST}:{port}", command, self.home))
        self._status_ports[self.stores[-1]] = status_port
        return self.stores[-1]

    def remove_store(self, store: Process) -> None:
        """Kills a store and deletes its data. Its log is retained."""
        store.kill()
        self.stores.remove(store)
        self.removed_stores.append(store)
        shutil.rmtree(self.home / store.name, ignore_errors=True)

    def start(self) -> None:
        """Starts all processes, and waits until every region has three replicas."""
        _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
        self.pd.start()
        self._wait_until(self.pd.is_listening, "PD")
        for store in self.stores:
            store.start()
        self._wait_until(self.is_ready, "three replicas of every region")

    def stop(self) -> None:
        # The processes are killed, because a TiKV that is asked to stop waits for PD, which may be gone.
        for process in [*self.stores, self.pd]:
            process.kill()

    def is_ready(self) -> bool:
        return all(store.is_listening() for store in self.stores) and self.api.is_replicated()

    def written_keys(self) -> Counter[str]:
        """Returns the number of keys that the running stores have written, by command, such as `prewrite`."""
        total: Counter[str] = Counter()
        for store in filter(Process.is_listening, self.stores):
            total.update({command: int(keys) for command, keys in WRITTEN_KEYS.findall(self._metrics(store))})
        return total

    def ingests(self) -> list[int]:
        """Returns the number of ingest requests that each store has received. Only leaders receive them."""
        return [sum(map(int, INGESTS.findall(self._metrics(store)))) for store in self.stores]

    def _metrics(self, store: Process) -> str:
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with without_proxy.open(f"http://{HOST}:{self._status_ports[store]}/metrics", timeout=60) as metrics:
            return str(metrics.read().decode())

    def serve(self) -> None:
        """Runs the cluster until a signal arrives or one of its processes ends."""
        try:
            self.start()
            # Tests wait for this line, which `ilmenite store` also prints.
            print("store is ready for connections", file=sys.stderr, flush=True)
            while True:
                self._require_running()
                time.sleep(0.2)
        finally:
            self.stop()

    def _require_running(self) -> None:
        if any(process.exit_code() is not None for process in [self.pd, *self.stores]):
            raise ClusterError(f"a process has ended: see the logs in {self.home}")

    def _wait_until(self, condition: Callable[[], bool], what: str) -> None:
        def holds() -> bool:
            self._require_running()
            return condition()

        wait_until(holds, f"{what} (see the logs in {self.home})", interval=0.2)
