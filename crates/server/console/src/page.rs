//! What a page is: it says what to ask the database, and draws the answers.

use maud::{Markup, html};

use crate::client::{Answers, Question};
use crate::visitors::Visitor;

/// Ways from each page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Jobs,
    Change,
    Tables,
    Statements,
    Nodes,
    Settings,
}

impl Place {
    pub(crate) const ALL: &[(Place, &str, &str)] = &[
        (Place::Jobs, "/", "Jobs"),
        (Place::Change, "/change", "Change"),
        (Place::Tables, "/tables", "Tables"),
        (Place::Statements, "/statements", "Statements"),
        (Place::Nodes, "/nodes", "Nodes"),
        (Place::Settings, "/settings", "Settings"),
    ];
}

/// How soon there may be something new to see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    /// Every second.
    Quick,
    /// When a job changes, and now and then.
    Slow,
    /// Never: the page is as it was loaded.
    Still,
}

pub(crate) trait Page: Send + Sync + 'static {
    fn place(&self) -> Place;
    fn question(&self) -> Question;
    fn title(&self, answers: &Answers) -> String;
    /// What stays as it is while the page is open: searches, forms.
    fn head(&self, _: &Answers) -> Markup {
        html! {}
    }
    fn body(&self, answers: &Answers, visitor: &Visitor) -> Markup;
    fn pace(&self, answers: &Answers) -> Pace;
}
