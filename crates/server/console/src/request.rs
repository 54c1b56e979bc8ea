//! Authenticates the requests for console pages. A handler that takes a [`PageRequest`] or a [`FormPost`]
//! runs only for a logged-in user.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::header::{ACCEPT, COOKIE, HOST, LOCATION, ORIGIN, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use ilmenite_auth::{TlsClient, same};
use ilmenite_error::Result;
use tokio_util::sync::CancellationToken;

use crate::actions::{Fields, ValidatedBatch, refusal};
use crate::layout;
use crate::live::LiveStreams;
use crate::sessions::{SessionStore, SessionUser};
use crate::sql_client::{Account, BatchResults, QueryBatch, SqlClient};

/// The client of a connection. The server adds it to each request as an extension.
#[derive(Debug, Clone)]
pub struct Peer {
    pub address: IpAddr,
    /// The client's TLS details, or `None` if the connection is unencrypted.
    pub tls: Option<TlsClient>,
}

/// The state that all requests share.
pub(crate) struct Console {
    pub metrics_token: Option<String>,
    pub client: SqlClient,
    pub sessions: SessionStore,
    pub streams: LiveStreams,
    pub stop: CancellationToken,
}

/// A request from a logged-in user.
#[derive(Clone)]
pub(crate) struct PageRequest {
    pub console: Arc<Console>,
    pub viewer: Arc<SessionUser>,
    peer: Peer,
    cookie: SessionCookie,
    /// The page's URL, if the request comes from the script of an open page and asks for live updates.
    pub stream_url: Option<String>,
}

/// A form submission whose origin and CSRF token have been verified.
pub(crate) struct FormPost {
    pub request: PageRequest,
    pub fields: Fields,
}

impl PageRequest {
    /// Looks up the session again. Returns `None` if it has ended.
    pub(crate) fn renewed_session(&self) -> Option<PageRequest> {
        let viewer = self
            .console
            .sessions
            .find(&self.cookie.secret, self.peer.address)?;
        Some(PageRequest {
            viewer,
            ..self.clone()
        })
    }

    /// Returns the account with its current privileges. If the login is no longer valid, ends the session and
    /// returns `None`.
    pub(crate) fn account(&self) -> Option<Account> {
        let engine = &self.console.client.engine;
        let caller = ilmenite_session::Caller {
            user: &self.viewer.user,
            address: self.peer.address,
            tls: self.peer.tls.as_ref(),
            on_unix_socket: false,
        };
        let Some(login) = engine.renewed(&self.viewer.login, caller) else {
            self.end_session();
            return None;
        };
        Some(Account {
            user: self.viewer.user.clone(),
            host: self.peer.address.to_string(),
            login,
            tls: self.peer.tls.clone(),
        })
    }

    /// Runs a batch as the logged-in user. Returns `None` if the session has ended.
    pub(crate) async fn execute(&self, batch: QueryBatch) -> Option<Result<BatchResults>> {
        let account = self.account()?;
        Some(self.console.client.execute(account, batch).await)
    }

    pub(crate) fn end_session(&self) {
        self.console.sessions.remove(&self.cookie.secret);
    }

    /// Clears the cookie and redirects to the login page.
    pub(crate) fn clear_cookie(self) -> Response {
        let nothing = SessionCookie {
            secret: String::new(),
            ..self.cookie
        };
        nothing.redirect_with("/login", &self.peer)
    }

    /// Runs a form's statement. The error is a page that explains the failure and links to `back`.
    pub(crate) async fn run(
        &self,
        validated: ValidatedBatch,
        back: &str,
    ) -> Result<crate::result_set::ResultSet, Response> {
        let batch = validated.map_err(|message| layout::refusal(message, back, &self.viewer))?;
        let ran = match self.execute(batch).await {
            None => return Err(to_login(back)),
            Some(ran) => ran,
        };
        let mut results = ran.map_err(|e| layout::failure(&e, back, &self.viewer))?;
        let last = results.results.pop().unwrap_or_else(|| Ok(Default::default()));
        let result = last.map_err(|e| layout::failure(&e, back, &self.viewer))?;
        match refusal(&result) {
            Some(message) => Err(layout::refusal(message, back, &self.viewer)),
            None => Ok(result),
        }
    }
}

impl FromRequestParts<Arc<Console>> for PageRequest {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<PageRequest, Response> {
        let accept = parts.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
        let wants_stream = parts.method == Method::GET
            && accept.is_some_and(|accept| accept.starts_with("text/event-stream"));
        let address = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        let found = parts.extensions.get::<Peer>().and_then(|peer| {
            let cookie = SessionCookie::of(&parts.headers)?;
            let viewer = console.sessions.find(&cookie.secret, peer.address)?;
            Some(PageRequest {
                console: console.clone(),
                viewer,
                peer: peer.clone(),
                cookie,
                stream_url: wants_stream.then(|| address.to_owned()),
            })
        });
        found.ok_or_else(|| match wants_stream {
            true => StatusCode::UNAUTHORIZED.into_response(),
            false => to_login(address),
        })
    }
}

impl FromRequest<Arc<Console>> for FormPost {
    type Rejection = Response;

    async fn from_request(request: Request, console: &Arc<Console>) -> Result<FormPost, Response> {
        let (mut parts, body) = request.into_parts();
        let page = PageRequest::from_request_parts(&mut parts, console).await?;
        let fields = fields(Request::from_parts(parts, body), console).await?;
        let token = fields.get("token").map_or("", String::as_str);
        if !same(token.as_bytes(), page.viewer.form_token.as_bytes()) {
            return Err(forbidden(
                "This form belongs to another login session. Go back, reload the page and try again.",
            ));
        }
        Ok(FormPost {
            request: page,
            fields: Fields(fields),
        })
    }
}

/// Parses a form body. Rejects a form that was sent from another origin.
pub(crate) async fn fields(
    request: Request,
    console: &Arc<Console>,
) -> Result<HashMap<String, String>, Response> {
    if !is_same_origin(request.headers()) {
        return Err(forbidden("This form was sent from another site."));
    }
    let body = String::from_request(request, console).await;
    let body = body.map_err(IntoResponse::into_response)?;
    Ok(form_urlencoded::parse(body.as_bytes()).into_owned().collect())
}

fn forbidden(message: &str) -> Response {
    (
        StatusCode::FORBIDDEN,
        layout::notice("Request rejected", message, "/"),
    )
        .into_response()
}

/// Returns false if a browser reports that another site sent the request. Other clients send no such headers.
pub(crate) fn is_same_origin(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    match text(ORIGIN.as_str()) {
        Some(origin) => {
            let of = origin.split_once("://").map(|(_, host)| host);
            of.is_some() && of == text(HOST.as_str())
        }
        None => text("sec-fetch-site").is_none_or(|site| site == "same-origin" || site == "none"),
    }
}

pub(crate) fn to_login(next: &str) -> Response {
    let next: String = form_urlencoded::byte_serialize(next.as_bytes()).collect();
    Redirect::to(&format!("/login?next={next}")).into_response()
}

/// Returns `next` if it is a path on this server, and `/` otherwise, which prevents open redirects.
pub(crate) fn local_path(next: &str) -> &str {
    let stays =
        |rest: &str| !rest.starts_with(['/', '\\']) && rest.bytes().all(|byte| byte.is_ascii_graphic());
    match next.strip_prefix('/') {
        Some(rest) if stays(rest) => next,
        _ => "/",
    }
}

/// The cookie that identifies a login session.
#[derive(Clone)]
pub(crate) struct SessionCookie {
    /// The cookie's name. It includes the server's port, because browsers share cookies among a host's ports
    /// and each port may belong to a different node.
    name: String,
    secret: String,
}

impl SessionCookie {
    pub(crate) fn new(headers: &HeaderMap, secret: String) -> SessionCookie {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        let port = host
            .and_then(|host| host.rsplit_once(':'))
            .map_or("", |(_, port)| port);
        let port: String = port.chars().filter(char::is_ascii_digit).collect();
        SessionCookie {
            name: format!("ilmenite{port}"),
            secret,
        }
    }

    fn of(headers: &HeaderMap) -> Option<SessionCookie> {
        let cookie = SessionCookie::new(headers, String::new());
        let lines = headers
            .get_all(COOKIE)
            .iter()
            .filter_map(|line| line.to_str().ok());
        let mut pairs = lines
            .flat_map(|line| line.split(';'))
            .filter_map(|pair| pair.trim().split_once('='));
        let (_, secret) = pairs.find(|(name, _)| *name == cookie.name)?;
        Some(SessionCookie {
            secret: secret.to_owned(),
            ..cookie
        })
    }

    /// Redirects to `path` and sets the cookie. An empty secret deletes the cookie.
    pub(crate) fn redirect_with(&self, path: &str, peer: &Peer) -> Response {
        let SessionCookie { name, secret } = self;
        let only_tls = if peer.tls.is_some() { "; Secure" } else { "" };
        let ends = if secret.is_empty() { "; Max-Age=0" } else { "" };
        let cookie = format!("{name}={secret}; Path=/; HttpOnly; SameSite=Strict{only_tls}{ends}");
        let headers = [(SET_COOKIE, cookie), (LOCATION, local_path(path).to_owned())];
        (StatusCode::SEE_OTHER, headers).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_never_redirects_to_another_site() {
        for next in ["/", "/jobs/7", "/tables?database=a%20b"] {
            assert_eq!(local_path(next), next);
        }
        for next in [
            "",
            "//evil.example",
            "/\\evil.example",
            "https://evil.example/",
            "/a\r\nSet-Cookie: b",
            "\u{e9}",
        ] {
            assert_eq!(local_path(next), "/", "{next:?}");
        }
    }

    #[test]
    fn cross_origin_requests_are_detected() {
        let headers = |pairs: &[(&'static str, &str)]| -> HeaderMap {
            let pairs = pairs.iter().map(|(name, value)| {
                let name = axum::http::HeaderName::from_static(name);
                (name, value.parse().unwrap())
            });
            pairs.collect()
        };
        let host = ("host", "127.0.0.1:10080");
        assert!(is_same_origin(&headers(&[host])));
        assert!(is_same_origin(&headers(&[
            host,
            ("origin", "http://127.0.0.1:10080")
        ])));
        assert!(is_same_origin(&headers(&[
            host,
            ("sec-fetch-site", "same-origin")
        ])));
        for (name, value) in [
            ("origin", "http://127.0.0.1:10081"),
            ("origin", "https://evil.example"),
            ("origin", "null"),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
        ] {
            assert!(
                !is_same_origin(&headers(&[host, (name, value)])),
                "{name}: {value}"
            );
        }
    }
}
