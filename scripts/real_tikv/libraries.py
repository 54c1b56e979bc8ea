"""Installs the PyPI packages of the fault tests under `target` when they are first needed."""

import functools
import importlib
import subprocess
import sys
from pathlib import Path
from types import ModuleType

PACKAGES = ["PyMySQL==1.2.4", "mysql-replication==1.0.17"]
DIRECTORY = Path(__file__).resolve().parents[2] / "target/real-tikv" / "+".join(PACKAGES)


@functools.cache
def install() -> None:
    if not DIRECTORY.exists():
        pip = [sys.executable, "-m", "pip", "-q", "install", "--target", str(DIRECTORY)]
        subprocess.run([*pip, *PACKAGES], check=True)
    sys.path.insert(0, str(DIRECTORY))


def load(name: str) -> ModuleType:
    """Imports a module dynamically, because the packages are not installed when scripts are linted."""
    install()
    return importlib.import_module(name)
