"""Parses the commands that `scripts/real-tikv` passes on to this package."""

import argparse
import contextlib
import functools
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from . import libraries
from .cluster import CACHE_BYTES, REGION_BYTES, Cluster, configuration
from .deployment import Deployment
from .nemesis import run_nemesis
from .process import ClusterError
from .regressions import REGRESSIONS

ROOT = Path(__file__).resolve().parents[2]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/real-tikv")
    commands = parser.add_subparsers(dest="command", required=True)
    store = commands.add_parser("store", description="Runs PD and three stores until SIGTERM.")
    store.add_argument("--path", type=Path, required=True, metavar="DIR")
    store.add_argument("--listen", required=True, metavar="HOST:PORT")
    store.add_argument("--region-bytes", type=int, default=REGION_BYTES, metavar="N")
    store.add_argument("--cache-bytes", type=int, default=CACHE_BYTES, metavar="N")
    # Tests pass these options of `ilmenite store`, which have no effect on TiKV.
    store.add_argument("--log-level", help=argparse.SUPPRESS)
    store.add_argument("--testing", action="store_true", help=argparse.SUPPRESS)
    nemesis = commands.add_parser("nemesis", description="Runs writers and jobs under two faults at a time.")
    nemesis.add_argument("--seed", type=int, default=random.getrandbits(32), help="default: random")
    nemesis.add_argument("--minutes", type=float, default=10, help="default: 10")
    nemesis.add_argument("--dir", type=Path, help="an empty directory for data and logs, which is retained")
    regressions = commands.add_parser("regressions", description="Runs scripted combinations of faults.")
    regressions.add_argument("names", nargs="*", metavar="NAME", help=f"default: {' '.join(REGRESSIONS)}")
    arguments = parser.parse_args()
    for name in getattr(arguments, "names", []):
        if name not in REGRESSIONS:
            regressions.error(f"there is no regression '{name}'; choose from {', '.join(REGRESSIONS)}")
    return arguments


def find_binary() -> str:
    if binary := os.environ.get("ILMENITE"):
        if not shutil.which(binary):
            raise ClusterError(f"ILMENITE is set to {binary}, which is not an executable file")
        return binary
    subprocess.run(["cargo", "build", "--workspace"], cwd=ROOT, check=True)
    return str(ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/ilmenite")


def run_test(name: str, test: Callable[[Deployment], None], directory: Path | None = None) -> bool:
    """Runs a test on a new cluster, and returns whether it passed."""
    if directory and directory.exists() and any(directory.iterdir()):
        raise ClusterError(f"{directory} is not empty; choose another directory")
    binary = find_binary()
    libraries.install()
    home = (directory or Path(tempfile.mkdtemp(prefix=f"ilmenite-{name}-"))).resolve()
    deployment = Deployment(binary, home)
    report = deployment.report
    try:
        with contextlib.closing(deployment), report.catching("aborted run"):
            test(deployment)
    finally:
        report.summarize()
    print(f"FAILED  {name}: see the logs in {home}" if report.findings else f"ok      {name}", flush=True)
    if not report.findings and not directory:
        shutil.rmtree(home)
    return not report.findings


def main() -> int:
    arguments = parse_arguments()
    # A signal is the normal way to stop `store`, but a test that it interrupts has not passed.
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: sys.exit(0 if arguments.command == "store" else 1))
    if arguments.command == "store":
        Cluster(
            arguments.path, arguments.listen, configuration(arguments.region_bytes, arguments.cache_bytes)
        ).serve()
        return 0
    if arguments.command == "regressions":
        results = [run_test(name, REGRESSIONS[name]) for name in arguments.names or REGRESSIONS]
        return 0 if all(results) else 1
    nemesis = functools.partial(run_nemesis, seed=arguments.seed, minutes=arguments.minutes)
    return 0 if run_test("nemesis", nemesis, arguments.dir) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (ClusterError, subprocess.CalledProcessError) as error:
        sys.exit(f"real-tikv: {error}")
