//! In and out.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Query, Request, State};
use axum::response::Response;
use ilmenite_session::Caller;
use serde::Deserialize;

use crate::client::{Account, Question};
use crate::shell;
use crate::visit::{Console, Cookie, Order, Peer, fields, own_path};

#[derive(Deserialize)]
pub(super) struct Next {
    #[serde(default)]
    next: String,
}

pub(super) async fn show(Query(Next { next }): Query<Next>) -> Response {
    shell::login("", own_path(&next), None)
}

pub(super) async fn enter(
    State(console): State<Arc<Console>>,
    Extension(peer): Extension<Peer>,
    request: Request,
) -> Response {
    let headers = request.headers().clone();
    let fields = match fields(request, &console).await {
        Ok(fields) => fields,
        Err(response) => return response,
    };
    let field = |name| fields.get(name).map_or("", String::as_str);
    let (user, next) = (field("user").trim(), own_path(field("next")));
    let caller = Caller {
        user,
        address: peer.address,
        tls: peer.tls.as_ref(),
    };
    let engine = &console.client.engine;
    let login = match engine.login_by_password(caller, field("password")).await {
        Ok(login) => login,
        Err(error) => return shell::login(user, next, Some(&error.message)),
    };
    // An expired password, or too many connections: now is the time to say so.
    let account = Account {
        user: user.to_owned(),
        host: peer.address.to_string(),
        login: login.clone(),
        tls: peer.tls.clone(),
    };
    if let Err(error) = console.client.ask(account, Question::default()).await {
        return shell::login(user, next, Some(&error.message));
    }
    let secret = console.visitors.enter(user.to_owned(), login, peer.address);
    Cookie::new(&headers, secret).taken_to(next, &peer)
}

pub(super) async fn leave(order: Order) -> Response {
    order.visit.leave();
    order.visit.out()
}
