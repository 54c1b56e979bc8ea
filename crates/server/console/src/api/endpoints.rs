//! Defines the endpoints of `/api/v1`.

use super::replies::Reply;
use crate::actions::{self, Fields, ValidatedBatch};
use crate::queries;
use crate::sql_client::QueryBatch;

pub(super) const PREFIX: &str = "/api/v1";

pub(super) struct Endpoint {
    pub is_post: bool,
    pub path: &'static str,
    pub summary: &'static str,
    /// The fields of the query string or the body. Path parameters are not listed.
    pub fields: &'static [Field],
    pub batch: fn(&Fields) -> ValidatedBatch,
    pub reply: Reply,
}

pub(super) struct Field {
    pub name: &'static str,
    /// The JSON Schema type.
    pub kind: &'static str,
    pub description: &'static str,
    pub is_required: bool,
}

const fn optional(name: &'static str, kind: &'static str, description: &'static str) -> Field {
    Field {
        name,
        kind,
        description,
        is_required: false,
    }
}

const fn required(name: &'static str, kind: &'static str, description: &'static str) -> Field {
    Field {
        is_required: true,
        ..optional(name, kind, description)
    }
}

const fn get(path: &'static str, summary: &'static str, batch: fn(&Fields) -> ValidatedBatch) -> Endpoint {
    Endpoint {
        is_post: false,
        path,
        summary,
        fields: &[],
        batch,
        reply: Reply::Rows,
    }
}

const fn post(path: &'static str, summary: &'static str, batch: fn(&Fields) -> ValidatedBatch) -> Endpoint {
    Endpoint {
        is_post: true,
        reply: Reply::Done,
        ..get(path, summary, batch)
    }
}

impl Endpoint {
    const fn with(self, fields: &'static [Field]) -> Endpoint {
        Endpoint { fields, ..self }
    }

    const fn replies(self, reply: Reply) -> Endpoint {
        Endpoint { reply, ..self }
    }
}

fn one(statement: impl Into<String>) -> ValidatedBatch {
    Ok(QueryBatch::of([statement.into()]))
}

fn job(fields: &Fields) -> Result<i64, &'static str> {
    fields
        .get("job")
        .parse()
        .map_err(|_| "The job id must be an integer.")
}

/// Builds a batch that selects the DDL job and then runs `query` for it. Selecting the job lets the API
/// return 404 for a missing job instead of an empty list.
fn of_job(fields: &Fields, query: fn(i64) -> String) -> ValidatedBatch {
    job(fields).map(|id| QueryBatch::of([queries::job(id), query(id)]))
}

fn jobs(fields: &Fields) -> ValidatedBatch {
    let kind = queries::job_filter(fields.get("only")).ok_or("'only' must be all, live or failed.")?;
    one(queries::jobs(kind, fields.get("search")))
}

const SEARCH: Field = optional("search", "string", "Return only the rows that contain this text");
const STATEMENT: Field = required(
    "statement",
    "string",
    "One ALTER, CREATE, DROP, RENAME, TRUNCATE, RECOVER or FLASHBACK statement",
);
const DATABASE: Field = optional("database", "string", "The default database for unqualified names");

pub(super) const ENDPOINTS: &[Endpoint] = &[
    get(
        "/jobs",
        "List schema change jobs from information_schema.ddl_jobs, active jobs first",
        jobs,
    )
    .with(&[SEARCH, optional("only", "string", "all, live or failed")]),
    get("/jobs/{job}", "Get a job and its sub-jobs", |f| {
        one(queries::job(job(f)?))
    })
    .replies(Reply::OfJob),
    get(
        "/jobs/{job}/blockers",
        "List the transactions that block a job",
        |f| of_job(f, queries::blockers),
    )
    .replies(Reply::OfJob),
    get(
        "/jobs/{job}/conflicts",
        "List the values that violate a job's constraints, with the current contents of their rows",
        |f| of_job(f, queries::conflicts),
    )
    .replies(Reply::OfJob),
    get(
        "/jobs/{job}/subtasks",
        "List the subtasks of an active job",
        |f| job(f).map(|id| QueryBatch::by_process(|nodes| [queries::job(id), queries::subtasks(id, nodes)])),
    )
    .replies(Reply::OfJob),
    get(
        "/jobs/{job}/samples",
        "Get a job's throughput and the p99 statement latency over time",
        |f| of_job(f, queries::samples),
    )
    .replies(Reply::OfJob),
    get("/jobs/{job}/trace", "Get a job as an OpenTelemetry trace", |f| {
        job(f).map(|id| QueryBatch::by_process(|nodes| [queries::job(id), queries::samples(id), queries::subtasks(id, nodes)]))
    })
    .replies(Reply::Trace),
    post(
        "/jobs/{job}",
        "Pause, resume, cancel, force, complete, undo or throttle a job",
        |f| actions::control_job(job(f)?, f),
    )
    .with(&[
        required("act", "string", "pause, resume, cancel, force, complete, undo or speed"),
        optional("threads", "integer", "For speed: the number of threads per node"),
        optional(
            "write_speed",
            "string",
            "For speed: the write limit in bytes per second per node, such as 20MiB; 0 means no limit",
        ),
    ]),
    post("/jobs", "Submit a schema change", actions::change).with(&[
        STATEMENT,
        DATABASE,
        optional(
            "window",
            "string",
            "The time window for the build, as in ilmenite_ddl_window; the default zone is UTC",
        ),
        optional(
            "postpone",
            "boolean",
            "Keep a change that scans or writes rows invisible until the job is completed (ilmenite_ddl_postpone_publish)",
        ),
    ]),
    post(
        "/explain",
        "Preview a schema change without running it",
        actions::explain,
    )
    .with(&[STATEMENT, DATABASE])
    .replies(Reply::Explained),
    post("/recommend", "Recommend indexes for a statement", |f| {
        Ok(actions::recommend(f))
    })
    .with(&[
        required(
            "statement",
            "string",
            "A query or DML statement, which is not executed",
        ),
        DATABASE,
    ])
    .replies(Reply::Rows),
    get("/databases", "List databases", |_| one(queries::DATABASES)),
    get(
        "/databases/{database}/tables",
        "List tables, largest first",
        |f| one(queries::tables(f.get("database"), f.get("search"))),
    )
    .with(&[SEARCH]),
    get("/databases/{database}/indexes", "List index columns", |f| {
        one(queries::indexes(f.get("database"), None))
    }),
    get(
        "/databases/{database}/index-usage",
        "Get the usage count of each index",
        |f| one(queries::index_usage(f.get("database"), None)),
    ),
    get(
        "/databases/{database}/hot-ranges",
        "List the rows written per key range and minute",
        |f| one(queries::hot_ranges(f.get("database"))),
    ),
    get(
        "/statements",
        "List statement digests by total latency, in nanoseconds",
        |_| one(queries::DIGESTS),
    ),
    get("/statements/slow", "List slow statements, newest first", |_| {
        one(queries::SLOW)
    }),
    get("/statements/running", "List running statements", |_| {
        one(queries::RUNNING)
    }),
    get(
        "/statements/{digest}",
        "List the plans of a statement digest",
        |f| one(queries::plans(f.get("digest"))),
    ),
    post("/kill", "Kill a statement or a connection", actions::kill).with(&[
        required("connection", "integer", "The id of a connection on any node"),
        required("act", "string", "statement or connection"),
    ]),
    get(
        "/nodes",
        "List nodes from information_schema.cluster_info",
        |_| one(queries::NODES),
    ),
    get("/settings", "List global variables and their defaults", |f| {
        one(queries::settings(f.get("search")))
    })
    .with(&[SEARCH]),
    get(
        "/settings/nodes",
        "List each node's startup flags, and the variables that differ between nodes",
        |f| one(queries::node_settings(f.get("search"))),
    )
    .with(&[SEARCH]),
];
