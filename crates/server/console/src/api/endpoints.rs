//! Every endpoint, once.

use super::replies::Reply;
use crate::client::Question;
use crate::orders::{self, Asked, Fields};
use crate::queries;

pub(super) const PREFIX: &str = "/api/v1";

pub(super) struct Endpoint {
    pub is_post: bool,
    pub path: &'static str,
    pub summary: &'static str,
    /// Beside those of the path.
    pub fields: &'static [Field],
    pub question: fn(&Fields) -> Asked,
    pub reply: Reply,
}

pub(super) struct Field {
    pub name: &'static str,
    /// As JSON Schema calls it.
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

const fn get(path: &'static str, summary: &'static str, question: fn(&Fields) -> Asked) -> Endpoint {
    Endpoint {
        is_post: false,
        path,
        summary,
        fields: &[],
        question,
        reply: Reply::Rows,
    }
}

const fn post(path: &'static str, summary: &'static str, question: fn(&Fields) -> Asked) -> Endpoint {
    Endpoint {
        is_post: true,
        reply: Reply::Done,
        ..get(path, summary, question)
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

fn one(statement: impl Into<String>) -> Asked {
    Ok(Question::of([statement.into()]))
}

fn job(fields: &Fields) -> Result<i64, &'static str> {
    fields.get("job").parse().map_err(|_| "The job is no number.")
}

/// The job itself first: of one that is not there, nothing is an empty list.
fn of_job(fields: &Fields, query: fn(i64) -> String) -> Asked {
    job(fields).map(|id| Question::of([queries::job(id), query(id)]))
}

fn jobs(fields: &Fields) -> Asked {
    let kind = queries::job_kind(fields.get("only")).ok_or("'only' is none of all, live and failed.")?;
    one(queries::jobs(kind, fields.get("search")))
}

const SEARCH: Field = optional("search", "string", "Only those that have this text");
const STATEMENT: Field = required(
    "statement",
    "string",
    "One ALTER, CREATE, DROP, RENAME, TRUNCATE, RECOVER or FLASHBACK",
);
const DATABASE: Field = optional("database", "string", "Of names without one");

pub(super) const ENDPOINTS: &[Endpoint] = &[
    get(
        "/jobs",
        "Schema changes, live ones first: information_schema.ddl_jobs",
        jobs,
    )
    .with(&[SEARCH, optional("only", "string", "all, live or failed")]),
    get("/jobs/{job}", "One job, followed by its parts", |f| {
        one(queries::job(job(f)?))
    })
    .replies(Reply::OfJob),
    get("/jobs/{job}/blockers", "Transactions in its way", |f| {
        of_job(f, queries::blockers)
    })
    .replies(Reply::OfJob),
    get(
        "/jobs/{job}/conflicts",
        "Values that are not unique or break a rule, with their rows as these are now",
        |f| of_job(f, queries::conflicts),
    )
    .replies(Reply::OfJob),
    get("/jobs/{job}/subtasks", "Its subtasks, while it is live", |f| {
        of_job(f, queries::subtasks)
    })
    .replies(Reply::OfJob),
    get(
        "/jobs/{job}/samples",
        "Its speed and the statements' p99, over time",
        |f| of_job(f, queries::samples),
    )
    .replies(Reply::OfJob),
    get("/jobs/{job}/trace", "The job as an OpenTelemetry trace", |f| {
        job(f).map(|id| Question::of([queries::job(id), queries::samples(id), queries::subtasks(id)]))
    })
    .replies(Reply::Trace),
    post("/jobs/{job}", "Steer a job", |f| orders::steer(job(f)?, f)).with(&[
        required("act", "string", "pause, resume, cancel, complete, undo or speed"),
        optional("threads", "integer", "With speed: on each node"),
        optional(
            "write_speed",
            "string",
            "With speed: bytes a second and node, such as 20MiB",
        ),
    ]),
    post("/jobs", "Make a schema change", orders::change).with(&[
        STATEMENT,
        DATABASE,
        optional(
            "window",
            "string",
            "As ilmenite_ddl_window; without a zone in UTC",
        ),
        optional("postpone", "boolean", "As ilmenite_ddl_postpone_publish"),
    ]),
    post("/explain", "What a schema change would do", orders::explain)
        .with(&[STATEMENT, DATABASE])
        .replies(Reply::Explained),
    post("/recommend", "Indexes that would help a statement", |f| {
        Ok(orders::recommend(f))
    })
    .with(&[
        required("statement", "string", "A query or DML; it is not run"),
        DATABASE,
    ])
    .replies(Reply::Rows),
    get("/databases", "Databases", |_| one(queries::DATABASES)),
    get("/databases/{database}/tables", "Tables, the largest first", |f| {
        one(queries::tables(f.get("database"), f.get("search")))
    })
    .with(&[SEARCH]),
    get("/databases/{database}/indexes", "The columns of indexes", |f| {
        one(queries::indexes(f.get("database"), None))
    }),
    get(
        "/databases/{database}/index-usage",
        "How often indexes were used",
        |f| one(queries::index_usage(f.get("database"), None)),
    ),
    get(
        "/databases/{database}/hot-ranges",
        "Rows written, by range of keys and minute",
        |f| one(queries::hot_ranges(f.get("database"))),
    ),
    get("/statements", "Digests by total time, in nanoseconds", |_| {
        one(queries::DIGESTS)
    }),
    get("/statements/slow", "Slow statements, the newest first", |_| {
        one(queries::SLOW)
    }),
    get("/statements/running", "What runs now", |_| one(queries::RUNNING)),
    get("/statements/{digest}", "The plans of one statement", |f| {
        one(queries::plans(f.get("digest")))
    }),
    post("/kill", "End a statement, or its connection", orders::kill).with(&[
        required("connection", "integer", "Its id, on whichever node"),
        required("act", "string", "statement or connection"),
    ]),
    get("/nodes", "Nodes: information_schema.cluster_info", |_| {
        one(queries::NODES)
    }),
    get("/settings", "Global variables and their defaults", |f| {
        one(queries::settings(f.get("search")))
    })
    .with(&[SEARCH]),
    get(
        "/settings/nodes",
        "What nodes were started with, and variables that differ by node",
        |f| one(queries::node_settings(f.get("search"))),
    )
    .with(&[SEARCH]),
];
