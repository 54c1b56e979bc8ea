//! What of MySQL's statements, clauses and hints is done here, what is refused, and what is read and changes nothing.
//!
//! `information_schema.sql_features` shows the table, and a test tries every row of it. The grammar reads from it which
//! statements are refused and which options of tables change nothing; other clauses that do are told by `Cursor::ignore`.

use super::cursor::Cursor;

/// What becomes of a feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    Done,
    /// An error of that number.
    Refused(u16),
    /// It changes nothing, and a warning of that number says so.
    Warned(u16),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeatureKind {
    Statement,
    TableOption,
    ColumnOption,
    IndexOption,
    /// Of ALTER TABLE.
    Alteration,
    /// Of queries, DML and LOAD DATA.
    Clause,
    Hint,
}

impl FeatureKind {
    pub fn as_str(self) -> &'static str {
        match self {
            FeatureKind::Statement => "statement",
            FeatureKind::TableOption => "table option",
            FeatureKind::ColumnOption => "column option",
            FeatureKind::IndexOption => "index option",
            FeatureKind::Alteration => "alteration",
            FeatureKind::Clause => "clause",
            FeatureKind::Hint => "hint",
        }
    }
}

#[derive(Debug)]
pub struct Feature {
    /// The words it is written with.
    pub name: &'static str,
    pub kind: FeatureKind,
    pub support: Support,
    /// A statement that has it, on a table `t (id INT PRIMARY KEY, a INT, KEY a (a))`; of options and alterations that alone, where
    /// it does not matter what stands around it.
    example: &'static str,
}

impl Feature {
    /// The whole statement.
    pub fn example(&self) -> String {
        let example = self.example;
        if example.starts_with("CREATE ") {
            return example.to_owned();
        }
        match self.kind {
            FeatureKind::TableOption => format!("CREATE TABLE x (a INT) {example}"),
            FeatureKind::ColumnOption => format!("CREATE TABLE x (a INT {example})"),
            FeatureKind::IndexOption => format!("CREATE TABLE x (a INT, KEY (a) {example})"),
            FeatureKind::Alteration => format!("ALTER TABLE t {example}"),
            FeatureKind::Statement | FeatureKind::Clause | FeatureKind::Hint => example.to_owned(),
        }
    }
}

use FeatureKind::*;

const fn done(kind: FeatureKind, name: &'static str, example: &'static str) -> Feature {
    let support = Support::Done;
    Feature {
        name,
        kind,
        support,
        example,
    }
}

const fn refused(kind: FeatureKind, name: &'static str, example: &'static str) -> Feature {
    let support = Support::Refused(1235);
    Feature {
        name,
        kind,
        support,
        example,
    }
}

const fn ignored(kind: FeatureKind, name: &'static str, example: &'static str) -> Feature {
    let support = Support::Warned(1618);
    Feature {
        name,
        kind,
        support,
        example,
    }
}

/// With numbers of their own.
const fn other(kind: FeatureKind, support: Support, name: &'static str, example: &'static str) -> Feature {
    Feature {
        name,
        kind,
        support,
        example,
    }
}

pub const FEATURES: &[Feature] = &[
    done(Statement, "ANALYZE TABLE", "ANALYZE TABLE t"),
    done(Statement, "BACKUP", "BACKUP DATABASE * TO 'file:///backup'"),
    done(Statement, "DROP STATS", "DROP STATS t"),
    refused(Statement, "ALTER EVENT", "ALTER EVENT e ENABLE"),
    refused(Statement, "ALTER FUNCTION", "ALTER FUNCTION f COMMENT 'x'"),
    refused(
        Statement,
        "ALTER INSTANCE ROTATE",
        "ALTER INSTANCE ROTATE INNODB MASTER KEY",
    ),
    refused(
        Statement,
        "ALTER LOGFILE GROUP",
        "ALTER LOGFILE GROUP g ADD UNDOFILE 'f' ENGINE NDB",
    ),
    refused(Statement, "ALTER PROCEDURE", "ALTER PROCEDURE p COMMENT 'x'"),
    refused(
        Statement,
        "ALTER RESOURCE GROUP",
        "ALTER RESOURCE GROUP g DISABLE",
    ),
    done(Statement, "ALTER SEQUENCE", "ALTER SEQUENCE s RESTART"),
    refused(Statement, "ALTER SERVER", "ALTER SERVER s OPTIONS (USER 'x')"),
    refused(Statement, "ALTER TABLESPACE", "ALTER TABLESPACE s RENAME TO r"),
    refused(
        Statement,
        "ALTER UNDO TABLESPACE",
        "ALTER UNDO TABLESPACE s SET INACTIVE",
    ),
    done(Statement, "ALTER VIEW", "ALTER VIEW v AS SELECT 2"),
    refused(Statement, "BINLOG", "BINLOG 'x'"),
    refused(Statement, "CACHE INDEX", "CACHE INDEX t IN hot"),
    other(Statement, Support::Refused(1305), "CALL", "CALL p()"),
    refused(Statement, "CHANGE MASTER", "CHANGE MASTER TO MASTER_HOST = 'x'"),
    refused(
        Statement,
        "CHANGE REPLICATION",
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = 'x'",
    ),
    done(Statement, "CHECK TABLE", "CHECK TABLE t"),
    done(Statement, "CHECKSUM TABLE", "CHECKSUM TABLE t"),
    refused(Statement, "CLONE", "CLONE LOCAL DATA DIRECTORY = '/x'"),
    refused(
        Statement,
        "CREATE EVENT",
        "CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO SELECT 1",
    ),
    refused(
        Statement,
        "CREATE FUNCTION",
        "CREATE FUNCTION f() RETURNS INT RETURN 1",
    ),
    refused(
        Statement,
        "CREATE LOGFILE GROUP",
        "CREATE LOGFILE GROUP g ADD UNDOFILE 'f' ENGINE NDB",
    ),
    refused(Statement, "CREATE PROCEDURE", "CREATE PROCEDURE p() SELECT 1"),
    refused(
        Statement,
        "CREATE RESOURCE GROUP",
        "CREATE RESOURCE GROUP g TYPE = USER",
    ),
    done(Statement, "CREATE ROLE", "CREATE ROLE r"),
    done(
        Statement,
        "CREATE GLOBAL TEMPORARY TABLE",
        "CREATE GLOBAL TEMPORARY TABLE x (a INT) ON COMMIT DELETE ROWS",
    ),
    done(Statement, "CREATE SEQUENCE", "CREATE SEQUENCE s"),
    refused(
        Statement,
        "CREATE SERVER",
        "CREATE SERVER s FOREIGN DATA WRAPPER mysql OPTIONS (USER 'x')",
    ),
    refused(
        Statement,
        "CREATE SPATIAL REFERENCE",
        "CREATE SPATIAL REFERENCE SYSTEM 9999 NAME 'x'",
    ),
    refused(
        Statement,
        "CREATE TABLESPACE",
        "CREATE TABLESPACE s ADD DATAFILE 's.ibd'",
    ),
    done(
        Statement,
        "CREATE TEMPORARY TABLE",
        "CREATE TEMPORARY TABLE x (a INT)",
    ),
    done(
        Statement,
        "CREATE TABLE ... SELECT",
        "CREATE TABLE x AS SELECT id FROM t",
    ),
    refused(
        Statement,
        "CREATE TRIGGER",
        "CREATE TRIGGER r BEFORE INSERT ON t FOR EACH ROW SET @x = 1",
    ),
    refused(
        Statement,
        "CREATE UNDO TABLESPACE",
        "CREATE UNDO TABLESPACE s ADD DATAFILE 's.ibu'",
    ),
    done(Statement, "CREATE VIEW", "CREATE VIEW v AS SELECT 1"),
    done(Statement, "DO", "DO 1 + 1"),
    other(Statement, Support::Refused(1539), "DROP EVENT", "DROP EVENT e"),
    other(
        Statement,
        Support::Refused(1305),
        "DROP FUNCTION",
        "DROP FUNCTION f",
    ),
    refused(Statement, "DROP LOGFILE GROUP", "DROP LOGFILE GROUP g ENGINE NDB"),
    other(
        Statement,
        Support::Refused(1305),
        "DROP PROCEDURE",
        "DROP PROCEDURE p",
    ),
    refused(Statement, "DROP RESOURCE GROUP", "DROP RESOURCE GROUP g"),
    done(Statement, "DROP ROLE", "DROP ROLE r"),
    done(Statement, "DROP SEQUENCE", "DROP SEQUENCE s"),
    refused(Statement, "DROP SERVER", "DROP SERVER s"),
    refused(
        Statement,
        "DROP SPATIAL REFERENCE",
        "DROP SPATIAL REFERENCE SYSTEM 9999",
    ),
    refused(Statement, "DROP TABLESPACE", "DROP TABLESPACE s"),
    other(
        Statement,
        Support::Refused(1360),
        "DROP TRIGGER",
        "DROP TRIGGER r",
    ),
    refused(Statement, "DROP UNDO TABLESPACE", "DROP UNDO TABLESPACE s"),
    done(Statement, "EXPLAIN", "EXPLAIN SELECT 1"),
    done(
        Statement,
        "EXPLAIN ALTER TABLE",
        "EXPLAIN ALTER TABLE t ADD INDEX i (a)",
    ),
    done(Statement, "FLASHBACK TABLE", "FLASHBACK TABLE t TO u"),
    done(Statement, "FLUSH HOSTS", "FLUSH HOSTS"),
    done(Statement, "FLUSH LOGS", "FLUSH LOGS"),
    done(Statement, "FLUSH OPTIMIZER_COSTS", "FLUSH OPTIMIZER_COSTS"),
    done(Statement, "FLUSH PRIVILEGES", "FLUSH PRIVILEGES"),
    done(Statement, "FLUSH STATS_DELTA", "FLUSH STATS_DELTA *.*"),
    ignored(Statement, "FLUSH STATUS", "FLUSH STATUS"),
    done(Statement, "FLUSH TABLES", "FLUSH TABLES"),
    done(
        Statement,
        "FLUSH TABLES WITH READ LOCK",
        "FLUSH TABLES WITH READ LOCK",
    ),
    refused(
        Statement,
        "FLUSH TABLES ... FOR EXPORT",
        "FLUSH TABLES t FOR EXPORT",
    ),
    done(Statement, "FLUSH USER_RESOURCES", "FLUSH USER_RESOURCES"),
    refused(Statement, "GET", "GET DIAGNOSTICS @n = NUMBER"),
    refused(Statement, "HANDLER", "HANDLER t OPEN"),
    refused(Statement, "HELP", "HELP 'SELECT'"),
    done(Statement, "IMPORT INTO", "IMPORT INTO t FROM 'file:///t.csv'"),
    done(Statement, "EXPORT", "EXPORT TABLE t TO 'file:///exported'"),
    done(Statement, "SHOW IMPORT JOBS", "SHOW IMPORT JOBS"),
    refused(Statement, "IMPORT TABLE", "IMPORT TABLE FROM 'x.sdi'"),
    refused(Statement, "INSTALL", "INSTALL PLUGIN p SONAME 'x'"),
    refused(Statement, "LOAD INDEX", "LOAD INDEX INTO CACHE t"),
    refused(Statement, "LOCK INSTANCE FOR BACKUP", "LOCK INSTANCE FOR BACKUP"),
    done(Statement, "LOCK STATS", "LOCK STATS t"),
    done(Statement, "LOCK TABLES", "LOCK TABLES t READ"),
    refused(Statement, "LOAD XML", "LOAD XML LOCAL INFILE 'x' INTO TABLE t"),
    done(Statement, "OPTIMIZE TABLE", "OPTIMIZE TABLE t"),
    refused(Statement, "PURGE", "PURGE BINARY LOGS BEFORE NOW()"),
    done(Statement, "RECOVER TABLE", "RECOVER TABLE t"),
    done(Statement, "REPAIR TABLE", "REPAIR TABLE t"),
    refused(Statement, "RESET", "RESET MASTER"),
    refused(Statement, "RESIGNAL", "RESIGNAL"),
    refused(Statement, "RESTART", "RESTART"),
    done(Statement, "RESTORE", "RESTORE TABLE t TO u FROM 'file:///saved'"),
    done(Statement, "SAVEPOINT", "SAVEPOINT s"),
    refused(Statement, "SET RESOURCE GROUP", "SET RESOURCE GROUP g"),
    done(
        Statement,
        "SET TRANSACTION",
        "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE",
    ),
    refused(Statement, "SHUTDOWN", "SHUTDOWN"),
    refused(Statement, "SIGNAL", "SIGNAL SQLSTATE '45000'"),
    refused(Statement, "START GROUP_REPLICATION", "START GROUP_REPLICATION"),
    refused(Statement, "START REPLICA", "START REPLICA"),
    refused(Statement, "START SLAVE", "START SLAVE"),
    refused(Statement, "STOP", "STOP REPLICA"),
    refused(Statement, "UNINSTALL", "UNINSTALL PLUGIN p"),
    refused(Statement, "UNLOCK INSTANCE", "UNLOCK INSTANCE"),
    done(Statement, "UNLOCK STATS", "UNLOCK STATS t"),
    refused(Statement, "XA", "XA START 'x'"),
    //
    done(
        TableOption,
        "AUTO_INCREMENT",
        "CREATE TABLE x (a INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 7",
    ),
    done(TableOption, "COMMENT", "COMMENT = 'seven'"),
    done(
        TableOption,
        "COLLATE",
        "CREATE TABLE x (a VARCHAR(9)) COLLATE utf8mb4_general_ci",
    ),
    done(TableOption, "ENGINE=InnoDB", "ENGINE = InnoDB"),
    other(
        TableOption,
        Support::Warned(1266),
        "ENGINE=MyISAM",
        "ENGINE = MyISAM",
    ),
    done(TableOption, "ENCRYPTION='N'", "ENCRYPTION = 'N'"),
    refused(TableOption, "ENCRYPTION='Y'", "ENCRYPTION = 'Y'"),
    done(TableOption, "PARTITION BY", "PARTITION BY HASH (a) PARTITIONS 4"),
    done(
        Clause,
        "INTERVAL",
        "CREATE TABLE x (a INT) PARTITION BY RANGE (a) INTERVAL (5) FIRST PARTITION LESS THAN (5) LAST PARTITION LESS THAN (20)",
    ),
    refused(
        Clause,
        "SUBPARTITION BY",
        "CREATE TABLE x (a INT) PARTITION BY RANGE (a) SUBPARTITION BY HASH (a) (PARTITION p VALUES LESS THAN (1))",
    ),
    ignored(
        Clause,
        "LINEAR",
        "CREATE TABLE x (a INT) PARTITION BY LINEAR HASH (a) PARTITIONS 4",
    ),
    ignored(
        Clause,
        "KEY ALGORITHM",
        "CREATE TABLE x (a INT) PARTITION BY KEY ALGORITHM = 2 (a)",
    ),
    ignored(
        Clause,
        "options of partitions",
        "CREATE TABLE x (a INT) PARTITION BY HASH (a) (PARTITION p MAX_ROWS = 1)",
    ),
    refused(TableOption, "UNION", "UNION = (t)"),
    done(TableOption, "AUTO_ID_CACHE", "AUTO_ID_CACHE = 1"),
    ignored(TableOption, "AUTOEXTEND_SIZE", "AUTOEXTEND_SIZE = 4194304"),
    ignored(TableOption, "AVG_ROW_LENGTH", "AVG_ROW_LENGTH = 100"),
    ignored(TableOption, "CHECKSUM", "CHECKSUM = 1"),
    ignored(TableOption, "COMPRESSION", "COMPRESSION = 'zlib'"),
    ignored(TableOption, "CONNECTION", "CONNECTION = 'mysql://x'"),
    ignored(TableOption, "DATA DIRECTORY", "DATA DIRECTORY = '/x'"),
    ignored(TableOption, "DELAY_KEY_WRITE", "DELAY_KEY_WRITE = 1"),
    ignored(TableOption, "ENGINE_ATTRIBUTE", "ENGINE_ATTRIBUTE = '{}'"),
    ignored(TableOption, "INDEX DIRECTORY", "INDEX DIRECTORY = '/x'"),
    ignored(TableOption, "INSERT_METHOD", "INSERT_METHOD = LAST"),
    ignored(TableOption, "KEY_BLOCK_SIZE", "KEY_BLOCK_SIZE = 8"),
    ignored(TableOption, "MAX_ROWS", "MAX_ROWS = 100"),
    ignored(TableOption, "MIN_ROWS", "MIN_ROWS = 100"),
    ignored(TableOption, "PACK_KEYS", "PACK_KEYS = 1"),
    ignored(TableOption, "PASSWORD", "PASSWORD = 'x'"),
    ignored(TableOption, "PRE_SPLIT_REGIONS", "PRE_SPLIT_REGIONS = 2"),
    ignored(TableOption, "ROW_FORMAT", "ROW_FORMAT = COMPRESSED"),
    ignored(TableOption, "SECONDARY_ENGINE", "SECONDARY_ENGINE = rapid"),
    ignored(
        TableOption,
        "SECONDARY_ENGINE_ATTRIBUTE",
        "SECONDARY_ENGINE_ATTRIBUTE = '{}'",
    ),
    ignored(TableOption, "SHARD_ROW_ID_BITS", "SHARD_ROW_ID_BITS = 4"),
    ignored(TableOption, "STATS_AUTO_RECALC", "STATS_AUTO_RECALC = 1"),
    ignored(TableOption, "STATS_PERSISTENT", "STATS_PERSISTENT = 0"),
    ignored(TableOption, "STATS_SAMPLE_PAGES", "STATS_SAMPLE_PAGES = 9"),
    ignored(TableOption, "STORAGE", "STORAGE DISK"),
    ignored(TableOption, "TABLE_CHECKSUM", "TABLE_CHECKSUM = 1"),
    ignored(TableOption, "TABLESPACE", "TABLESPACE s"),
    //
    done(ColumnOption, "COMMENT", "COMMENT 'seven'"),
    done(
        ColumnOption,
        "ON UPDATE",
        "CREATE TABLE x (a DATETIME ON UPDATE CURRENT_TIMESTAMP)",
    ),
    done(ColumnOption, "CHECK", "CREATE TABLE x (a INT CHECK (a > 0))"),
    done(
        ColumnOption,
        "GENERATED ALWAYS AS",
        "CREATE TABLE x (a INT, b INT GENERATED ALWAYS AS (a + 1))",
    ),
    refused(
        ColumnOption,
        "INVISIBLE",
        "CREATE TABLE x (a INT, b INT INVISIBLE)",
    ),
    ignored(ColumnOption, "COLUMN_FORMAT", "COLUMN_FORMAT FIXED"),
    ignored(ColumnOption, "ENGINE_ATTRIBUTE", "ENGINE_ATTRIBUTE = '{}'"),
    ignored(
        ColumnOption,
        "SECONDARY_ENGINE_ATTRIBUTE",
        "SECONDARY_ENGINE_ATTRIBUTE = '{}'",
    ),
    ignored(ColumnOption, "REFERENCES", "REFERENCES t (id)"),
    ignored(ColumnOption, "STORAGE", "STORAGE MEMORY"),
    //
    done(
        IndexOption,
        "CAST ARRAY",
        "CREATE TABLE x (j JSON, KEY ((CAST(j AS UNSIGNED ARRAY))))",
    ),
    done(IndexOption, "COMMENT", "COMMENT 'seven'"),
    done(IndexOption, "INVISIBLE", "INVISIBLE"),
    done(IndexOption, "USING BTREE", "USING BTREE"),
    done(
        IndexOption,
        "FOREIGN KEY",
        "CREATE TABLE x (a INT, FOREIGN KEY (a) REFERENCES t (id))",
    ),
    ignored(
        IndexOption,
        "MATCH",
        "CREATE TABLE x (a INT, FOREIGN KEY (a) REFERENCES t (id) MATCH FULL)",
    ),
    refused(
        IndexOption,
        "FULLTEXT",
        "CREATE TABLE x (a TEXT, FULLTEXT KEY (a) WITH PARSER ngram)",
    ),
    done(
        IndexOption,
        "GLOBAL",
        "CREATE TABLE x (a INT, b INT, UNIQUE KEY (a) GLOBAL) PARTITION BY HASH (b) PARTITIONS 2",
    ),
    refused(IndexOption, "SPATIAL", "CREATE TABLE x (a INT, SPATIAL KEY (a))"),
    done(
        IndexOption,
        "expressions",
        "CREATE TABLE x (a INT, KEY ((a + 1)))",
    ),
    done(
        IndexOption,
        "WHERE",
        "CREATE TABLE x (a INT, KEY (a) WHERE a > 1)",
    ),
    done(IndexOption, "DESC", "CREATE TABLE x (a INT, KEY (a DESC))"),
    ignored(IndexOption, "ENGINE_ATTRIBUTE", "ENGINE_ATTRIBUTE = '{}'"),
    ignored(IndexOption, "KEY_BLOCK_SIZE", "KEY_BLOCK_SIZE = 8"),
    ignored(
        IndexOption,
        "SECONDARY_ENGINE_ATTRIBUTE",
        "SECONDARY_ENGINE_ATTRIBUTE = '{}'",
    ),
    ignored(IndexOption, "USING HASH", "USING HASH"),
    ignored(IndexOption, "USING RTREE", "USING RTREE"),
    ignored(IndexOption, "WITH PARSER", "WITH PARSER ngram"),
    //
    done(
        Alteration,
        "ALGORITHM=INPLACE",
        "ADD KEY k (a, id), ALGORITHM = INPLACE",
    ),
    other(
        Alteration,
        Support::Warned(1846),
        "ALGORITHM=COPY",
        "ADD KEY k2 (a), ALGORITHM = COPY",
    ),
    done(Alteration, "LOCK=NONE", "DROP KEY k, LOCK = NONE"),
    other(
        Alteration,
        Support::Refused(1845),
        "LOCK=SHARED",
        "ADD KEY k2 (a), LOCK = SHARED",
    ),
    // There is nothing to rebuild.
    done(Alteration, "FORCE", "FORCE"),
    refused(Alteration, "DISCARD TABLESPACE", "DISCARD TABLESPACE"),
    // The table has none.
    other(
        Alteration,
        Support::Refused(1505),
        "ADD PARTITION",
        "ADD PARTITION (PARTITION p VALUES LESS THAN (1))",
    ),
    other(
        Alteration,
        Support::Refused(1505),
        "DROP PARTITION",
        "DROP PARTITION p",
    ),
    other(
        Alteration,
        Support::Refused(1505),
        "TRUNCATE PARTITION",
        "TRUNCATE PARTITION p",
    ),
    done(Alteration, "ANALYZE PARTITION", "ANALYZE PARTITION p"),
    done(Alteration, "CHECK PARTITION", "CHECK PARTITION p"),
    other(
        Alteration,
        Support::Refused(1505),
        "COALESCE PARTITION",
        "COALESCE PARTITION 1",
    ),
    other(
        Alteration,
        Support::Refused(1505),
        "EXCHANGE PARTITION",
        "EXCHANGE PARTITION p WITH TABLE t2",
    ),
    done(Alteration, "OPTIMIZE PARTITION", "OPTIMIZE PARTITION p"),
    done(Alteration, "ALTER PARTITION BY", "PARTITION BY HASH (id)"),
    done(
        Alteration,
        "UPDATE INDEXES",
        "PARTITION BY HASH (id) UPDATE INDEXES (a GLOBAL)",
    ),
    done(Alteration, "REMOVE PARTITIONING", "REMOVE PARTITIONING"),
    other(
        Alteration,
        Support::Refused(1505),
        "REBUILD PARTITION",
        "REBUILD PARTITION p",
    ),
    other(
        Alteration,
        Support::Refused(1505),
        "FIRST PARTITION",
        "FIRST PARTITION LESS THAN (1)",
    ),
    other(
        Alteration,
        Support::Refused(1505),
        "LAST PARTITION",
        "LAST PARTITION LESS THAN (1)",
    ),
    other(
        Alteration,
        Support::Refused(1505),
        "REORGANIZE PARTITION",
        "REORGANIZE PARTITION p INTO (PARTITION q VALUES LESS THAN (1))",
    ),
    done(Alteration, "REPAIR PARTITION", "REPAIR PARTITION p"),
    ignored(Alteration, "DISABLE KEYS", "DISABLE KEYS"),
    ignored(Alteration, "ENABLE KEYS", "ENABLE KEYS"),
    ignored(Alteration, "ORDER BY", "ORDER BY a"),
    ignored(Alteration, "WITH VALIDATION", "WITH VALIDATION"),
    ignored(Alteration, "WITHOUT VALIDATION", "WITHOUT VALIDATION"),
    //
    done(
        Clause,
        "SELECT SQL_CALC_FOUND_ROWS",
        "SELECT SQL_CALC_FOUND_ROWS id FROM t LIMIT 1",
    ),
    // There is no cache that would have to be left out.
    done(Clause, "SELECT SQL_NO_CACHE", "SELECT SQL_NO_CACHE id FROM t"),
    done(
        Clause,
        "SELECT STRAIGHT_JOIN",
        "SELECT STRAIGHT_JOIN x.id FROM t x, t y WHERE x.id = y.a",
    ),
    done(
        Clause,
        "JOIN (…, …)",
        "SELECT * FROM t LEFT JOIN (t AS u, t AS v) ON u.id = t.id",
    ),
    done(Clause, "FOR UPDATE", "SELECT * FROM t FOR UPDATE"),
    done(Clause, "FOR SHARE", "SELECT * FROM t FOR SHARE"),
    done(
        Clause,
        "FOR UPDATE OF",
        "SELECT * FROM t x JOIN t y ON x.id = y.a FOR UPDATE OF x, y SKIP LOCKED",
    ),
    done(Clause, "@x := value", "SELECT @x := id FROM t"),
    refused(Clause, "INTO OUTFILE", "SELECT * FROM t INTO OUTFILE '/tmp/t'"),
    done(Clause, "DELETE IGNORE", "DELETE IGNORE FROM t WHERE id = 100"),
    done(Clause, "INSERT IGNORE", "INSERT IGNORE INTO t VALUES (100, 1)"),
    done(Clause, "UPDATE IGNORE", "UPDATE IGNORE t SET a = 1 WHERE id > 99"),
    done(
        Clause,
        "CHARACTER SET",
        "LOAD DATA LOCAL INFILE 'x' INTO TABLE t CHARACTER SET latin1",
    ),
    done(Clause, "OVER", "SELECT ROW_NUMBER() OVER (ORDER BY id) FROM t"),
    done(
        Clause,
        "WITH RECURSIVE",
        "WITH RECURSIVE c AS (SELECT 1 n UNION ALL SELECT n + 1 FROM c WHERE n < 3) SELECT * FROM c",
    ),
    done(
        Clause,
        "WITH ... UPDATE",
        "WITH c AS (SELECT 101 n) UPDATE t SET a = 1 WHERE id IN (SELECT n FROM c)",
    ),
    done(
        Clause,
        "WITH ROLLUP",
        "SELECT a, COUNT(*) FROM t GROUP BY a WITH ROLLUP",
    ),
    other(
        Clause,
        // There is none.
        Support::Refused(1747),
        "PARTITION",
        "SELECT * FROM t PARTITION (p0)",
    ),
    done(Clause, "WITH n BUCKETS", "ANALYZE TABLE t WITH 16 BUCKETS"),
    refused(
        Clause,
        "UPDATE HISTOGRAM",
        "ANALYZE TABLE t UPDATE HISTOGRAM ON a",
    ),
    ignored(Clause, "HIGH_PRIORITY", "SELECT HIGH_PRIORITY id FROM t"),
    ignored(
        Clause,
        "SQL_BIG_RESULT",
        "SELECT SQL_BIG_RESULT a FROM t GROUP BY a",
    ),
    ignored(Clause, "SQL_BUFFER_RESULT", "SELECT SQL_BUFFER_RESULT id FROM t"),
    ignored(
        Clause,
        "SQL_SMALL_RESULT",
        "SELECT SQL_SMALL_RESULT a FROM t GROUP BY a",
    ),
    ignored(Clause, "DELAYED", "INSERT DELAYED INTO t VALUES (101, 1)"),
    ignored(
        Clause,
        "LOW_PRIORITY",
        "UPDATE LOW_PRIORITY t SET a = 1 WHERE id = 101",
    ),
    ignored(Clause, "QUICK", "DELETE QUICK FROM t WHERE id = 101"),
    ignored(
        Clause,
        "CONCURRENT",
        "LOAD DATA CONCURRENT LOCAL INFILE 'x' INTO TABLE t",
    ),
    ignored(Clause, "EXTENDED", "SHOW EXTENDED COLUMNS FROM t"),
    //
    done(
        Hint,
        "MAX_EXECUTION_TIME, MEMORY_QUOTA, SET_VAR",
        "SELECT /*+ MAX_EXECUTION_TIME(60000) */ id FROM t",
    ),
    done(
        Hint,
        "HASH_JOIN, INL_JOIN, MERGE_JOIN, NO_HASH_JOIN, NO_INDEX_JOIN, NO_MERGE_JOIN, NO_SEMIJOIN",
        "SELECT /*+ HASH_JOIN(t) */ id FROM t",
    ),
    done(
        Hint,
        "LEADING, JOIN_PREFIX, JOIN_ORDER, STRAIGHT_JOIN, JOIN_FIXED_ORDER",
        "SELECT /*+ LEADING(t) */ id FROM t",
    ),
    done(
        Hint,
        "USE_INDEX, FORCE_INDEX, INDEX, IGNORE_INDEX, NO_INDEX, USE_INDEX_MERGE, INDEX_MERGE, NO_INDEX_MERGE",
        "SELECT /*+ USE_INDEX(t, PRIMARY) */ id FROM t",
    ),
    other(
        Hint,
        Support::Warned(8061),
        "any other",
        "SELECT /*+ STREAM_AGG() */ id FROM t",
    ),
];

/// The statement that starts here, after the words `said`, where it is one that MySQL has and we do not.
pub(crate) fn refused_statement(c: &Cursor, said: &str) -> Option<&'static str> {
    let refused = FEATURES
        .iter()
        .filter(|f| f.kind == Statement && f.support == Support::Refused(1235));
    refused.map(|f| f.name).find(|name| {
        let rest = name.strip_prefix(said);
        rest.is_some_and(|rest| {
            rest.split(' ')
                .enumerate()
                .all(|(at, word)| c.peek_word_at(at, word))
        })
    })
}

/// The options of tables that change nothing.
pub(crate) fn ignored_table_options() -> impl Iterator<Item = &'static str> {
    FEATURES
        .iter()
        .filter(|f| f.kind == TableOption && f.support == Support::Warned(1618))
        .map(|f| f.name)
}

pub(crate) fn is_warned_of(name: &str) -> bool {
    FEATURES
        .iter()
        .any(|f| f.name == name && matches!(f.support, Support::Warned(_)))
}
