//! What all pages share: the frame, the ways to the others, and how errors look.

use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use ilmenite_error::{Error, Result};
use maud::{DOCTYPE, Markup, html};

use crate::assets::{ICON, SCRIPT, STYLE};
use crate::client::Answers;
use crate::page::{Pace, Page, Place};
use crate::parts;
use crate::visitors::Visitor;

fn frame(title: &str, refresh: bool, top: Markup, main: Markup) -> Html<String> {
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
                a.skip href="#main" { "To the content" }
                (top)
                (main)
            }
        }
    };
    Html(page.into_string())
}

fn top(place: Option<Place>, visitor: &Visitor) -> Markup {
    html! {
        header {
            a.brand href="/" { "Ilmenite" }
            nav aria-label="Pages" {
                @for (of, path, name) in Place::ALL {
                    a href=(path) aria-current=[(Some(*of) == place).then_some("page")] { (name) }
                }
            }
            (parts::order(visitor, "/logout", html! {
                button.quiet title=(format!("Logged in as {}", visitor.user)) { "Log out " span.user { (visitor.user) } }
            }))
        }
    }
}

/// Title and content: what changes while the page is open.
pub(crate) fn content(page: &impl Page, answers: &Result<Answers>, visitor: &Visitor) -> (String, String) {
    let (title, body) = match answers {
        Ok(answers) => (page.title(answers), page.body(answers, visitor)),
        Err(error) => ("Error".to_owned(), parts::trouble(error)),
    };
    (format!("{title} · Ilmenite"), body.into_string())
}

pub(crate) fn page(page: &impl Page, answers: &Result<Answers>, visitor: &Visitor) -> Response {
    let (title, body, pace) = match answers {
        Ok(answers) => (
            page.title(answers),
            page.body(answers, visitor),
            page.pace(answers),
        ),
        Err(error) => ("Error".to_owned(), parts::trouble(error), Pace::Still),
    };
    let head = answers.as_ref().map_or(html! {}, |answers| page.head(answers));
    let follows = pace != Pace::Still;
    let main = html! {
        main id="main" {
            (head)
            div id="live" data-follow=[follows.then_some("")] { (body) }
            @if follows {
                p.pulse id="pulse" role="status" hidden {}
            }
        }
    };
    frame(&title, follows, top(Some(page.place()), visitor), main).into_response()
}

/// A statement ended with an error.
pub(crate) fn failure(error: &Error, back: &str, visitor: &Visitor) -> Response {
    refused(parts::trouble(error), back, visitor)
}

/// What was asked for was not done, and the database says why.
pub(crate) fn refusal(why: &str, back: &str, visitor: &Visitor) -> Response {
    refused(html! { p.notice.bad role="alert" { (why) } }, back, visitor)
}

fn refused(why: Markup, back: &str, visitor: &Visitor) -> Response {
    let main = html! {
        main id="main" {
            h1 { "That was not done" }
            (why)
            p { a href=(back) { "Back" } }
        }
    };
    let page = frame("Not done", false, top(None, visitor), main);
    (StatusCode::UNPROCESSABLE_ENTITY, page).into_response()
}

/// To somebody who is not known.
pub(crate) fn notice(title: &str, text: &str, next: &str) -> Response {
    let main = html! {
        main.door id="main" {
            h1 { (title) }
            p { (text) }
            p { a href=(next) { "On to the console" } }
        }
    };
    frame(title, false, html! {}, main).into_response()
}

pub(crate) fn login(user: &str, next: &str, refused: Option<&str>) -> Response {
    let main = html! {
        main.door id="main" {
            h1 { "Ilmenite" }
            p.dim { "Log in with an account of the database." }
            @if let Some(refused) = refused {
                p.notice.bad role="alert" { (refused) }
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
    let status = if refused.is_some() {
        StatusCode::UNAUTHORIZED
    } else {
        StatusCode::OK
    };
    (status, page).into_response()
}
