//! Who gets as far as a page or a figure: requests to this server by a name of its own, in clear only on this machine, and from
//! elsewhere with an account, or to the metrics with their token.
//!
//! A page of somebody else's may send a browser here under a name of its own that it lets point to this address. Such a request
//! comes from this machine, and only the name gives it away.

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

use crate::client::{Account, Question};
use crate::visit::{Console, Peer};

/// Of a form, or of JSON. Statements are the longest fields.
pub(crate) const BODY_BYTES_MAX: usize = 1 << 20;

/// To who has not said who they are.
pub(crate) const CHALLENGE: [(HeaderName, &str); 1] =
    [(WWW_AUTHENTICATE, "Basic realm=\"Ilmenite\", charset=\"UTF-8\"")];

/// What the token of scrapers opens: nothing that has a statement in it.
const SCRAPED: [&str; 2] = ["/metrics", "/status"];

/// For all requests.
pub(crate) async fn by_own_name(
    State(console): State<Arc<Console>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    // Browsers always send it. Leaving it out is no way around TLS.
    let host = match request.headers().get(HOST) {
        None if peer.address.is_loopback() || peer.tls.is_some() => return next.run(request).await,
        None => String::new(),
        Some(host) => host.to_str().unwrap_or_default().to_owned(),
    };
    if !is_own_name(&host, &console.names) {
        let why = "This server is not known by that name. Use its address, or start it with --advertise-address NAME.\n";
        return (StatusCode::MISDIRECTED_REQUEST, why).into_response();
    }
    if !peer.address.is_loopback() && peer.tls.is_none() {
        return over_tls(&host, request.method(), request.uri());
    }
    next.run(request).await
}

/// Passwords do not travel in clear.
fn over_tls(host: &str, method: &Method, uri: &Uri) -> Response {
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    match *method {
        Method::GET => Redirect::permanent(&format!("https://{host}{path}")).into_response(),
        _ => (StatusCode::FORBIDDEN, "From other machines only by https://.\n").into_response(),
    }
}

fn is_own_name(host: &str, names: &[String]) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let bare = name.trim_start_matches('[').trim_end_matches(']');
    let is_local = |name: &str| name == "localhost" || name.ends_with(".localhost");
    bare.parse::<IpAddr>().is_ok()
        || is_local(&name.to_ascii_lowercase())
        || names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// For what programs read. On this machine they need no account; from elsewhere one that may see everybody's statements,
/// or the token.
pub(crate) async fn readers(
    State(console): State<Arc<Console>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    if peer.address.is_loopback() || is_scraper(console.metrics_token.as_deref(), &request) {
        return next.run(request).await;
    }
    let account = match account(&console, peer, request.headers()).await {
        Ok(account) => account,
        Err(why) => return (StatusCode::UNAUTHORIZED, CHALLENGE, why + "\n").into_response(),
    };
    match console.client.ask(account, Question::default()).await {
        Ok(answers) if answers.may_see => next.run(request).await,
        Ok(_) => (StatusCode::FORBIDDEN, "This needs the privilege PROCESS.\n").into_response(),
        Err(error) if error.code == ilmenite_error::code::too_many_connections => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", error.message)).into_response()
        }
        Err(error) => (StatusCode::FORBIDDEN, format!("{}\n", error.message)).into_response(),
    }
}

fn is_scraper(token: Option<&str>, request: &Request) -> bool {
    let both = token.zip(credentials(request.headers(), "bearer"));
    SCRAPED.contains(&request.uri().path())
        && both.is_some_and(|(token, shown)| same(shown.as_bytes(), token.as_bytes()))
}

/// The account that a program logs in to with each request, or why there is none.
pub(crate) async fn account(console: &Console, peer: Peer, headers: &HeaderMap) -> Result<Account, String> {
    let (user, password) =
        shown(headers).ok_or("An account of the database is needed, by HTTP's basic authentication.")?;
    let caller = Caller {
        user: &user,
        address: peer.address,
        tls: peer.tls.as_ref(),
    };
    let login = console.client.engine.login_by_password(caller, &password).await;
    Ok(Account {
        login: login.map_err(|error| error.message)?,
        user,
        host: peer.address.to_string(),
        tls: peer.tls,
    })
}

/// A browser that shows one of our pages runs nothing but our script, asks nobody else, and keeps nothing but `assets`.
pub(crate) async fn guarded(mut response: Response) -> Response {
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
    let keeping = headers.entry(CACHE_CONTROL);
    keeping.or_insert(HeaderValue::from_static("no-store"));
    response
}

/// What a request shows under this scheme of authentication.
fn credentials<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let (named, rest) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    named.eq_ignore_ascii_case(scheme).then(|| rest.trim())
}

/// User and password.
fn shown(headers: &HeaderMap) -> Option<(String, String)> {
    let pair = STANDARD.decode(credentials(headers, "basic")?).ok()?;
    let (user, password) = std::str::from_utf8(&pair).ok()?.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

/// Those of the hosts that are names.
pub(crate) fn names(hosts: Vec<String>) -> Vec<String> {
    hosts
        .into_iter()
        .filter(|host| host.parse::<IpAddr>().is_err())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_asked_by_its_address_or_a_name_of_its_own() {
        let names = names(vec!["db1.internal".into(), "0.0.0.0".into()]);
        for host in [
            "127.0.0.1:10080",
            "10.0.0.7",
            "[::1]:10080",
            "localhost:1",
            "LocalHost",
            "x.localhost",
            "DB1.internal:10080",
        ] {
            assert!(is_own_name(host, &names), "{host}");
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
            assert!(!is_own_name(host, &names), "{host}");
        }
    }

    #[test]
    fn the_token_opens_metrics_and_status_and_no_more() {
        let opens = |token: Option<&str>, path: &str, value: &str| {
            let request = axum::http::Request::get(path).header(AUTHORIZATION, value);
            is_scraper(token, &request.body(axum::body::Body::empty()).unwrap())
        };
        assert!(opens(Some("hush"), "/metrics", "Bearer hush"));
        assert!(opens(Some("hush"), "/status?x=1", "bearer hush"));
        for path in ["/", "/api/ddl/jobs", "/api/v1/jobs", "/status/../api/ddl/jobs"] {
            assert!(!opens(Some("hush"), path, "Bearer hush"), "{path}");
        }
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

    #[test]
    fn accounts_come_by_basic_authentication() {
        let of = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(AUTHORIZATION, value.parse().unwrap());
            shown(&headers)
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
