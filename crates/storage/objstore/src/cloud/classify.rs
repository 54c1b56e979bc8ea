//! Classifies the failures of cloud requests.
//!
//! The service's error code decides before the HTTP status, because services report throttling, quotas and
//! expired credentials with the statuses 400 and 403, which otherwise mean a permanent failure. Both are read
//! from the error's message, because `object_store` does not expose the response.

use object_store::client::HttpError;

use super::xml;
use crate::backend::BackendError;
use crate::error::StorageErrorKind;

/// Parts of error codes, with the kind of failure that they indicate. The first match applies.
const CODES: [(&[&str], StorageErrorKind); 5] = [
    (
        &[
            "Throttl",
            "SlowDown",
            "TooManyRequests",
            "RequestLimitExceeded",
            "BandwidthLimitExceeded",
            "ateLimitExceeded",
            "ServerBusy",
            "InternalError",
            "ServiceUnavailable",
            "RequestTimeout",
            "OperationTimedOut",
            "IncompleteBody",
            // The upload was corrupted in transit.
            "BadDigest",
            "ChecksumMismatch",
            "SHA256Mismatch",
        ],
        StorageErrorKind::Transient,
    ),
    (
        &["QuotaExceeded", "StorageFull", "InsufficientStorage"],
        StorageErrorKind::OutOfSpace,
    ),
    (
        &["ExpiredToken", "TokenExpired", "TokenRefreshRequired"],
        StorageErrorKind::Expired,
    ),
    (
        &["AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch"],
        StorageErrorKind::Permission,
    ),
    (&["NoSuchKey"], StorageErrorKind::NotFound),
];

/// The text that precedes the HTTP status and the response body in an error message.
pub(super) const STATUS_LABEL: &str = "status code: ";

/// Converts a failed request. `has_session_token` means that the URI has temporary credentials.
pub(super) fn failure(error: &object_store::Error, has_session_token: bool) -> BackendError {
    let text = full_text(error);
    // The message also contains the object's name, which must not be mistaken for an error code.
    let response = text.split_once(STATUS_LABEL).map(|(_, response)| response);
    let code = match response {
        Some(response) => xml::element(response, "Code").unwrap_or(response),
        // A batch deletion reports a code for each object.
        None => text.rsplit_once("(code: ").map_or("", |(_, code)| code),
    };
    // MinIO forgets temporary credentials when they expire. Azure has no code for an expired signature.
    let has_expired = (has_session_token && matches!(code, "InvalidAccessKeyId" | "InvalidTokenId"))
        || response.is_some_and(|response| response.contains("not valid in the specified time frame"));
    let by_code = CODES
        .iter()
        .find(|(parts, _)| parts.iter().any(|part| code.contains(part)));
    let kind = match (by_code, status(&text)) {
        _ if has_expired => StorageErrorKind::Expired,
        (Some((_, kind)), _) => *kind,
        (None, Some(status)) => by_status(status),
        (None, None) => without_response(error, &text),
    };
    match kind {
        StorageErrorKind::Expired => BackendError::new(kind, format!("the credentials have expired: {text}")),
        _ => BackendError::new(kind, text),
    }
}

/// Returns whether a read failed because of its byte range, and not because of the object or the service.
pub(super) fn refuses_range(error: &object_store::Error) -> bool {
    let text = full_text(error);
    matches!(error, object_store::Error::NotSupported { .. })
        || status(&text).map_or_else(|| is_wrong_range(&text), |status| status == 416)
}

/// Returns whether the service answered a range request with the whole object or with another range.
fn is_wrong_range(text: &str) -> bool {
    let words = [
        "Received non-partial response",
        "Content-Range",
        "CONTENT_RANGE",
        "Requested ",
        "Wanted range",
    ];
    words.iter().any(|word| text.contains(word))
}

fn status(text: &str) -> Option<u16> {
    text.split_once(STATUS_LABEL)?.1.get(..3)?.parse().ok()
}

pub(super) fn by_status(status: u16) -> StorageErrorKind {
    match status {
        401 | 403 => StorageErrorKind::Permission,
        404 => StorageErrorKind::NotFound,
        // For an unconditional request, 409 means that another request on the same object is in progress.
        408 | 409 | 425 | 429 => StorageErrorKind::Transient,
        507 => StorageErrorKind::OutOfSpace,
        501 | 505 => StorageErrorKind::Invalid,
        500..=599 => StorageErrorKind::Transient,
        _ => StorageErrorKind::Invalid,
    }
}

fn without_response(error: &object_store::Error, text: &str) -> StorageErrorKind {
    use object_store::Error as E;
    let first: &(dyn std::error::Error + 'static) = error;
    let mut causes = std::iter::successors(Some(first), |error| error.source());
    match error {
        E::NotFound { .. } => StorageErrorKind::NotFound,
        E::PermissionDenied { .. } | E::Unauthenticated { .. } => StorageErrorKind::Permission,
        E::Generic { .. } if is_wrong_range(text) || causes.any(|cause| cause.is::<HttpError>()) => {
            StorageErrorKind::Transient
        }
        E::InvalidPath { .. } | E::NotSupported { .. } | E::NotImplemented { .. } => {
            StorageErrorKind::Invalid
        }
        _ => StorageErrorKind::Other,
    }
}

/// Returns the error's message followed by the messages of its causes, omitting causes that the text already
/// contains.
pub(super) fn full_text(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let part = error.to_string();
        if !text.contains(&part) {
            text.push_str(": ");
            text.push_str(&part);
        }
        cause = error.source();
    }
    text
}
