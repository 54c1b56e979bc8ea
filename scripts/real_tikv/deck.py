"""Random choices that cover every alternative even in a short run."""

import random
from collections.abc import Collection, Iterator


def deck(names: Collection[str], rng: random.Random) -> Iterator[str]:
    """Yields one random permutation of the names after another."""
    while True:
        yield from rng.sample(sorted(names), len(names))
