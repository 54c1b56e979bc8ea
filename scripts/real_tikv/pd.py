"""A client for PD's HTTP API. Every failed request raises `OSError`."""

import contextlib
import http.client
import json
from dataclasses import dataclass
from typing import Any

REPLICAS = 3


def region_key(key: bytes) -> str:
    """Encodes a key as PD shows region boundaries: in the memcomparable format, as hexadecimal digits."""
    groups = [key[start : start + 8] for start in range(0, len(key) + 1, 8)]
    return b"".join(group.ljust(8, b"\0") + bytes([247 + len(group)]) for group in groups).hex().upper()


@dataclass(frozen=True)
class Region:
    id: int
    start_key: str
    leader_store: int | None
    voter_stores: list[int]


class PdClient:
    def __init__(self, address: str) -> None:
        self.address = address

    def request(self, method: str, path: str, body: object = None) -> Any:
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=15)) as connection:
            try:
                connection.request(method, f"/pd/api/v1/{path}", None if body is None else json.dumps(body))
                response = connection.getresponse()
                text = response.read().decode()
                if response.status != http.HTTPStatus.OK:
                    raise OSError(f"PD refused {method} {path}: {text.strip()}")
                return json.loads(text)
            except (http.client.HTTPException, ValueError) as error:
                raise OSError(f"PD sent an invalid response to {method} {path}: {error!r}") from error

    def store_ids(self, state: str | None = None) -> dict[str, int]:
        """Maps the addresses of the stores to their ids. PD omits the stores whose removal is complete."""
        stores = [entry["store"] for entry in self.request("GET", "stores")["stores"] or []]
        return {store["address"]: store["id"] for store in stores if state in (None, store["state_name"])}

    def regions(self) -> list[Region]:
        """Returns the regions in key order."""
        regions = [
            Region(
                region["id"],
                region["start_key"],
                region.get("leader", {}).get("store_id"),
                [peer["store_id"] for peer in region.get("peers", []) if peer.get("role_name") == "Voter"],
            )
            for region in self.request("GET", "regions")["regions"] or []
        ]
        if not regions:
            raise OSError("PD reports no regions")
        return sorted(regions, key=lambda region: region.start_key)

    def region_of(self, key: bytes) -> Region:
        for region in reversed(self.regions()):
            if region.start_key <= region_key(key):
                return region
        raise OSError(f"PD reports no region for the key {key!r}")

    def is_replicated(self) -> bool:
        up = set(self.store_ids("Up").values())
        return all(len(up.intersection(region.voter_stores)) >= REPLICAS for region in self.regions())

    def add_operator(self, name: str, **arguments: object) -> None:
        self.request("POST", "operators", {"name": name, **arguments})

    def split_at(self, keys: list[bytes]) -> None:
        """Asks for a region boundary at each key, and does not wait for the splits."""
        by_region: dict[int, list[str]] = {}
        for key in sorted(set(keys)):
            if (region := self.region_of(key)).start_key != region_key(key):
                by_region.setdefault(region.id, []).append(region_key(key))
        for region_id, boundaries in by_region.items():
            self.add_operator("split-region", region_id=region_id, policy="usekey", keys=boundaries)
