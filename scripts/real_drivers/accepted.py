"""Matches the differences between the servers against the accepted differences in `accepted.toml`."""

import re
import tomllib
from dataclasses import dataclass

from real_drivers.environment import CACHE, SOURCES

PRINTED_DIFFERENCES = 20


@dataclass(frozen=True)
class Difference:
    test: str
    mysql: str
    ilmenite: str

    def __str__(self) -> str:
        return f"{self.test}\n    MySQL:    {self.mysql}\n    Ilmenite: {self.ilmenite}"


@dataclass(frozen=True)
class Accepted:
    cause: str
    test: str
    mysql: str
    ilmenite: str
    counts: dict[str, int]

    def matches(self, difference: Difference) -> bool:
        return bool(
            re.fullmatch(self.test, difference.test)
            and re.search(self.mysql, difference.mysql)
            and re.search(self.ilmenite, difference.ilmenite)
        )


def judge(part: str, compared: int, differences: list[Difference]) -> bool:
    """Prints the outcome of a part, and returns whether its differences are exactly the accepted ones."""
    entries = tomllib.loads((SOURCES / "accepted.toml").read_text())["difference"]
    accepted = [entry for entry in (Accepted(**fields) for fields in entries) if part in entry.counts]
    unexpected = [found for found in differences if not any(entry.matches(found) for entry in accepted)]
    report = CACHE / f"{part}.differences"
    report.write_text("".join(f"{found}\n" for found in unexpected))
    for found in unexpected[:PRINTED_DIFFERENCES]:
        print(str(found)[:1000])
    passed = not unexpected
    for entry in accepted:
        if (count := sum(map(entry.matches, differences))) != entry.counts[part]:
            print(f"update accepted.toml: {entry.test} matches {count} differences, not {entry.counts[part]}")
            passed = False
    summary = f"{compared} compared, {len(differences) - len(unexpected)} accepted differences"
    if unexpected:
        summary += f", {len(unexpected)} other differences in {report}"
    print(f"{'ok    ' if passed else 'FAILED'}  {part}: {summary}", flush=True)
    return passed
