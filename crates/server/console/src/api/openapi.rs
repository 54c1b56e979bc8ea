//! The API as OpenAPI 3.1 describes one.

use serde_json::{Value, json};

use super::endpoints::{ENDPOINTS, Endpoint, Field, PREFIX};
use super::replies::Reply;
use crate::answer::ROWS_MAX;

const FAILURES: &str = "400, 413, 415: the request is malformed; 401: no account; 403: it may not; 404: no such job; \
    409: not in the state that the job is in; 422: the database refuses it; 503: later; \
    504: it took over 20 s, and a job that it began goes on";

pub(super) fn document() -> Value {
    let mut paths = json!({});
    for endpoint in ENDPOINTS {
        paths[endpoint.path][method(endpoint)] = operation(endpoint);
    }
    let object = |properties: Value| {
        let required: Vec<&String> = properties
            .as_object()
            .into_iter()
            .flat_map(|all| all.keys())
            .collect();
        json!({ "type": "object", "required": required, "properties": properties })
    };
    let row = json!({
        "type": "object",
        "description": "Columns of information_schema, in lower case; times by RFC 3339. Columns may be added.",
        "additionalProperties": { "type": ["string", "number", "null"] },
    });
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Ilmenite", "version": "1", "description": "What the console shows and does, with the rights of an account." },
        "servers": [{ "url": PREFIX }],
        "security": [{ "account": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": { "account": { "type": "http", "scheme": "basic" } },
            "schemas": {
                "Rows": object(json!({
                    "rows": { "type": "array", "maxItems": ROWS_MAX, "items": row },
                    "truncated": { "type": "boolean", "description": "There are more" },
                })),
                "Done": object(json!({
                    "job_id": { "type": ["integer", "null"], "description": "The job to follow; null: all is done" },
                })),
                "Trace": object(json!({
                    "resourceSpans": { "type": "array", "items": { "type": "object" }, "description": "As OTLP/HTTP takes it at /v1/traces" },
                })),
                "Failure": object(json!({
                    "error": { "type": "string" },
                    "code": { "type": "integer", "description": "MySQL's number of the error" },
                    "class": { "enum": ["transient", "permanent", "user", "resource", "cancelled", "bug"] },
                })),
            },
        },
    })
}

fn method(endpoint: &Endpoint) -> &'static str {
    if endpoint.is_post { "post" } else { "get" }
}

fn operation(endpoint: &Endpoint) -> Value {
    let content = |schema: Value| json!({ "application/json": { "schema": schema } });
    let named = |name: &str| content(json!({ "$ref": format!("#/components/schemas/{name}") }));
    let schema = |field: &Field| json!({ "type": field.kind, "description": field.description });
    let in_path = endpoint.path.split('/').filter_map(|part| {
        let name = part.strip_prefix('{')?.strip_suffix('}')?;
        let kind = if name == "job" { "integer" } else { "string" };
        Some(json!({ "name": name, "in": "path", "required": true, "schema": { "type": kind } }))
    });
    let fields = || endpoint.fields.iter();
    let in_query = fields().filter(|_| !endpoint.is_post).map(|field| {
        json!({ "name": field.name, "in": "query", "required": field.is_required, "schema": schema(field) })
    });
    let reply = match endpoint.reply {
        Reply::Rows | Reply::OfJob | Reply::Explained => "Rows",
        Reply::Trace => "Trace",
        Reply::Done => "Done",
    };
    let name = endpoint.path.replace(['/', '-'], "_").replace(['{', '}'], "");
    let mut operation = json!({
        "operationId": format!("{}{name}", method(endpoint)),
        "summary": endpoint.summary,
        "parameters": in_path.chain(in_query).collect::<Value>(),
        "responses": {
            "200": { "description": reply, "content": named(reply) },
            "default": { "description": FAILURES, "content": named("Failure") },
        },
    });
    if endpoint.is_post {
        let body = json!({
            "type": "object",
            "properties": fields().map(|field| (field.name, schema(field))).collect::<Value>(),
            "required": fields().filter(|field| field.is_required).map(|field| field.name).collect::<Value>(),
            "additionalProperties": false,
        });
        operation["requestBody"] = json!({ "required": true, "content": content(body) });
    }
    operation
}
