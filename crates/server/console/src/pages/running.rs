//! What the cluster does at this moment, and how to stop it.

use axum::response::{Redirect, Response};
use maud::{Markup, html};

use super::statements::heading;
use crate::client::{Answers, Question};
use crate::orders;
use crate::page::{Pace, Page, Place};
use crate::parts;
use crate::queries;
use crate::visit::{Order, Visit, own_path};
use crate::visitors::Visitor;

struct Running;

pub(super) async fn show(visit: Visit) -> Response {
    visit.show(Running).await
}

impl Page for Running {
    fn place(&self) -> Place {
        Place::Statements
    }

    fn question(&self) -> Question {
        Question::of([queries::first(500, queries::RUNNING)])
    }

    fn title(&self, _: &Answers) -> String {
        "Running statements".into()
    }

    fn head(&self, _: &Answers) -> Markup {
        heading("/statements/running")
    }

    fn body(&self, answers: &Answers, visitor: &Visitor) -> Markup {
        html! {
            (parts::list(answers.answers.first(), "Nothing runs right now, on no node.", |running| {
                parts::wide("Running statements", html! {
                    table {
                        thead { tr {
                            th.number scope="col" { "For" }
                            th scope="col" { "Statement" }
                            th scope="col" { "User" }
                            th.less scope="col" { "Node" }
                            th.number.less scope="col" { "Memory" }
                            th scope="col" { span.sr { "Action" } }
                        } }
                        tbody {
                            @for statement in running.rows() {
                                tr {
                                    td.number { (parts::span(statement.number("TIME").unwrap_or(0.0))) }
                                    td { code { (statement.text("INFO")) } }
                                    td { (statement.text("USER")) }
                                    td.less { (statement.text("INSTANCE")) }
                                    td.number.less { (parts::size(statement.number("MEM").unwrap_or(0.0))) }
                                    td { (kill_button(visitor, statement.text("ID"), true, "/statements/running")) }
                                }
                            }
                        }
                    }
                })
            }))
        }
    }

    fn pace(&self, _: &Answers) -> Pace {
        Pace::Quick
    }
}

/// Ends a connection, or only its statement.
pub(super) fn kill_button(visitor: &Visitor, connection: &str, only_statement: bool, back: &str) -> Markup {
    let (act, word) = match only_statement {
        true => ("statement", "Stop"),
        false => ("connection", "Kill"),
    };
    parts::order(
        visitor,
        "/kill",
        html! {
            input type="hidden" name="back" value=(back);
            input type="hidden" name="connection" value=(connection);
            button.bad name="act" value=(act) aria-label=(format!("{word} connection {connection}")) { (word) }
        },
    )
}

pub(super) async fn kill(order: Order) -> Result<Redirect, Response> {
    let back = own_path(order.fields.get("back"));
    order.visit.run(orders::kill(&order.fields), back).await?;
    Ok(Redirect::to(back))
}
