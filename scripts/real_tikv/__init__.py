"""Runs a real TiKV cluster on loopback, and tests Ilmenite on it under injected faults.

`scripts/real-tikv` is the entry point. Start reading at `cluster`, `nemesis` or `regressions`.
"""
