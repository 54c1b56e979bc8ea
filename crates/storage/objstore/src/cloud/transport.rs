//! Sends the HTTP requests of the cloud clients.
//!
//! It replaces the HTTP client of `object_store` in order to report the progress of transfers and
//! `Retry-After` headers to the current [`Attempt`], to replace its connections after a stall, and to clean
//! responses. It has no timeouts except for connecting, because the attempt limits the time without progress.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use http_body_util::BodyExt;
use ilmenite_base::clock;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService, ReqwestConnector,
};
use object_store::{BackoffConfig, ClientConfigKey, ClientOptions, RetryConfig};
use parking_lot::Mutex;
use reqwest::header::{CONTENT_LENGTH, HeaderMap, RANGE, RETRY_AFTER};
use reqwest::{Method, StatusCode};

use super::xml;
use crate::attempt::Attempt;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of bytes of an upload between two reports of progress.
const PIECE_BYTES: usize = 64 << 10;
/// The maximum memory that is allocated for a response on the word of its `Content-Length` header.
const MAX_RESERVED_BYTES: u64 = 256 << 20;

/// An HTTP client. Clones share their connections.
#[derive(Debug, Clone, Default)]
pub(super) struct Transport {
    /// The connection pool. The first request creates it, because loading the root certificates is slow.
    pool: Arc<Mutex<Option<reqwest::Client>>>,
    /// The headers to add to every upload. They are not covered by the request's signature.
    upload_headers: HeaderMap,
}

/// Disables the client library's retries, because `ObjectStorage` performs, counts and reports all retries.
pub(super) fn no_retry() -> RetryConfig {
    RetryConfig {
        backoff: BackoffConfig::default(),
        max_retries: 0,
        retry_timeout: Duration::from_secs(1),
    }
}

pub(super) fn client_options() -> ClientOptions {
    ClientOptions::new()
        .with_allow_http(true)
        .with_connect_timeout(CONNECT_TIMEOUT)
}

impl Transport {
    pub(super) fn with_upload_headers(upload_headers: HeaderMap) -> Transport {
        Transport {
            upload_headers,
            ..Transport::default()
        }
    }

    fn pool(&self, attempt: &Attempt) -> Result<reqwest::Client, HttpError> {
        let current = self.pool.lock().clone();
        let is_suspect = attempt.take_needs_new_connection();
        if let Some(pool) = current.filter(|_| !is_suspect) {
            return Ok(pool);
        }
        let builder = reqwest::Client::builder()
            .user_agent(concat!("ilmenite/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            // With HTTP/2, all requests would share one connection and stall together.
            .http1_only();
        let pool = builder.build().map_err(failed)?;
        *self.pool.lock() = Some(pool.clone());
        Ok(pool)
    }
}

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // `object_store` changes these options for some credential services, such as to require HTTPS. Its
        // own client enforces them.
        let is_changed = |key| options.get_config_value(key) != client_options().get_config_value(key);
        match is_changed(&ClientConfigKey::AllowHttp) || is_changed(&ClientConfigKey::ConnectTimeout) {
            true => ReqwestConnector::default().connect(options),
            false => Ok(HttpClient::new(self.clone())),
        }
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let attempt = Attempt::current();
        let (mut head, body) = request.into_parts();
        let is_listing = head.uri.query().is_some_and(|query| {
            query
                .split('&')
                .any(|pair| matches!(pair, "list-type=2" | "comp=list"))
        });
        let is_range = head.headers.contains_key(RANGE);
        if head.method == Method::PUT {
            head.headers.extend(self.upload_headers.clone());
        }
        if body.content_length() > 0 {
            head.headers.insert(CONTENT_LENGTH, body.content_length().into());
        }
        let request = self.pool(&attempt)?.request(head.method, head.uri.to_string());
        let request = request
            .headers(head.headers)
            .body(upload(body, attempt.clone()).await?);
        let mut response = request.send().await.map_err(failed)?;
        attempt.progressed();

        let (status, headers) = (response.status(), response.headers().clone());
        if status == StatusCode::PRECONDITION_FAILED {
            // MinIO closes this connection without notice, which would fail the read that usually follows.
            *self.pool.lock() = None;
        }
        if let Some(delay) = retry_after(&headers) {
            attempt.set_retry_after(delay);
        }
        let body = match status {
            // The service ignored the range. The caller rejects the response, so do not read a whole object.
            StatusCode::OK if is_range => Bytes::new(),
            _ => download(&mut response, &attempt).await?,
        };
        let body = match status.is_success() {
            true if is_listing => xml::clean_listing(&String::from_utf8_lossy(&body)).into(),
            true => body,
            false => xml::summarize_error(&String::from_utf8_lossy(&body)).into(),
        };
        let mut response = HttpResponse::new(body.into());
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}

/// Converts a request body into one that reports its progress.
async fn upload(body: HttpRequestBody, attempt: Arc<Attempt>) -> Result<reqwest::Body, HttpError> {
    let data = body.collect().await?.to_bytes();
    if data.len() <= PIECE_BYTES {
        return Ok(data.into());
    }
    let pieces = futures::stream::iter((0..data.len()).step_by(PIECE_BYTES)).map(move |start| {
        let piece = data.slice(start..data.len().min(start + PIECE_BYTES));
        attempt.sent(piece.len());
        Ok::<_, Infallible>(piece)
    });
    Ok(reqwest::Body::wrap_stream(pieces))
}

async fn download(response: &mut reqwest::Response, attempt: &Attempt) -> Result<Bytes, HttpError> {
    let expected = response.content_length().unwrap_or(0).min(MAX_RESERVED_BYTES);
    let mut body = BytesMut::with_capacity(expected as usize);
    while let Some(piece) = response.chunk().await.map_err(failed)? {
        attempt.progressed();
        body.extend_from_slice(&piece);
    }
    Ok(body.freeze())
}

/// Parses the `Retry-After` header, which holds either a number of seconds or a date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = value.parse() {
        return Some(Duration::from_secs(seconds));
    }
    Some(time_until(jiff::fmt::rfc2822::parse(value).ok()?.timestamp()))
}

/// Returns the time until `end` on the wall clock, or zero if `end` has passed.
pub(super) fn time_until(end: jiff::Timestamp) -> Duration {
    let end_ms = u64::try_from(end.as_millisecond()).unwrap_or(0);
    Duration::from_millis(end_ms.saturating_sub(clock::wall_ms()))
}

fn failed(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() {
        HttpErrorKind::Connect
    } else {
        HttpErrorKind::Request
    };
    // The URL is removed, because it can contain a shared access signature.
    HttpError::new(kind, error.without_url())
}
