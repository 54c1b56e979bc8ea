"""The faults that the nemesis injects. All methods run on the main thread."""

import contextlib
import itertools
import random
from collections.abc import Iterator

from .deck import deck
from .deployment import LEASE_KEY, Deployment
from .process import Process, free_port
from .tables import IDS, row_key

STORE_OUTAGES = ["kill-store", "freeze-store", "replace-dead-store"]
REGION_OPERATIONS = ["split", "merge", "transfer-leader"]
KINDS = [
    *STORE_OUTAGES,
    *REGION_OPERATIONS,
    *["replace-live-store", "kill-node", "kill-node-twice", "freeze-node", "kill-worker", "restart-pd"],
]


def fault_pairs(rng: random.Random) -> Iterator[tuple[str, str]]:
    """Yields pairs of kinds. Every third pair hits a store and a node, which makes jobs repeat work."""
    kinds, stores = deck(KINDS, rng), deck(["kill-store", "freeze-store"], rng)
    nodes = deck(["kill-node", "kill-node-twice", "freeze-node"], rng)
    while True:
        for _ in range(2):
            first, second = next(kinds), next(kinds)
            # There is only one PD and one worker, and two dead stores could never be replaced.
            while first == second and first in ("restart-pd", "kill-worker", "replace-dead-store"):
                second = next(kinds)
            yield first, second
        yield next(stores), next(nodes)


def may_cost_lease(kinds: list[str]) -> bool:
    """Returns whether the faults can keep a node from renewing its lease, however the node behaves."""
    return "freeze-node" in kinds or "restart-pd" in kinds or sum(kind in STORE_OUTAGES for kind in kinds) > 1


class Fault:
    target: Process | None = None

    def begin(self) -> None:
        """Injects the fault."""

    def tick(self) -> None:
        """Continues the fault about once a second. The caller ignores `OSError`, because PD may be down."""

    def end(self) -> None:
        """Ends the fault without waiting for the cluster, which may still have the other fault."""

    def recover(self) -> None:
        """Completes the recovery after both faults have ended."""


class Kill(Fault):
    target: Process

    def __init__(self, target: Process) -> None:
        self.target = target

    def begin(self) -> None:
        self.target.kill()

    def end(self) -> None:
        self.target.kill()
        self.target.start()


class RepeatedKill(Kill):
    """Restarts the node immediately, so that `end` kills it again while it may be repeating its subtasks."""

    def begin(self) -> None:
        self.end()


class Freeze(Fault):
    target: Process

    def __init__(self, target: Process) -> None:
        self.target = target

    def begin(self) -> None:
        self.target.freeze()

    def end(self) -> None:
        self.target.thaw()


class StoreReplacement(Fault):
    """Adds an empty store and decommissions another. A live store destroys its peers under load."""

    target: Process

    def __init__(self, deployment: Deployment, target: Process, *, is_dead: bool) -> None:
        self.target = target
        self._deployment = deployment
        self._cluster = deployment.cluster
        self._is_dead = is_dead

    def begin(self) -> None:
        if self._is_dead:
            self.target.kill()
        self._cluster.add_store(free_port(), free_port()).start()

    def tick(self) -> None:
        self._decommission()

    def recover(self) -> None:
        self._deployment.wait_until(self._decommission, f"the removal of {self.target.name}", seconds=900)

    def _decommission(self) -> bool:
        """Returns whether the store is gone. PD refuses its removal until the new store has registered."""
        api = self._cluster.api
        if self.target not in self._cluster.stores:
            return True
        ids = api.store_ids()
        if self.target.address in ids:
            api.request("DELETE", f"store/{ids[self.target.address]}")
            # By default, PD moves only 15 peers a minute to a store.
            api.request("POST", "stores/limit", {"rate": 600})
        elif ids:
            self._cluster.remove_store(self.target)
        return False


class RegionOperations(Fault):
    """Keeps asking PD to split regions, to merge them or to transfer their leaders."""

    def __init__(self, deployment: Deployment, kind: str, prefixes: list[bytes], rng: random.Random) -> None:
        self._api = deployment.cluster.api
        self._report = deployment.report
        self._kind = kind
        self._prefixes = prefixes
        self._rng = rng

    def tick(self) -> None:
        if self._rng.random() < 0.5:
            return
        key = self._busy_key()
        if self._kind == "split":
            self._api.split_at([key])
        elif self._kind == "merge":
            source, ids = self._api.region_of(key).id, [region.id for region in self._api.regions()]
            pairs = [pair for pair in itertools.pairwise(ids) if source in pair]
            if not pairs:
                return
            source, target = self._rng.sample(self._rng.choice(pairs), 2)
            self._api.add_operator("merge-region", source_region_id=source, target_region_id=target)
        else:
            region = self._api.region_of(key)
            followers = [store for store in region.voter_stores if store != region.leader_store]
            self._api.add_operator(
                "transfer-leader", region_id=region.id, to_store_id=self._rng.choice(followers)
            )
        self._report.count("requests that PD accepted", self._kind)

    def _busy_key(self) -> bytes:
        if self._rng.random() < 0.3:
            return self._rng.choice([LEASE_KEY, b"i/binlog/", b"i/ddl/", b"i/task/", b"m"])
        return row_key(self._rng.choice(self._prefixes), self._rng.choice(IDS))


def plan_faults(
    deployment: Deployment, kinds: tuple[str, str], prefixes: list[bytes], rng: random.Random
) -> list[Fault]:
    """Chooses different targets, and prefers the DDL owner and the store that leads the leases."""
    stores, nodes = (rng.sample(group, len(group)) for group in (deployment.cluster.stores, deployment.nodes))
    if rng.random() < 0.5:
        with contextlib.suppress(OSError):
            preferred = [deployment.lease_leader(), deployment.ddl_owner()]
            for group in (stores, nodes):
                group.sort(key=lambda process: process in preferred)

    def plan(kind: str) -> Fault:
        if kind in REGION_OPERATIONS:
            return RegionOperations(deployment, kind, prefixes, random.Random(rng.random()))
        if kind == "restart-pd":
            return Kill(deployment.cluster.pd)
        if kind == "kill-worker":
            return Kill(deployment.workers[0])
        target = (stores if kind.endswith("store") else nodes).pop()
        if kind.startswith("replace"):
            return StoreReplacement(deployment, target, is_dead=kind in STORE_OUTAGES)
        if kind == "kill-node-twice":
            return RepeatedKill(target)
        return Freeze(target) if kind.startswith("freeze") else Kill(target)

    return [plan(kind) for kind in kinds]
