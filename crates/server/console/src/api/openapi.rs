//! Generates the OpenAPI 3.1 document for `/api/v1`.

use serde_json::{Value, json};

use super::endpoints::{ENDPOINTS, Endpoint, Field, PREFIX};
use super::replies::Reply;
use crate::result_set::ROWS_MAX;

const FAILURES: &str = "400, 413, 415: malformed request; 401: authentication failed; \
    403: missing privilege; 404: job not found; \
    409: the job's state does not allow the action; 422: the statement failed; 503: temporarily unavailable; \
    504: the statement took more than 20 s, and any job that it submitted continues";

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
        "description": "Keys are lower-case column names, and times use RFC 3339. Later versions may add keys.",
        "additionalProperties": { "type": ["string", "number", "null"] },
    });
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Ilmenite", "version": "1", "description": "The console's data and actions, with the privileges of the authenticated account." },
        "servers": [{ "url": PREFIX }],
        "security": [{ "account": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": { "account": { "type": "http", "scheme": "basic" } },
            "schemas": {
                "Rows": object(json!({
                    "rows": { "type": "array", "maxItems": ROWS_MAX, "items": row },
                    "truncated": { "type": "boolean", "description": "Whether further rows were omitted" },
                })),
                "Done": object(json!({
                    "job_id": { "type": ["integer", "null"], "description": "The id of the job, or null if the action involved no job" },
                })),
                "Trace": object(json!({
                    "resourceSpans": { "type": "array", "items": { "type": "object" }, "description": "Spans in the format that OTLP/HTTP accepts at /v1/traces" },
                })),
                "Failure": object(json!({
                    "error": { "type": "string" },
                    "code": { "type": "integer", "description": "The MySQL error number" },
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
