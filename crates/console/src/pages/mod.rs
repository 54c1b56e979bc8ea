//! The pages, and their addresses.

mod change;
mod charts;
mod job;
mod jobs;
mod login;
mod nodes;
mod running;
mod settings;
mod statements;
mod tables;
mod timeline;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use axum::http::{HeaderName, HeaderValue};
use axum::middleware::map_response;
use axum::response::Response;
use axum::routing::{get, post};

use crate::shell;
use crate::visit::Console;

/// Of a form. Statements are the longest fields.
const FORM_BYTES_MAX: usize = 1 << 20;

/// The pages. Those who have not logged in see the door, and what it looks like.
pub(crate) fn pages() -> Router<Arc<Console>> {
    Router::new()
        .route("/", get(jobs::show))
        .route("/jobs/{id}", get(job::show).post(job::order))
        .route("/change", get(change::show).post(change::order))
        .route("/tables", get(tables::show))
        .route("/statements", get(statements::by_time))
        .route("/statements/slow", get(statements::slow))
        .route("/statements/running", get(running::show))
        .route("/statements/{digest}", get(statements::plans))
        .route("/kill", post(running::kill))
        .route("/nodes", get(nodes::show))
        .route("/settings", get(settings::show))
        .route("/login", get(login::show).post(login::enter))
        .route("/logout", post(login::leave))
        .route("/assets/style.css", get(shell::style))
        .route("/assets/live.js", get(shell::script))
        .route("/assets/icon.svg", get(shell::icon))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
        .layer(map_response(guarded))
}

/// A browser that shows one of our pages runs nothing but our script, asks nobody else, and keeps nothing.
async fn guarded(mut response: Response) -> Response {
    const RULES: &[(HeaderName, &str)] = &[
        (
            CONTENT_SECURITY_POLICY,
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
             form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
        ),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ];
    for (name, value) in RULES {
        response
            .headers_mut()
            .insert(name.clone(), HeaderValue::from_static(value));
    }
    response
}
