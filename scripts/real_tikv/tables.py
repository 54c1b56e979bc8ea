"""Defines and reads the tables of the nemesis. All of them have the model's columns."""

from .deployment import Deployment
from .model import COLUMNS, Key, Row, parse_row

# Jobs change both tables, but partition only the second, because partitions exclude some kinds of job.
PLAIN, PARTITIONED = "shop.item", "shop.stock"
JOB_TABLES = [PLAIN, PARTITIONED]
# Only large transactions write this table.
BULK = "shop.bulk"
TABLES = [*JOB_TABLES, BULK]
# The parent table of the foreign key. It has every id.
PARENT = "shop.parent"
IDS = range(600)
BULK_IDS = range(72)
COLUMN_LIST = ", ".join(COLUMNS)


def definition(table: str) -> str:
    note = "MEDIUMTEXT" if table == BULK else "VARCHAR(60)"
    columns = f"id INT PRIMARY KEY, code INT NOT NULL, qty INT, version INT, note {note}"
    return f"CREATE TABLE IF NOT EXISTS {table} ({columns})"


def create_tables(deployment: Deployment) -> None:
    deployment.query("CREATE DATABASE IF NOT EXISTS shop")
    for table in TABLES:
        deployment.query(definition(table))
    deployment.query(f"CREATE TABLE IF NOT EXISTS {PARENT} (id INT PRIMARY KEY)")
    deployment.query(f"INSERT IGNORE INTO {PARENT} VALUES {', '.join(f'({row_id})' for row_id in IDS)}")


def restore_clustered_key(deployment: Deployment, table: str) -> None:
    """Replaces an idle table with a copy, if a change of its primary key has left it nonclustered."""
    if "NONCLUSTERED" not in show_definition(deployment, table):
        return
    deployment.report.event(f"recreating {table}")
    try:
        deployment.query(definition("shop.new"))
        deployment.query(f"REPLACE INTO shop.new SELECT {COLUMN_LIST} FROM {table}")
        with deployment.session() as session:
            session.execute(f"RENAME TABLE {table} TO shop.old, shop.new TO {table}")
    finally:
        deployment.query("DROP TABLE IF EXISTS shop.old, shop.new")


def read_rows(deployment: Deployment, table: str, source: str | None = None) -> dict[Key, Row]:
    """Returns rows under the keys of `table`. `source` replaces the table's name in the `FROM` clause."""
    result = deployment.query(f"SELECT {COLUMN_LIST} FROM {source or table}")
    rows = {(table, row.id): row for row in map(parse_row, result)}
    if len(rows) != len(result):
        deployment.report.finding("duplicate rows", f"{source or table}: {len(result)} rows, {len(rows)} ids")
    return rows


def show_definition(deployment: Deployment, table: str) -> str:
    return str(deployment.query(f"SHOW CREATE TABLE {table}")[0][1])


def key_prefixes(deployment: Deployment) -> list[bytes]:
    """Returns the key prefix of each table and partition, which is `t` and an id of eight bytes."""
    regions = [region for table in JOB_TABLES for region in deployment.query(f"SHOW TABLE {table} REGIONS")]
    # A start key is shown as `t_5_r_100` if it is a complete key, and otherwise in hexadecimal.
    starts = [region[1] for region in regions]
    return sorted(
        {
            b"t" + encode_integer(int(key.split("_")[1])) if "_" in key else bytes.fromhex(key)[:9]
            for key in starts
        }
    )


def row_key(prefix: bytes, handle: int) -> bytes:
    return prefix + b"_r" + encode_integer(handle)


def encode_integer(value: int) -> bytes:
    return (value + (1 << 63)).to_bytes(8, "big")
