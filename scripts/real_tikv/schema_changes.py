"""The schema changes of the nemesis. Each is reversible, and preserves the values of the model's columns."""

from typing import NamedTuple

from .tables import PARENT, PARTITIONED, PLAIN


class SchemaChange(NamedTuple):
    # This text is in `SHOW CREATE TABLE` after `forward`, and is absent after `backward`.
    marker: str
    forward: str
    backward: str


INDEX = SchemaChange("`by_note`", "ADD INDEX by_note (note, qty)", "DROP INDEX by_note")
COLUMN = SchemaChange("`extra`", "ADD COLUMN extra INT DEFAULT 7 AFTER id", "DROP COLUMN extra")
CONTROLLED_INDEX = SchemaChange("`by_version`", "ADD INDEX by_version (version)", "DROP INDEX by_version")
RANGES = (
    "PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (200), PARTITION high VALUES LESS THAN MAXVALUE)"
)
RANGE_PARTITIONS = SchemaChange("BY RANGE", RANGES, "REMOVE PARTITIONING")
HASH_PARTITIONS = SchemaChange("BY HASH", "PARTITION BY HASH (id) PARTITIONS 2", "REMOVE PARTITIONING")


def _common(table: str) -> dict[str, SchemaChange]:
    check = f"{table.partition('.')[2]}_version"
    return {
        "index": INDEX,
        "column": COLUMN,
        "column type": SchemaChange("`qty` varchar", "MODIFY qty VARCHAR(12)", "MODIFY qty INT"),
        "not null": SchemaChange(
            "`version` int NOT NULL", "MODIFY version INT NOT NULL", "MODIFY version INT"
        ),
        "stored column": SchemaChange(
            "`twice`", "ADD twice BIGINT AS (code * 2) STORED", "DROP COLUMN twice"
        ),
        "check": SchemaChange(
            f"`{check}`", f"ADD CONSTRAINT {check} CHECK (version >= 0)", f"DROP CHECK {check}"
        ),
        "collation": SchemaChange(
            "utf8mb4_general_ci",
            "CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
            "CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
        ),
    }


# For each table and kind of job, the changes that establish its preconditions, and then the change itself.
SCHEMA_CHANGES: dict[str, dict[str, list[SchemaChange]]] = {
    PLAIN: {
        **{name: [change] for name, change in _common(PLAIN).items()},
        "unique index": [SchemaChange("`by_code`", "ADD UNIQUE by_code (code)", "DROP INDEX by_code")],
        "fulltext index": [SchemaChange("FULLTEXT", "ADD FULLTEXT words (note)", "DROP INDEX words")],
        # The clustered primary key of a partitioned table cannot be changed (error 8200).
        "primary key": [
            SchemaChange(
                "PRIMARY KEY (`id`,`code`)",
                "DROP PRIMARY KEY, ADD PRIMARY KEY (id, code)",
                "DROP PRIMARY KEY, ADD PRIMARY KEY (id)",
            )
        ],
        "foreign key": [
            SchemaChange(
                "FOREIGN KEY",
                f"ADD CONSTRAINT to_parent FOREIGN KEY (id) REFERENCES {PARENT} (id)",
                "DROP FOREIGN KEY to_parent",
            )
        ],
    },
    PARTITIONED: {
        **{name: [change] for name, change in _common(PARTITIONED).items()},
        "range partitions": [RANGE_PARTITIONS],
        "hash partitions": [HASH_PARTITIONS],
        "global index": [
            HASH_PARTITIONS,
            SchemaChange("`by_code`", "ADD UNIQUE by_code (code, id) GLOBAL", "DROP INDEX by_code"),
        ],
        "add partition": [
            HASH_PARTITIONS,
            SchemaChange("PARTITIONS 3", "ADD PARTITION PARTITIONS 1", "COALESCE PARTITION 1"),
        ],
        "reorganize partition": [
            RANGE_PARTITIONS,
            SchemaChange(
                "lowest",
                "REORGANIZE PARTITION low INTO "
                "(PARTITION lowest VALUES LESS THAN (100), PARTITION low VALUES LESS THAN (200))",
                "REORGANIZE PARTITION lowest, low INTO (PARTITION low VALUES LESS THAN (200))",
            ),
        ],
    },
}
