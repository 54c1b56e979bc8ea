"""Defines and runs the slices of the long test tier. `scripts/test-long` prepares the environment."""

import argparse
import json
import os
import re
import secrets
import subprocess
import sys
import time
from dataclasses import dataclass

# The longest time that a slice should take on two slow cores, without its build.
LIMIT_MINUTES = 20
# Soak tests have their own command, and `scripts/object-stores` runs the tests of other object stores.
EXCLUDED = re.compile(r"soak_|^objstore/unit tests::servers::")


@dataclass(frozen=True)
class Slice:
    name: str
    # A pattern for the start of `PACKAGE/TARGET TEST`. A test belongs to the first slice that matches it.
    tests: str | None = None
    # Shell commands, in which $programs is the directory of the debug build and $seed the seed of the run.
    commands: tuple[str, ...] = ()
    # Commands that only a search runs, because the seeds that they reach depend on the machine's speed.
    searches: tuple[str, ...] = ()


def modules(*names: str) -> str:
    """Returns the pattern for the end-to-end tests in the named modules."""
    return rf"ilmenite/(e2e|system) ({'|'.join(names)})"


ORACLE = '"$programs/ilmenite-oracle" --seed "$seed"'
SLICES = [
    Slice("matrix", "ddl/system (?!model_check)"),
    Slice("schema", "(alter|backfill|backup|catalog|ddl|job|node|stats|table|task)/"),
    Slice("simulated-tikv", "sim/system tikv::"),
    Slice("simulated-scale", "sim/system scale::"),
    Slice("simulator", "sim/", searches=('"$programs/ilmenite-sim" --minutes 3',)),
    Slice("storage", "(embedded|fjall-internals|locks|store|ship|sort)/"),
    Slice("files", "(objstore|formats)/", ("scripts/object-stores",)),
    Slice(
        "tikv",
        "(tikv|tikv-server|proto|coprocessor)/",
        ("cargo test --manifest-path crates/dev/interop/Cargo.toml --target-dir target/interop",),
    ),
    Slice("sql", "(frontend|sql-tests)/"),
    Slice("blocking", modules("change_kinds::no_statement_queues.*one_node")),
    Slice("cluster-blocking", modules("change_kinds::long_tier_no_statement_queues")),
    Slice("progress", modules("job_progress")),
    Slice("jobs", modules("change_kinds", "empty_table_index", "interrupt", "job", "kill", "online", "partitioning")),
    Slice("file-crashes", modules("migration_files::failpoints::crash")),
    Slice("file-retries", modules("migration_files::failpoints::transient")),
    Slice("file-errors", modules("migration_files::failpoints")),
    Slice("random-files-1", modules("migration_files::generator::random_files")),
    *(Slice(f"random-files-{part}", modules(f"migration_files::generator::.*part_{part}")) for part in (2, 3, 4)),
    Slice("migration-files", modules("apply", "backfill", "file_history", "migration_files", "rollback")),
    Slice("cluster-jobs", modules("cluster::(?!isolation|large_|pushdown)", "outages")),
    Slice("cluster-sql", modules("cluster")),
    Slice("power-failures", modules("disk_faults::power_")),
    Slice("failed-syncs", modules("disk_faults::any_failed_sync")),
    Slice("disk-faults", modules("disk_faults")),
    Slice("switchover", modules("switchover", "rolling_upgrade")),
    Slice(
        "rolling-upgrade",
        commands=(
            (
                "export ILMENITE_PREVIOUS && ILMENITE_PREVIOUS=${ILMENITE_PREVIOUS:-$(scripts/previous-binary)} && "
                "scripts/timed-tests --locked -p ilmenite --test system -- --test-threads=1 rolling_upgrade::"
            ),
        ),
    ),
    Slice("recovery", modules("backup", "import", "point_in_time", "shipping", "upgrade")),
    Slice("replication", modules("replication", "oracle::.*(chain|replicate)")),
    Slice(
        "random-migrations",
        modules("migration::generated"),
    ),
    Slice(
        "other-sources",
        commands=(
            f'{ORACLE} --migrations 20 --source "$(scripts/mysqld 5.7)"',
            # This seed copies a MyISAM table that has both a BIT and a JSON column.
            '"$programs/ilmenite-oracle" --seed 2805717922 --migrations 1 --source "$(scripts/mysqld 5.7)"',
            f'{ORACLE} --migrations 20 --source "$(command -v mariadbd)"',
        ),
    ),
    Slice("migration", modules("migration", "take_over")),
    Slice("histories", modules("oracle::.*histories")),
    Slice("locking", modules("oracle::.*(interleavings|lock_)")),
    Slice("programs", modules("oracle::.*(stored_programs|syntax)")),
    Slice(
        "queries",
        modules("oracle"),
        searches=(
            f"{ORACLE} --minutes 1 --family beside-nodes",
            f'{ORACLE} --minutes 2 --family beside-mysql --peer "$ILMENITE_MYSQLD"',
        ),
    ),
    Slice("drivers", commands=('scripts/real-drivers "$programs/ilmenite" all',)),
    Slice("memory", modules("survival::memory::memory_hungry")),
    Slice("survival", modules("survival", "memory")),
    Slice("server", "ilmenite/"),
    Slice("libraries", ""),
    Slice(
        "rustdoc",
        commands=('RUSTDOCFLAGS="-D warnings" cargo doc --workspace --locked --no-deps --document-private-items',),
    ),
    Slice(
        "benchmarks",
        commands=(
            "dpkg -s dataset-fashion-mnist || { apt-get update -qq && apt-get install -y -qq dataset-fashion-mnist; }",
            "cargo test --locked -p ilmenite-bench --bin bench",
            '"$programs/bench" all --smoke',
        ),
    ),
    Slice(
        "instructions",
        commands=(
            "command -v valgrind || { apt-get update -qq && apt-get install -y -qq valgrind; }",
            'cargo build --release --locked && scripts/check-instructions "$programs/../release/ilmenite"',
        ),
    ),
]


@dataclass(frozen=True)
class Binary:
    # `PACKAGE/TARGET`, as `scripts/timed-tests` prints it.
    label: str
    # The arguments with which `cargo test` selects the binary.
    selection: tuple[str, ...]
    tests: tuple[str, ...]


def build_binaries() -> list[Binary]:
    """Builds the programs and all test binaries, and lists the tests of each binary."""
    binaries = []
    for targets in ([], ["--test", "system"]):
        build = ["cargo", "test", "--workspace", "--locked", "--no-run", "--message-format=json-render-diagnostics"]
        for line in subprocess.check_output(build + targets, text=True).splitlines():
            artifact = json.loads(line)
            if not artifact.get("executable") or not artifact["profile"]["test"]:
                continue
            directory = os.path.basename(os.path.dirname(artifact["manifest_path"]))
            package = directory if directory == "ilmenite" else f"ilmenite-{directory}"
            kind, name = artifact["target"]["kind"][0], artifact["target"]["name"]
            target = (f"--{kind}", name) if kind in ("test", "bin") else ("--lib",)
            listing = subprocess.check_output([artifact["executable"], "--list"], text=True)
            tests = tuple(re.findall(r"^(\S+): test$", listing, re.MULTILINE))
            label = f"{directory}/{name if kind == 'test' else 'unit'}"
            binaries.append(Binary(label, ("-p", package, *target), tests))
    # With a test target, the programs get the same features as the tests, so no library is compiled twice.
    subprocess.check_call(["cargo", "build", "--workspace", "--locked", "--bins", "--test", "system"])
    return binaries


def slice_of(test: str) -> Slice | None:
    if EXCLUDED.search(test):
        return None
    return next(part for part in SLICES if part.tests is not None and re.match(part.tests, test))


def run_slice(part: Slice, binaries: list[Binary], environment: dict[str, str]) -> list[str]:
    """Runs a slice to its end, and returns its failed steps."""
    steps = []
    for binary in binaries:
        tests = [test for test in binary.tests if slice_of(f"{binary.label} {test}") is part]
        # The tests run one at a time, because this tier checks time limits.
        options = ["--include-ignored", "--test-threads=1"]
        # The harness of the SQL scripts accepts only one name.
        if len(tests) < len(binary.tests):
            options += ["--exact", *tests]
        if tests:
            steps.append((binary.label, ["scripts/timed-tests", "--locked", *binary.selection, "--", *options]))
    if part.tests is not None and not steps:
        return ["its pattern matches no test"]
    commands = part.commands + (part.searches if "ILMENITE_SEARCH" in environment else ())
    steps += [(command, ["bash", "-c", command]) for command in commands]
    return [name for name, command in steps if subprocess.call(command, env=environment) != 0]


def main() -> int:
    names = [part.name for part in SLICES]
    parser = argparse.ArgumentParser(prog="scripts/test-long", description="Runs slices of the long test tier.")
    parser.add_argument("slices", nargs="+", choices=[*names, "all"], metavar="SLICE", help=", ".join([*names, "all"]))
    parser.add_argument("--search", action="store_true", help="draw new seeds, and save the findings")
    arguments = parser.parse_args()
    chosen = arguments.slices
    binaries = build_binaries()
    target = os.environ.get("CARGO_TARGET_DIR", "target")
    programs, findings = os.path.join(target, "debug"), os.path.abspath(os.path.join(target, "findings"))
    summary, passed = [], True
    for part in SLICES:
        if part.name not in chosen and "all" not in chosen:
            continue
        seed = os.environ.get("ILMENITE_TEST_SEED", str(secrets.randbelow(1 << 32) if arguments.search else 1))
        repeat = f"ILMENITE_TEST_SEED={seed} scripts/test-long {'--search ' * arguments.search}{part.name}"
        print(f"test-long: {repeat}", flush=True)
        variables = {"ILMENITE_TEST_TIER": "long", "ILMENITE_TEST_SEED": seed, "seed": seed, "programs": programs}
        if arguments.search:
            variables["ILMENITE_SEARCH"] = findings
        began = time.monotonic()
        failed = run_slice(part, binaries, os.environ | variables)
        minutes = (time.monotonic() - began) / 60
        outcome = f"FAILED ({'; '.join(failed)})" if failed else "passed"
        advice = "; split this slice" if minutes > LIMIT_MINUTES else ""
        summary.append(f"test-long: {repeat}: {outcome} in {minutes:.1f} min{advice}")
        print(summary[-1], flush=True)
        passed = passed and not failed
    if len(summary) > 1:
        print("", *summary, sep="\n")
    if arguments.search and os.path.isdir(findings):
        print(f"test-long: {findings} has {len(os.listdir(findings))} findings")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
