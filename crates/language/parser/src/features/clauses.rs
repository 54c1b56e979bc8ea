//! The feature table for hints and for the clauses of queries, DML and LOAD DATA.

use super::row::FeatureKind::*;
use super::row::{Feature, Support, done, ignored, other, partitioned, refused};

pub(super) const FEATURES: &[Feature] = &[
    done(
        Clause,
        "SELECT SQL_CALC_FOUND_ROWS",
        "SELECT SQL_CALC_FOUND_ROWS id FROM t LIMIT 1",
    ),
    // There is no query cache, so SQL_NO_CACHE is always satisfied.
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
    done(
        Clause,
        "NULLS FIRST, NULLS LAST",
        "SELECT id FROM t ORDER BY a NULLS LAST",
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
    done(Clause, "PARTITION", partitioned!("SELECT * FROM x PARTITION (p)")),
    done(Clause, "WITH n BUCKETS", "ANALYZE TABLE t WITH 16 BUCKETS"),
    done(
        Clause,
        "UPDATE HISTOGRAM",
        "ANALYZE TABLE t UPDATE HISTOGRAM ON a",
    ),
    done(Clause, "DROP HISTOGRAM", "ANALYZE TABLE t DROP HISTOGRAM ON a"),
    done(Clause, "SAMPLERATE", "ANALYZE TABLE t WITH 1.0 SAMPLERATE"),
    refused(Clause, "PREDICATE COLUMNS", "ANALYZE TABLE t PREDICATE COLUMNS"),
    done(Clause, "HIGH_PRIORITY", "SELECT HIGH_PRIORITY id FROM t"),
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
    done(
        Clause,
        "LOW_PRIORITY",
        "UPDATE LOW_PRIORITY t SET a = 1 WHERE id = 101",
    ),
    done(Clause, "QUICK", "DELETE QUICK FROM t WHERE id = 101"),
    done(
        Clause,
        "CONCURRENT",
        "LOAD DATA CONCURRENT LOCAL INFILE 'x' REPLACE INTO TABLE t",
    ),
    ignored(Clause, "EXTENDED", "SHOW EXTENDED COLUMNS FROM t"),
    // Optimizer hints.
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
