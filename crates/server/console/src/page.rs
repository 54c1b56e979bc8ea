//! Defines the interface of a console page, which chooses its queries and renders their results.

use maud::{Html, html};

use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, QueryBatch};

/// An entry in the navigation bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Jobs,
    Change,
    Tables,
    Statements,
    Migrations,
    Replication,
    Nodes,
    Settings,
}

impl Section {
    pub(crate) const ALL: &[(Section, &str, &str)] = &[
        (Section::Overview, "/overview", "Overview"),
        (Section::Jobs, "/", "Jobs"),
        (Section::Change, "/change", "Change"),
        (Section::Tables, "/tables", "Tables"),
        (Section::Statements, "/statements", "Statements"),
        (Section::Migrations, "/migrations", "Migrations"),
        (Section::Replication, "/replication", "Replication"),
        (Section::Nodes, "/nodes", "Nodes"),
        (Section::Settings, "/settings", "Settings"),
    ];
}

/// How often an open page is rendered again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RefreshRate {
    /// The page is rendered again every second.
    Fast,
    /// The page is rendered again when a DDL job changes, and every 10 seconds.
    Slow,
    /// The page stays as it was loaded.
    Never,
}

pub(crate) trait Page: Send + Sync + 'static {
    fn section(&self) -> Section;
    fn batch(&self) -> QueryBatch;
    fn title(&self, results: &BatchResults) -> String;
    /// Renders the part that live updates do not replace, such as a search form.
    fn head(&self, _: &BatchResults) -> Html {
        html! {}
    }
    fn body(&self, results: &BatchResults, viewer: &SessionUser) -> Html;
    fn refresh_rate(&self, results: &BatchResults) -> RefreshRate;
}
