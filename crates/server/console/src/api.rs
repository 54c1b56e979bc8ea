//! Serves `/api/v1`, which offers the console's data and actions as JSON.
//!
//! `endpoints` is the table from which the routes, the field validation and the OpenAPI document (`openapi`)
//! are generated. `replies` and `trace` build the responses. Every request needs basic authentication, even
//! from this machine. Session cookies are ignored.

mod endpoints;
mod openapi;
mod replies;
mod trace;

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{FromRequest, RawPathParams, Request, State};
use axum::http::StatusCode;
use axum::routing::{MethodFilter, get, on};
use axum::{Extension, Json, Router};
use serde_json::{Map, Value};

use crate::access;
use crate::actions::Fields;
use crate::request::{Console, Peer, is_same_origin};
use endpoints::{ENDPOINTS, Endpoint, PREFIX};
use replies::ApiError;

pub(crate) fn routes() -> Router<Arc<Console>> {
    ENDPOINTS.iter().fold(Router::new(), |router, endpoint| {
        let method = if endpoint.is_post {
            MethodFilter::POST
        } else {
            MethodFilter::GET
        };
        let handler = move |State(console), Extension(peer), path, request| {
            handle(endpoint, console, peer, path, request)
        };
        router.route(&format!("{PREFIX}{}", endpoint.path), on(method, handler))
    })
}

/// Returns the route for the OpenAPI document. The document contains no data, so it has the access rules of
/// the monitoring routes.
pub(crate) fn description() -> Router {
    Router::new().route(
        &format!("{PREFIX}/openapi.json"),
        get(|| async { Json(openapi::document()) }),
    )
}

async fn handle(
    endpoint: &'static Endpoint,
    console: Arc<Console>,
    peer: Peer,
    path: RawPathParams,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    // Reject cross-site requests, because a browser that has cached basic authentication credentials also
    // attaches them to requests made by other sites.
    if !is_same_origin(request.headers()) {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "This request was sent from another site.",
        ));
    }
    let account = access::account(&console, peer, request.headers()).await;
    let account = account.map_err(|message| ApiError::new(StatusCode::UNAUTHORIZED, message))?;
    let mut fields = fields(endpoint, request).await?;
    fields.extend(
        path.iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    let batch = (endpoint.batch)(&Fields(fields)).map_err(ApiError::bad_request)?;
    let results = console.client.execute(account, batch).await?.results;
    let results: Vec<_> = results.into_iter().collect::<Result<_, _>>()?;
    endpoint.reply.of(&results).map(Json)
}

/// Reads a request's fields from the query string or the JSON body. Unknown fields are rejected, because
/// ignoring a misspelt field is dangerous. For example, without `postpone` a new index becomes visible as
/// soon as it is built.
async fn fields(endpoint: &Endpoint, request: Request) -> Result<HashMap<String, String>, ApiError> {
    let query = request.uri().query().unwrap_or_default();
    let mut fields: HashMap<_, _> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    if endpoint.is_post {
        if !fields.is_empty() {
            return Err(ApiError::bad_request(
                "Send the fields of a POST in its JSON body.",
            ));
        }
        let body = Json::<Map<String, Value>>::from_request(request, &()).await;
        for (name, value) in body.map_err(|e| ApiError::new(e.status(), e.body_text()))?.0 {
            let text = match value {
                Value::String(text) => text,
                Value::Number(_) | Value::Bool(_) => value.to_string(),
                _ => {
                    return Err(ApiError::bad_request(format!(
                        "'{name}' must be a string, a number or a boolean."
                    )));
                }
            };
            fields.insert(name, text);
        }
    }
    if let Some(name) = fields
        .keys()
        .find(|name| endpoint.fields.iter().all(|field| field.name != *name))
    {
        return Err(ApiError::bad_request(format!("Unknown field '{name}'.")));
    }
    match endpoint
        .fields
        .iter()
        .find(|field| field.is_required && !fields.contains_key(field.name))
    {
        Some(field) => Err(ApiError::bad_request(format!(
            "The field '{}' is required.",
            field.name
        ))),
        None => Ok(fields),
    }
}
