//! Handles login and logout.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Query, Request, State};
use axum::response::Response;
use ilmenite_session::Caller;
use serde::Deserialize;

use crate::layout;
use crate::request::{Console, FormPost, Peer, SessionCookie, fields, local_path};
use crate::sql_client::{Account, QueryBatch};

#[derive(Deserialize)]
pub(super) struct Next {
    #[serde(default)]
    next: String,
}

pub(super) async fn show(Query(Next { next }): Query<Next>) -> Response {
    layout::login("", local_path(&next), None)
}

pub(super) async fn log_in(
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
    let (user, next) = (field("user").trim(), local_path(field("next")));
    let caller = Caller {
        user,
        address: peer.address,
        tls: peer.tls.as_ref(),
        on_unix_socket: false,
    };
    let engine = &console.client.engine;
    let login = match engine.login_by_password(caller, field("password")).await {
        Ok(login) => login,
        Err(error) => return layout::login(user, next, Some(&error.message)),
    };
    // Open a SQL session now, so that an expired password or a connection limit is reported on the login
    // page.
    let account = Account {
        user: user.to_owned(),
        host: peer.address.to_string(),
        login: login.clone(),
        tls: peer.tls.clone(),
    };
    if let Err(error) = console.client.execute(account, QueryBatch::default()).await {
        return layout::login(user, next, Some(&error.message));
    }
    let secret = console.sessions.create(user.to_owned(), login, peer.address);
    SessionCookie::new(&headers, secret).redirect_with(next, &peer)
}

pub(super) async fn log_out(form: FormPost) -> Response {
    form.request.end_session();
    form.request.clear_cookie()
}
