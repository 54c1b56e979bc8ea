//! Converts statement results and errors into API responses.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ilmenite_base::ErrorClass;
use ilmenite_error::Error;
use serde_json::{Value, json};

use super::trace::trace;
use crate::access::CHALLENGE;
use crate::actions::refusal;
use crate::result_set::{ResultSet, Row, is_denied};

#[derive(Clone, Copy)]
pub(super) enum Reply {
    Rows,
    /// The response contains the rows of the batch's last statement. It is 404 if the first statement, which
    /// selects the DDL job, found no job.
    OfJob,
    Explained,
    Trace,
    Done,
}

impl Reply {
    pub(super) fn of(self, results: &[ResultSet]) -> Result<Value, ApiError> {
        match (self, results) {
            (Reply::OfJob | Reply::Trace, [job, ..]) if job.is_empty() => {
                let message = "The job does not exist, or the account has no privileges on its table.";
                Err(ApiError::new(StatusCode::NOT_FOUND, message))
            }
            (Reply::Rows | Reply::OfJob, [.., result]) => {
                let rows: Value = result.rows().map(Row::json).collect();
                Ok(json!({ "rows": rows, "truncated": result.is_truncated }))
            }
            (Reply::Explained, [result]) => {
                let text = result.first().map_or("", |row| row.text("EXPLAIN"));
                let rows: Value = serde_json::from_str(text).map_err(|e| Error::bug(e.to_string()))?;
                Ok(json!({ "rows": rows, "truncated": false }))
            }
            (Reply::Trace, [job, samples, subtasks]) => {
                Ok(job.first().map(|job| trace(job, samples, subtasks)).into())
            }
            (Reply::Done, [result]) => {
                let job = result
                    .first()
                    .and_then(|row| row.text("JOB_ID").parse::<i64>().ok());
                match refusal(result) {
                    Some(message) => Err(ApiError::new(StatusCode::CONFLICT, message)),
                    None => Ok(json!({ "job_id": job })),
                }
            }
            _ => Err(Error::bug("an endpoint's reply type does not match its statements").into()),
        }
    }
}

pub(super) struct ApiError {
    status: StatusCode,
    error: Error,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> ApiError {
        ApiError {
            status,
            error: Error::other(ErrorClass::User, message.into()),
        }
    }

    pub(super) fn bad_request(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, message)
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        let status = match error.class() {
            _ if is_denied(&error) => StatusCode::FORBIDDEN,
            ErrorClass::User => StatusCode::UNPROCESSABLE_ENTITY,
            ErrorClass::Transient | ErrorClass::Resource => StatusCode::SERVICE_UNAVAILABLE,
            ErrorClass::Cancelled => StatusCode::GATEWAY_TIMEOUT,
            ErrorClass::Permanent | ErrorClass::Bug => StatusCode::INTERNAL_SERVER_ERROR,
        };
        ApiError { status, error }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let ApiError { status, error } = self;
        let body = json!({ "error": error.message, "code": error.code, "class": error.class() });
        (
            status,
            (status == StatusCode::UNAUTHORIZED).then_some(CHALLENGE),
            Json(body),
        )
            .into_response()
    }
}
