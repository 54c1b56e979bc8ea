//! `/api/v1`: whatever the pages show and do, in JSON.
//!
//! `endpoints` is the one table from which routes, the checks of fields and the description (`openapi`) are made; `replies` and `trace`
//! are what is answered. Each request has an account, also on this machine, and no cookie counts.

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

use crate::doors;
use crate::orders::Fields;
use crate::visit::{Console, Peer, is_own};
use endpoints::{ENDPOINTS, Endpoint, PREFIX};
use replies::Failure;

pub(crate) fn routes() -> Router<Arc<Console>> {
    ENDPOINTS.iter().fold(Router::new(), |router, endpoint| {
        let method = if endpoint.is_post {
            MethodFilter::POST
        } else {
            MethodFilter::GET
        };
        let handler = move |State(console), Extension(peer), path, request| {
            answer(endpoint, console, peer, path, request)
        };
        router.route(&format!("{PREFIX}{}", endpoint.path), on(method, handler))
    })
}

/// It says nothing of this database, and is read as figures are.
pub(crate) fn description() -> Router {
    Router::new().route(
        &format!("{PREFIX}/openapi.json"),
        get(|| async { Json(openapi::document()) }),
    )
}

async fn answer(
    endpoint: &'static Endpoint,
    console: Arc<Console>,
    peer: Peer,
    path: RawPathParams,
    request: Request,
) -> Result<Json<Value>, Failure> {
    // A browser that was once given an account sends it along with other sites' requests, too.
    if !is_own(request.headers()) {
        return Err(Failure::new(
            StatusCode::FORBIDDEN,
            "This request was sent by another site's page.",
        ));
    }
    let account = doors::account(&console, peer, request.headers()).await;
    let account = account.map_err(|why| Failure::new(StatusCode::UNAUTHORIZED, why))?;
    let mut fields = fields(endpoint, request).await?;
    fields.extend(
        path.iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    let question = (endpoint.question)(&Fields(fields)).map_err(Failure::bad_request)?;
    let answers = console.client.ask(account, question).await?.answers;
    let answers: Vec<_> = answers.into_iter().collect::<Result<_, _>>()?;
    endpoint.reply.of(&answers).map(Json)
}

/// Those of the query, or of the body. One that is not known is refused: a misspelt `postpone` must not publish.
async fn fields(endpoint: &Endpoint, request: Request) -> Result<HashMap<String, String>, Failure> {
    let query = request.uri().query().unwrap_or_default();
    let mut fields: HashMap<_, _> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    if endpoint.is_post {
        if !fields.is_empty() {
            return Err(Failure::bad_request("The fields of a POST stand in its body."));
        }
        let body = Json::<Map<String, Value>>::from_request(request, &()).await;
        for (name, value) in body.map_err(|e| Failure::new(e.status(), e.body_text()))?.0 {
            let text = match value {
                Value::String(text) => text,
                Value::Number(_) | Value::Bool(_) => value.to_string(),
                _ => {
                    return Err(Failure::bad_request(format!(
                        "'{name}' is no text, number or truth value."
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
        return Err(Failure::bad_request(format!("There is no field '{name}'.")));
    }
    match endpoint
        .fields
        .iter()
        .find(|field| field.is_required && !fields.contains_key(field.name))
    {
        Some(field) => Err(Failure::bad_request(format!("'{}' is missing.", field.name))),
        None => Ok(fields),
    }
}
