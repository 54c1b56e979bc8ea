//! What the API answers, and how it says no.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use ilmenite_base::ErrorClass;
use ilmenite_error::Error;
use serde_json::{Value, json};

use super::trace::trace;
use crate::answer::{Answer, Row, is_denied};
use crate::doors::CHALLENGE;
use crate::orders::refusal;

#[derive(Clone, Copy)]
pub(super) enum Reply {
    Rows,
    /// The rows of the last statement, if the first has found its job.
    OfJob,
    Explained,
    Trace,
    Done,
}

impl Reply {
    pub(super) fn of(self, answers: &[Answer]) -> Result<Value, Failure> {
        match (self, answers) {
            (Reply::OfJob | Reply::Trace, [job, ..]) if job.is_empty() => {
                let why = "There is no such job, or the account does not see its table.";
                Err(Failure::new(StatusCode::NOT_FOUND, why))
            }
            (Reply::Rows | Reply::OfJob, [.., answer]) => {
                let rows: Value = answer.rows().map(Row::json).collect();
                Ok(json!({ "rows": rows, "truncated": answer.is_truncated }))
            }
            (Reply::Explained, [answer]) => {
                let text = answer.first().map_or("", |row| row.text("EXPLAIN"));
                let rows: Value = serde_json::from_str(text).map_err(|e| Error::bug(e.to_string()))?;
                Ok(json!({ "rows": rows, "truncated": false }))
            }
            (Reply::Trace, [job, samples, subtasks]) => {
                Ok(job.first().map(|job| trace(job, samples, subtasks)).into())
            }
            (Reply::Done, [answer]) => {
                let job = answer
                    .first()
                    .and_then(|row| row.text("JOB_ID").parse::<i64>().ok());
                match refusal(answer) {
                    Some(why) => Err(Failure::new(StatusCode::CONFLICT, why)),
                    None => Ok(json!({ "job_id": job })),
                }
            }
            _ => Err(Error::bug("an endpoint's reply does not fit its statements").into()),
        }
    }
}

pub(super) struct Failure {
    status: StatusCode,
    error: Error,
}

impl Failure {
    pub(super) fn new(status: StatusCode, why: impl Into<String>) -> Failure {
        Failure {
            status,
            error: Error::other(ErrorClass::User, why.into()),
        }
    }

    pub(super) fn bad_request(why: impl Into<String>) -> Failure {
        Failure::new(StatusCode::BAD_REQUEST, why)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let status = match error.class() {
            _ if is_denied(&error) => StatusCode::FORBIDDEN,
            ErrorClass::User => StatusCode::UNPROCESSABLE_ENTITY,
            ErrorClass::Transient | ErrorClass::Resource => StatusCode::SERVICE_UNAVAILABLE,
            ErrorClass::Cancelled => StatusCode::GATEWAY_TIMEOUT,
            ErrorClass::Permanent | ErrorClass::Bug => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Failure { status, error }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let Failure { status, error } = self;
        let body = json!({ "error": error.message, "code": error.code, "class": error.class() });
        (
            status,
            (status == StatusCode::UNAUTHORIZED).then_some(CHALLENGE),
            Json(body),
        )
            .into_response()
    }
}
