//! Renders the frame and navigation that all pages share, and the login and error pages.

use axum::http::StatusCode;
use axum::response::{self, IntoResponse, Response};
use ilmenite_error::{Error, Result};
use maud::{DOCTYPE, Html, html};

use crate::assets::{ICON, SCRIPT, STYLE};
use crate::page::{Page, RefreshRate, Section};
use crate::sessions::SessionUser;
use crate::sql_client::BatchResults;
use crate::widgets;

fn frame(title: &str, refresh: bool, navigation: Html, main: Html) -> response::Html<String> {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                title { (title) " · Ilmenite" }
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                link rel="icon" href=(ICON.address()) type="image/svg+xml";
                link rel="stylesheet" href=(STYLE.address());
                script src=(SCRIPT.address()) defer {}
                @if refresh {
                    noscript { meta http-equiv="refresh" content="10"; }
                }
            }
            body {
                a.skip href="#main" { "Skip to content" }
                (navigation)
                (main)
            }
        }
    };
    response::Html(page.into_string())
}

fn navigation(section: Option<Section>, viewer: &SessionUser) -> Html {
    html! {
        header {
            a.brand href="/" { "Ilmenite" }
            nav aria-label="Pages" {
                @for (of, path, name) in Section::ALL {
                    a href=(path) aria-current=[(Some(*of) == section).then_some("page")] { (name) }
                }
            }
            (widgets::post_form(viewer, "/logout", html! {
                button.quiet title=(format!("Logged in as {}", viewer.user)) { "Log out " span.user { (viewer.user) } }
            }))
        }
    }
}

/// Returns the title and the body, which are the parts that a live update replaces.
pub(crate) fn content(
    page: &impl Page,
    results: &Result<BatchResults>,
    viewer: &SessionUser,
) -> (String, String) {
    let (title, body) = match results {
        Ok(results) => (page.title(results), page.body(results, viewer)),
        Err(error) => ("Error".to_owned(), widgets::error_notice(error)),
    };
    (format!("{title} · Ilmenite"), body.into_string())
}

pub(crate) fn page(page: &impl Page, results: &Result<BatchResults>, viewer: &SessionUser) -> Response {
    let (title, body, refresh_rate) = match results {
        Ok(results) => (
            page.title(results),
            page.body(results, viewer),
            page.refresh_rate(results),
        ),
        Err(error) => (
            "Error".to_owned(),
            widgets::error_notice(error),
            RefreshRate::Never,
        ),
    };
    let head = results.as_ref().map_or(html! {}, |results| page.head(results));
    let is_live = refresh_rate != RefreshRate::Never;
    let main = html! {
        main id="main" {
            (head)
            div id="live" data-follow=[is_live.then_some("")] { (body) }
            @if is_live {
                p.connection id="connection" role="status" hidden {}
            }
            p.footnote { "Times are shown in the time zone " (widgets::time_zone()) "." }
        }
    };
    frame(&title, is_live, navigation(Some(page.section()), viewer), main).into_response()
}

/// Renders the page for a statement that failed.
pub(crate) fn failure(error: &Error, back: &str, viewer: &SessionUser) -> Response {
    rejected(widgets::error_notice(error), back, viewer)
}

/// Renders the page for an action that was rejected with `message`.
pub(crate) fn refusal(message: &str, back: &str, viewer: &SessionUser) -> Response {
    rejected(html! { p.notice.bad role="alert" { (message) } }, back, viewer)
}

fn rejected(message: Html, back: &str, viewer: &SessionUser) -> Response {
    let main = html! {
        main id="main" {
            h1 { "The action failed" }
            (message)
            p { a href=(back) { "Back" } }
        }
    };
    let page = frame("Action failed", false, navigation(None, viewer), main);
    (StatusCode::UNPROCESSABLE_ENTITY, page).into_response()
}

/// Renders a message without the navigation, for a client that may not be logged in.
pub(crate) fn notice(title: &str, text: &str, next: &str) -> Response {
    let main = html! {
        main.standalone id="main" {
            h1 { (title) }
            p { (text) }
            p { a href=(next) { "Go to the console" } }
        }
    };
    frame(title, false, html! {}, main).into_response()
}

pub(crate) fn login(user: &str, next: &str, rejected: Option<&str>) -> Response {
    let main = html! {
        main.standalone id="main" {
            h1 { "Ilmenite" }
            p.dim { "Log in with a database account." }
            @if let Some(rejected) = rejected {
                p.notice.bad role="alert" { (rejected) }
            }
            form method="post" action="/login" {
                input type="hidden" name="next" value=(next);
                label for="user" { "User" }
                input id="user" name="user" value=(user) autocomplete="username" autocapitalize="none" spellcheck="false" required autofocus;
                label for="password" { "Password" }
                input id="password" name="password" type="password" autocomplete="current-password";
                button { "Log in" }
            }
        }
    };
    let page = frame("Log in", false, html! {}, main);
    let status = if rejected.is_some() {
        StatusCode::UNAUTHORIZED
    } else {
        StatusCode::OK
    };
    (status, page).into_response()
}
