//! Requests of people who are logged in. What takes a [`Visit`] or an [`Order`] cannot be reached by anyone else.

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

use crate::client::{Account, Answers, Client, Question};
use crate::live::Followers;
use crate::orders::{Asked, Fields, refusal};
use crate::shell;
use crate::visitors::{Visitor, Visitors};

/// Who is at the other end of a connection. The server puts it into each request.
#[derive(Debug, Clone)]
pub struct Peer {
    pub address: IpAddr,
    /// None: the connection is in clear.
    pub tls: Option<TlsClient>,
}

/// What all requests share.
pub(crate) struct Console {
    /// By which the server is known, beside its addresses.
    pub names: Vec<String>,
    pub metrics_token: Option<String>,
    pub client: Client,
    pub visitors: Visitors,
    pub followers: Followers,
    pub stop: CancellationToken,
}

/// Somebody who is logged in looks at something.
#[derive(Clone)]
pub(crate) struct Visit {
    pub console: Arc<Console>,
    pub visitor: Arc<Visitor>,
    peer: Peer,
    cookie: Cookie,
    /// It is the script of an open page that asks: its address, which is all that the page depends on.
    pub follows: Option<String>,
}

/// They have something done: by a form of ours, which nobody else can send for them.
pub(crate) struct Order {
    pub visit: Visit,
    pub fields: Fields,
}

impl Visit {
    /// The same visit later: `None` when it is over.
    pub(crate) fn again(&self) -> Option<Visit> {
        let visitor = self
            .console
            .visitors
            .find(&self.cookie.secret, self.peer.address)?;
        Some(Visit {
            visitor,
            ..self.clone()
        })
    }

    /// With the rights that it has now. `None`: there is no such account any more, and the visit is over.
    pub(crate) fn account(&self) -> Option<Account> {
        let engine = &self.console.client.engine;
        let caller = ilmenite_session::Caller {
            user: &self.visitor.user,
            address: self.peer.address,
            tls: self.peer.tls.as_ref(),
        };
        let Some(login) = engine.renewed(&self.visitor.login, caller) else {
            self.leave();
            return None;
        };
        Some(Account {
            user: self.visitor.user.clone(),
            host: self.peer.address.to_string(),
            login,
            tls: self.peer.tls.clone(),
        })
    }

    /// `None`: the visit is over.
    pub(crate) async fn ask(&self, question: Question) -> Option<Result<Answers>> {
        let account = self.account()?;
        Some(self.console.client.ask(account, question).await)
    }

    pub(crate) fn leave(&self) {
        self.console.visitors.leave(&self.cookie.secret);
    }

    /// Back to the door, without the cookie.
    pub(crate) fn out(self) -> Response {
        let nothing = Cookie {
            secret: String::new(),
            ..self.cookie
        };
        nothing.taken_to("/login", &self.peer)
    }

    /// Runs one statement: its answer, or the page that says what went wrong.
    pub(crate) async fn run(&self, asked: Asked, back: &str) -> Result<crate::answer::Answer, Response> {
        let question = asked.map_err(|why| shell::refusal(why, back, &self.visitor))?;
        let ran = match self.ask(question).await {
            None => return Err(to_login(back)),
            Some(ran) => ran,
        };
        let mut answers = ran.map_err(|e| shell::failure(&e, back, &self.visitor))?;
        let last = answers.answers.pop().unwrap_or_else(|| Ok(Default::default()));
        let answer = last.map_err(|e| shell::failure(&e, back, &self.visitor))?;
        match refusal(&answer) {
            Some(why) => Err(shell::refusal(why, back, &self.visitor)),
            None => Ok(answer),
        }
    }
}

impl FromRequestParts<Arc<Console>> for Visit {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<Visit, Response> {
        let accept = parts.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
        let follows = parts.method == Method::GET
            && accept.is_some_and(|accept| accept.starts_with("text/event-stream"));
        let address = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        let found = parts.extensions.get::<Peer>().and_then(|peer| {
            let cookie = Cookie::of(&parts.headers)?;
            let visitor = console.visitors.find(&cookie.secret, peer.address)?;
            Some(Visit {
                console: console.clone(),
                visitor,
                peer: peer.clone(),
                cookie,
                follows: follows.then(|| address.to_owned()),
            })
        });
        found.ok_or_else(|| match follows {
            true => StatusCode::UNAUTHORIZED.into_response(),
            false => to_login(address),
        })
    }
}

impl FromRequest<Arc<Console>> for Order {
    type Rejection = Response;

    async fn from_request(request: Request, console: &Arc<Console>) -> Result<Order, Response> {
        let (mut parts, body) = request.into_parts();
        let visit = Visit::from_request_parts(&mut parts, console).await?;
        let fields = fields(Request::from_parts(parts, body), console).await?;
        let token = fields.get("token").map_or("", String::as_str);
        if !same(token.as_bytes(), visit.visitor.form_token.as_bytes()) {
            return Err(refused(
                "This form is not of your visit: go back, load its page again, and repeat.",
            ));
        }
        Ok(Order {
            visit,
            fields: Fields(fields),
        })
    }
}

/// The fields of a form that one of our pages has sent.
pub(crate) async fn fields(
    request: Request,
    console: &Arc<Console>,
) -> Result<HashMap<String, String>, Response> {
    if !is_own(request.headers()) {
        return Err(refused("This form was sent by another page than the console's."));
    }
    let body = String::from_request(request, console).await;
    let body = body.map_err(IntoResponse::into_response)?;
    Ok(form_urlencoded::parse(body.as_bytes()).into_owned().collect())
}

fn refused(why: &str) -> Response {
    (StatusCode::FORBIDDEN, shell::notice("Refused", why, "/")).into_response()
}

/// Browsers say which page a form is of; programs need not.
pub(crate) fn is_own(headers: &HeaderMap) -> bool {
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

/// A path of ours to go to after the login.
pub(crate) fn own_path(next: &str) -> &str {
    let stays =
        |rest: &str| !rest.starts_with(['/', '\\']) && rest.bytes().all(|byte| byte.is_ascii_graphic());
    match next.strip_prefix('/') {
        Some(rest) if stays(rest) => next,
        _ => "/",
    }
}

/// By which a browser is known.
#[derive(Clone)]
pub(crate) struct Cookie {
    /// With the port: cookies are the same for all ports of a host, and each may be another node's.
    name: String,
    secret: String,
}

impl Cookie {
    pub(crate) fn new(headers: &HeaderMap, secret: String) -> Cookie {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        let port = host
            .and_then(|host| host.rsplit_once(':'))
            .map_or("", |(_, port)| port);
        let port: String = port.chars().filter(char::is_ascii_digit).collect();
        Cookie {
            name: format!("ilmenite{port}"),
            secret,
        }
    }

    fn of(headers: &HeaderMap) -> Option<Cookie> {
        let cookie = Cookie::new(headers, String::new());
        let lines = headers
            .get_all(COOKIE)
            .iter()
            .filter_map(|line| line.to_str().ok());
        let mut pairs = lines
            .flat_map(|line| line.split(';'))
            .filter_map(|pair| pair.trim().split_once('='));
        let (_, secret) = pairs.find(|(name, _)| *name == cookie.name)?;
        Some(Cookie {
            secret: secret.to_owned(),
            ..cookie
        })
    }

    /// On to a page, with the cookie; without a secret it is taken back.
    pub(crate) fn taken_to(&self, path: &str, peer: &Peer) -> Response {
        let Cookie { name, secret } = self;
        let only_tls = if peer.tls.is_some() { "; Secure" } else { "" };
        let ends = if secret.is_empty() { "; Max-Age=0" } else { "" };
        let cookie = format!("{name}={secret}; Path=/; HttpOnly; SameSite=Strict{only_tls}{ends}");
        let headers = [(SET_COOKIE, cookie), (LOCATION, own_path(path).to_owned())];
        (StatusCode::SEE_OTHER, headers).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_the_login_nobody_is_led_away() {
        for next in ["/", "/jobs/7", "/tables?database=a%20b"] {
            assert_eq!(own_path(next), next);
        }
        for next in [
            "",
            "//evil.example",
            "/\\evil.example",
            "https://evil.example/",
            "/a\r\nSet-Cookie: b",
            "\u{e9}",
        ] {
            assert_eq!(own_path(next), "/", "{next:?}");
        }
    }

    #[test]
    fn forms_of_other_pages_are_known() {
        let headers = |pairs: &[(&'static str, &str)]| -> HeaderMap {
            let pairs = pairs.iter().map(|(name, value)| {
                let name = axum::http::HeaderName::from_static(name);
                (name, value.parse().unwrap())
            });
            pairs.collect()
        };
        let host = ("host", "127.0.0.1:10080");
        assert!(is_own(&headers(&[host])));
        assert!(is_own(&headers(&[host, ("origin", "http://127.0.0.1:10080")])));
        assert!(is_own(&headers(&[host, ("sec-fetch-site", "same-origin")])));
        for (name, value) in [
            ("origin", "http://127.0.0.1:10081"),
            ("origin", "https://evil.example"),
            ("origin", "null"),
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
        ] {
            assert!(!is_own(&headers(&[host, (name, value)])), "{name}: {value}");
        }
    }
}
