//! Enforces the status port's access rules. A request must use one of the server's own host names. A request
//! from another machine must use TLS and authenticate with an account, or with the metrics token.
//!
//! The host name check prevents DNS rebinding: another site can point its own name at this address, and the
//! browser's request then comes from this machine. Only the Host header reveals the attack.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_SECURITY_POLICY, HOST, REFERRER_POLICY, WWW_AUTHENTICATE,
    X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ilmenite_auth::same;
use ilmenite_session::Caller;

use crate::request::{Console, Peer};
use crate::sql_client::{Account, QueryBatch};

/// The maximum size of a form or JSON body.
pub(crate) const BODY_BYTES_MAX: usize = 1 << 20;

/// The header that asks a client for basic authentication.
pub(crate) const CHALLENGE: [(HeaderName, &str); 1] =
    [(WWW_AUTHENTICATE, "Basic realm=\"Ilmenite\", charset=\"UTF-8\"")];

/// Rejects unknown host names, and unencrypted requests from other machines. It applies to every route.
pub(crate) async fn check_host_and_tls(
    State(host_names): State<Arc<[String]>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    // A request without a Host header cannot be a DNS rebinding attack, because browsers always send the
    // header. Accept such a request only if it is local or uses TLS.
    let host = match request.headers().get(HOST) {
        None if peer.address.is_loopback() || peer.tls.is_some() => return next.run(request).await,
        None => String::new(),
        Some(host) => host.to_str().unwrap_or_default().to_owned(),
    };
    if !is_own_name(&host, &host_names) {
        let message =
            "Unknown host name. Use the server's IP address, or start it with --advertise-address NAME.\n";
        return (StatusCode::MISDIRECTED_REQUEST, message).into_response();
    }
    if !peer.address.is_loopback() && peer.tls.is_none() {
        return require_tls(&host, request.method(), request.uri());
    }
    next.run(request).await
}

/// Redirects a GET to HTTPS and rejects other methods, so that passwords are not sent unencrypted.
fn require_tls(host: &str, method: &Method, uri: &Uri) -> Response {
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    match *method {
        Method::GET => Redirect::permanent(&format!("https://{host}{path}")).into_response(),
        _ => (
            StatusCode::FORBIDDEN,
            "Requests from other machines must use HTTPS.\n",
        )
            .into_response(),
    }
}

fn is_own_name(host: &str, host_names: &[String]) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let bare = name.trim_start_matches('[').trim_end_matches(']');
    let is_local = |name: &str| name == "localhost" || name.ends_with(".localhost");
    bare.parse::<IpAddr>().is_ok()
        || is_local(&name.to_ascii_lowercase())
        || host_names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Guards the monitoring routes. Local clients need no account. Remote clients need the PROCESS privilege or
/// the metrics token.
pub(crate) async fn require_monitoring_access(
    State(console): State<Arc<Console>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let is_open = peer.address.is_loopback() || is_scraper(console.metrics_token.as_deref(), &request);
    if !is_open && let Some(refusal) = refusal(&console, peer, request.headers()).await {
        return refusal;
    }
    next.run(request).await
}

/// Guards the monitoring routes of a process that accepts no logins. Remote clients need the metrics token.
pub(crate) async fn require_token_unless_local(
    State(token): State<Option<Arc<str>>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    if peer.address.is_loopback() || is_scraper(token.as_deref(), &request) {
        return next.run(request).await;
    }
    let message = "This process accepts only the bearer token of its --metrics-token-file.\n";
    (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, "Bearer")], message).into_response()
}

/// Returns the response that rejects a request, unless the request logs in to an account with PROCESS.
async fn refusal(console: &Console, peer: Peer, headers: &HeaderMap) -> Option<Response> {
    let account = match account(console, peer, headers).await {
        Ok(account) => account,
        Err(message) => return Some((StatusCode::UNAUTHORIZED, CHALLENGE, message + "\n").into_response()),
    };
    let (status, message) = match console.client.execute(account, QueryBatch::default()).await {
        Ok(results) if results.has_process_privilege => return None,
        Ok(_) => (
            StatusCode::FORBIDDEN,
            "This request requires the PROCESS privilege.".to_owned(),
        ),
        Err(error) if error.code == ilmenite_error::code::too_many_connections => {
            (StatusCode::SERVICE_UNAVAILABLE, error.message)
        }
        Err(error) => (StatusCode::FORBIDDEN, error.message),
    };
    Some((status, message + "\n").into_response())
}

fn is_scraper(token: Option<&str>, request: &Request) -> bool {
    let both = token.zip(credentials(request.headers(), "bearer"));
    both.is_some_and(|(token, sent)| same(sent.as_bytes(), token.as_bytes()))
}

/// Authenticates a request by HTTP basic authentication. The error is a message for the client.
pub(crate) async fn account(console: &Console, peer: Peer, headers: &HeaderMap) -> Result<Account, String> {
    let (user, password) = basic_credentials(headers)
        .ok_or("Log in with a database account, using HTTP basic authentication.")?;
    let caller = Caller {
        user: &user,
        address: peer.address,
        tls: peer.tls.as_ref(),
        on_unix_socket: false,
    };
    let login = console.client.engine.login_by_password(caller, &password).await;
    Ok(Account {
        login: login.map_err(|error| error.message)?,
        user,
        host: peer.address.to_string(),
        tls: peer.tls,
    })
}

/// Adds headers that restrict a page to the console's own scripts and origin, and that disable caching unless
/// the handler enabled it.
pub(crate) async fn add_security_headers(mut response: Response) -> Response {
    const RULES: &[(HeaderName, &str)] = &[
        (
            CONTENT_SECURITY_POLICY,
            "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
             form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
        ),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        (REFERRER_POLICY, "same-origin"),
    ];
    let headers = response.headers_mut();
    for (name, value) in RULES {
        headers.insert(name.clone(), HeaderValue::from_static(value));
    }
    let caching = headers.entry(CACHE_CONTROL);
    caching.or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Returns the credentials in the Authorization header if it uses `scheme`.
fn credentials<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let (named, rest) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    named.eq_ignore_ascii_case(scheme).then(|| rest.trim())
}

/// Returns the user name and password of basic authentication.
fn basic_credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let pair = STANDARD.decode(credentials(headers, "basic")?).ok()?;
    let (user, password) = std::str::from_utf8(&pair).ok()?.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

/// Returns the hosts that are names and not IP addresses.
pub(crate) fn host_names(hosts: Vec<String>) -> Arc<[String]> {
    hosts
        .into_iter()
        .filter(|host| host.parse::<IpAddr>().is_err())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_configured_host_names_are_accepted() {
        let host_names = host_names(vec!["db1.internal".into(), "0.0.0.0".into()]);
        for host in [
            "127.0.0.1:10080",
            "10.0.0.7",
            "[::1]:10080",
            "localhost:1",
            "LocalHost",
            "x.localhost",
            "DB1.internal:10080",
        ] {
            assert!(is_own_name(host, &host_names), "{host}");
        }
        for host in [
            "",
            "evil.example",
            "evil.example:10080",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "db1.internal.evil.example",
            "db1",
        ] {
            assert!(!is_own_name(host, &host_names), "{host}");
        }
    }

    #[test]
    fn only_the_exact_metrics_token_grants_access() {
        let opens = |token: Option<&str>, path: &str, value: &str| {
            let request = axum::http::Request::get(path).header(AUTHORIZATION, value);
            is_scraper(token, &request.body(axum::body::Body::empty()).unwrap())
        };
        assert!(opens(Some("hush"), "/metrics", "Bearer hush"));
        assert!(opens(Some("hush"), "/status?x=1", "bearer hush"));
        for wrong in [
            "Bearer ",
            "Bearer hus",
            "Bearer hushh",
            "Bearer HUSH",
            "Basic hush",
            "hush",
        ] {
            assert!(!opens(Some("hush"), "/metrics", wrong), "{wrong}");
            assert!(!opens(None, "/metrics", wrong), "{wrong}");
        }
    }

    /// Returns the status code of a request to a worker's `/metrics` that appears to come from `address`.
    async fn worker_status(address: [u8; 4], token: Option<&str>, sent: &str) -> String {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let (address, token) = (address.into(), token.map(Arc::<str>::from));
        let routes = axum::Router::new()
            .route("/metrics", axum::routing::get(|| async { "" }))
            .layer(axum::middleware::from_fn_with_state(
                token,
                require_token_unless_local,
            ))
            .layer(Extension(Peer { address, tls: None }));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connected = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await;
        let (mut stream, mut response) = (connected.unwrap(), String::new());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        let request = format!("GET /metrics HTTP/1.0\r\nAuthorization: {sent}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        response.split(' ').nth(1).unwrap().to_owned()
    }

    #[tokio::test]
    async fn worker_requires_the_metrics_token_from_other_machines() {
        let (local, remote) = ([127, 0, 0, 1], [192, 0, 2, 1]);
        assert_eq!(worker_status(local, None, "none").await, "200");
        assert_eq!(worker_status(remote, Some("hush"), "Bearer hush").await, "200");
        assert_eq!(worker_status(remote, Some("hush"), "Bearer other").await, "401");
        assert_eq!(worker_status(remote, None, "Bearer hush").await, "401");
    }

    #[test]
    fn basic_authentication_header_is_parsed() {
        let of = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(AUTHORIZATION, value.parse().unwrap());
            basic_credentials(&headers)
        };
        assert_eq!(
            of("Basic bWU6c2U6Y3JldA=="),
            Some(("me".into(), "se:cret".into()))
        );
        assert_eq!(of("basic bWU6"), Some(("me".into(), String::new())));
        for wrong in ["Basic", "Basic !", "Bearer bWU6", "Basic bWU="] {
            assert_eq!(of(wrong), None, "{wrong}");
        }
    }
}
