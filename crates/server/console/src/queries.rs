//! Builds the read-only SQL queries that the pages and the API share.

use ilmenite_auth::quote::quoted;

/// The time from a job's start until its end, or until now.
const ELAPSED: &str =
    "TIMESTAMPDIFF(MICROSECOND, START_TIME, IFNULL(END_TIME, NOW(6))) / 1000000 AS ELAPSED_SECONDS";

/// A filter for the job list: its value in URLs, its label and its SQL condition.
pub(crate) type JobFilter = (&'static str, &'static str, &'static str);

pub(crate) const ACTIVE_JOBS: JobFilter = ("live", "Active", "END_TIME IS NULL");

pub(crate) const JOB_FILTERS: [JobFilter; 3] = [
    ("all", "All", "TRUE"),
    ACTIVE_JOBS,
    ("failed", "Failed", "END_TIME IS NOT NULL AND ERROR IS NOT NULL"),
];

pub(crate) const DATABASES: &str = "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME NOT IN \
     ('information_schema', 'performance_schema', 'mysql', 'sys') ORDER BY SCHEMA_NAME";

pub(crate) const NODES: &str = "SELECT *, TIMESTAMPDIFF(SECOND, START_TIME, NOW()) AS UPTIME_SECONDS FROM information_schema.cluster_info";

pub(crate) const MIGRATIONS: &str = "ADMIN SHOW MIGRATIONS";

pub(crate) const STANDBYS: &str = "ADMIN SHOW STANDBYS";
pub(crate) const UPGRADE: &str = "ADMIN SHOW UPGRADE";

pub(crate) const REPLICA: &str = "SHOW REPLICA STATUS";

pub(crate) const RUNNING: &str = "SELECT * FROM information_schema.cluster_processlist WHERE COMMAND <> 'Sleep' AND \
     ID <> CONNECTION_ID() ORDER BY TIME DESC, ID";

pub(crate) const CONNECTIONS: &str = "SELECT COUNT(*) AS CONNECTIONS, SUM(COMMAND <> 'Sleep') AS ACTIVE \
     FROM information_schema.cluster_processlist WHERE ID <> CONNECTION_ID()";

pub(crate) const DIGESTS: &str = "SELECT DIGEST, SCHEMA_NAME, MAX(DIGEST_TEXT) AS DIGEST_TEXT, SUM(EXEC_COUNT) AS EXEC_COUNT, \
     SUM(SUM_LATENCY) AS SUM_LATENCY, MAX(MAX_LATENCY) AS MAX_LATENCY, SUM(SUM_ERRORS) AS SUM_ERRORS, \
     COUNT(DISTINCT PLAN_DIGEST) AS PLANS FROM information_schema.cluster_statements_summary \
     GROUP BY DIGEST, SCHEMA_NAME ORDER BY 5 DESC";

pub(crate) const SLOW: &str = "SELECT * FROM information_schema.cluster_slow_query ORDER BY Time DESC";

/// Limits a query to its first `rows` rows.
pub(crate) fn first(rows: usize, query: &str) -> String {
    format!("{query} LIMIT {rows}")
}

pub(crate) fn job_filter(name: &str) -> Option<JobFilter> {
    JOB_FILTERS
        .into_iter()
        .find(|(value, ..)| name.is_empty() || *value == name)
}

/// Lists jobs, active ones first. `search` matches the id, table, type, state, statement, comments or
/// submitter.
pub(crate) fn jobs((.., condition): JobFilter, search: &str) -> String {
    jobs_where(condition, search)
}

/// Like `jobs`, but lists finished LOCK TABLES and UNLOCK TABLES jobs only in a search.
pub(crate) fn schema_changes(filter @ (.., condition): JobFilter, search: &str) -> String {
    if !search.trim().is_empty() {
        return jobs(filter, search);
    }
    let is_change = "(JOB_TYPE NOT IN ('lock table', 'unlock table') OR END_TIME IS NULL)";
    jobs_where(&format!("{condition} AND {is_change}"), search)
}

fn jobs_where(condition: &str, search: &str) -> String {
    let search = quoted(&search.trim().to_lowercase());
    format!(
        "SELECT *, {ELAPSED} FROM information_schema.ddl_jobs WHERE JOB_TYPE NOT LIKE '%subjob%' AND {condition} AND \
         ({search} = '' OR LOCATE({search}, LOWER(CONCAT_WS(' ', JOB_ID, CONCAT(DB_NAME, '.', TABLE_NAME), JOB_TYPE, \
         STATE, QUERY, COMMENTS, SUBMITTED_BY))) > 0) \
         ORDER BY END_TIME IS NOT NULL, JOB_ID DESC"
    )
}

/// Selects a job's row, followed by the rows of its sub-jobs.
pub(crate) fn job(id: i64) -> String {
    format!("SELECT *, {ELAPSED} FROM information_schema.ddl_jobs WHERE JOB_ID = {id}")
}

/// Selects the jobs that a migration file or its undo has submitted. For any other job, the join's build side is empty,
/// so the history is not read.
pub(crate) fn steps(id: i64) -> String {
    format!(
        "SELECT s.*, {ELAPSED} FROM information_schema.ddl_jobs s STRAIGHT_JOIN (SELECT 1 FROM \
         information_schema.ddl_jobs WHERE JOB_ID = {id} AND JOB_TYPE IN ('apply file', 'undo file')) f \
         WHERE PARENT_JOB_ID = {id} AND JOB_TYPE NOT LIKE '%subjob%' ORDER BY JOB_ID"
    )
}

pub(crate) fn blockers(id: i64) -> String {
    format!("SELECT * FROM information_schema.ddl_blockers WHERE JOB_ID = {id}")
}

pub(crate) fn conflicts(id: i64) -> String {
    format!("SELECT * FROM information_schema.ddl_conflicts WHERE JOB_ID = {id}")
}

pub(crate) fn subtasks(id: i64, sees_nodes: bool) -> String {
    let nodes = match sees_nodes {
        true => "information_schema.cluster_info",
        false => "(SELECT '' AS NODE, NULL AS INSTANCE, NULL AS BUILD_BYTES, NULL AS BUILD_BUDGET_BYTES)",
    };
    format!(
        "SELECT s.*, IFNULL(c.INSTANCE, s.NODE) AS ADDRESS, c.BUILD_BYTES, c.BUILD_BUDGET_BYTES, UNIX_TIMESTAMP(s.START_TIME) AS BEGAN, \
         UNIX_TIMESTAMP(IFNULL(s.END_TIME, NOW(6))) AS ENDED FROM information_schema.ddl_subtasks s \
         LEFT JOIN {nodes} c ON c.NODE = s.NODE WHERE s.JOB_ID = {id} \
         ORDER BY s.START_TIME DESC"
    )
}

pub(crate) fn samples(id: i64) -> String {
    format!(
        "SELECT *, UNIX_TIMESTAMP(START_TIME) AS BEGAN, UNIX_TIMESTAMP(END_TIME) AS ENDED \
         FROM information_schema.ddl_samples WHERE JOB_ID = {id} ORDER BY START_TIME"
    )
}

/// Lists the tables whose names contain `search`, largest first. CREATE_TIME is the time at which the
/// definition last changed.
pub(crate) fn tables(database: &str, search: &str) -> String {
    let (database, search) = (quoted(database), quoted(&search.trim().to_lowercase()));
    format!(
        "SELECT TABLE_NAME, TABLE_TYPE, TABLE_ROWS, DATA_LENGTH, INDEX_LENGTH, \
         TIMESTAMPDIFF(SECOND, CREATE_TIME, NOW()) AS UNCHANGED_SECONDS FROM information_schema.TABLES \
         WHERE TABLE_SCHEMA = {database} AND LOCATE({search}, LOWER(TABLE_NAME)) > 0 \
         ORDER BY DATA_LENGTH + INDEX_LENGTH DESC, TABLE_NAME"
    )
}

/// Returns an `AND` condition that restricts a query to `tables`, which must not be an empty list.
fn among(tables: Option<&[&str]>) -> String {
    tables.map_or(String::new(), |tables| {
        let names: Vec<String> = tables.iter().map(|name| quoted(name)).collect();
        format!(" AND TABLE_NAME IN ({})", names.join(", "))
    })
}

/// Selects one row for each index column.
pub(crate) fn indexes(database: &str, tables: Option<&[&str]>) -> String {
    let (database, among) = (quoted(database), among(tables));
    format!(
        "SELECT TABLE_NAME, INDEX_NAME, NON_UNIQUE, COLUMN_NAME, SUB_PART, EXPRESSION, IS_VISIBLE, \
         INDEX_TYPE FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = {database}{among} \
         ORDER BY TABLE_NAME, INDEX_NAME, SEQ_IN_INDEX"
    )
}

/// Lists the triggers of a database's tables, in the order in which they fire.
pub(crate) fn triggers(database: &str, tables: &[&str]) -> String {
    let names: Vec<String> = tables.iter().map(|name| quoted(name)).collect();
    format!(
        "SELECT EVENT_OBJECT_TABLE, TRIGGER_NAME, ACTION_TIMING, EVENT_MANIPULATION, ACTION_STATEMENT \
         FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = {} AND EVENT_OBJECT_TABLE IN ({}) \
         ORDER BY EVENT_MANIPULATION, ACTION_TIMING = 'AFTER', ACTION_ORDER",
        quoted(database),
        names.join(", ")
    )
}

pub(crate) fn columns(database: &str, table: &str) -> String {
    let (database, table) = (quoted(database), quoted(table));
    format!(
        "SELECT COLUMN_NAME, COLUMN_TYPE FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = {database} AND \
         TABLE_NAME = {table} ORDER BY ORDINAL_POSITION"
    )
}

/// Sums the usage of each index over all nodes. `COUNTED_SECONDS` is the time for which all nodes have been
/// counting.
pub(crate) fn index_usage(database: &str, tables: Option<&[&str]>) -> String {
    let (database, among) = (quoted(database), among(tables));
    format!(
        "SELECT TABLE_NAME, INDEX_NAME, SUM(QUERY_TOTAL) AS QUERY_TOTAL, MAX(LAST_ACCESS_TIME) AS LAST_ACCESS_TIME, \
         MAX(COUNTED_SINCE) AS COUNTED_SINCE, \
         TIMESTAMPDIFF(SECOND, MAX(COUNTED_SINCE), NOW()) AS COUNTED_SECONDS \
         FROM information_schema.cluster_tidb_index_usage \
         WHERE TABLE_SCHEMA = {database}{among} GROUP BY TABLE_NAME, INDEX_NAME ORDER BY 1, 2"
    )
}

/// Lists the rows written per key range and minute, highest count first.
pub(crate) fn hot_ranges(database: &str) -> String {
    let database = quoted(database);
    format!(
        "SELECT *, TIMESTAMPDIFF(MINUTE, `MINUTE`, NOW()) AS MINUTES_AGO FROM information_schema.hot_ranges \
         WHERE TABLE_SCHEMA = {database} ORDER BY ROWS_WRITTEN DESC"
    )
}

/// Lists the plans of one statement digest, most recently used first.
pub(crate) fn plans(digest: &str) -> String {
    let digest = quoted(digest);
    format!(
        "SELECT MAX(LAST_SEEN) AS LAST_SEEN, MIN(FIRST_SEEN) AS FIRST_SEEN, SCHEMA_NAME, PLAN_DIGEST, MAX(PLAN) AS PLAN, \
         MAX(DIGEST_TEXT) AS DIGEST_TEXT, MIN(QUERY_SAMPLE_TEXT) AS QUERY_SAMPLE_TEXT, SUM(EXEC_COUNT) AS EXEC_COUNT, \
         SUM(SUM_LATENCY) AS SUM_LATENCY, MAX(MAX_LATENCY) AS MAX_LATENCY, SUM(SUM_ERRORS) AS SUM_ERRORS \
         FROM information_schema.cluster_statements_summary WHERE DIGEST = {digest} \
         GROUP BY SCHEMA_NAME, PLAN_DIGEST ORDER BY 1 DESC, 2 DESC"
    )
}

pub(crate) fn settings(search: &str) -> String {
    let search = quoted(&search.trim().to_lowercase());
    format!(
        "SELECT i.VARIABLE_NAME, g.VARIABLE_VALUE, i.DEFAULT_VALUE, \
         g.VARIABLE_VALUE <> i.DEFAULT_VALUE AND i.VARIABLE_SCOPE <> 'NONE' AS IS_CHANGED \
         FROM information_schema.variables_info i \
         JOIN performance_schema.global_variables g ON g.VARIABLE_NAME = i.VARIABLE_NAME \
         WHERE {search} = '' OR LOCATE({search}, i.VARIABLE_NAME) > 0 ORDER BY IS_CHANGED DESC, i.VARIABLE_NAME"
    )
}

/// Lists the nodes' startup flags and the variables that differ between nodes. A node that does not respond
/// has one row with a NULL key.
pub(crate) fn node_settings(search: &str) -> String {
    let search = quoted(&search.trim().to_lowercase());
    format!(
        "SELECT * FROM information_schema.cluster_config WHERE `KEY` IS NULL OR \
         ((`SOURCE` <> 'variable' OR DIFFERS_BY_NODE = 'YES') AND ({search} = '' OR LOCATE({search}, `KEY`) > 0)) \
         ORDER BY `KEY`, INSTANCE"
    )
}
