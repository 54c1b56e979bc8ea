//! Renders a database's tables with their sizes and triggers, and points out unused and redundant indexes.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::Query;
use axum::response::Response;
use ilmenite_session::FollowedState;
use ilmenite_types::identifier;
use maud::{Html, html};
use serde::Deserialize;

use super::change::address;
use super::heat_map::heat_map;
use crate::page::{Page, RefreshRate, Section};
use crate::request::PageRequest;
use crate::result_set::{ResultSet, Row};
use crate::sessions::SessionUser;
use crate::sql_client::{BatchResults, FollowUp, QueryBatch};
use crate::{queries, widgets};

const SHOWN: usize = 100;
/// The kind of an ordinary index.
const BTREE: &str = "BTREE";
/// The time for which index usage must have been counted before the page suggests dropping an index. It is
/// one week, so that weekly workloads have run.
const OBSERVATION_SECONDS: f64 = 7.0 * 86_400.0;

#[derive(Deserialize)]
pub(super) struct Tables {
    #[serde(default)]
    database: String,
    /// The table whose columns are shown.
    #[serde(default)]
    table: String,
    /// Text that the table names must contain.
    #[serde(default)]
    search: String,
}

/// An index, with its columns as they appear in its definition.
struct Index<'a> {
    name: &'a str,
    columns: Vec<String>,
    is_unique: bool,
    is_visible: bool,
    /// `BTREE`, `FULLTEXT`, `SPATIAL` or `VECTOR`.
    kind: &'a str,
}

pub(super) async fn show(request: PageRequest, Query(tables): Query<Tables>) -> Response {
    request.show(tables).await
}

/// Builds the follow-up queries for the indexes, index usage and triggers of the listed tables. They select the
/// tables by name, because repeating the query for the largest tables would compute every table's size again.
fn index_queries(database: String) -> FollowUp {
    Arc::new(move |results| {
        let tables = results.get(1).into_iter().flatten().flat_map(ResultSet::rows);
        let names: Vec<&str> = tables.take(SHOWN).map(|table| table.text("TABLE_NAME")).collect();
        if names.is_empty() {
            return Vec::new();
        }
        vec![
            queries::indexes(&database, Some(&names)),
            queries::index_usage(&database, Some(&names)),
            queries::triggers(&database, &names),
        ]
    })
}

impl Page for Tables {
    fn section(&self) -> Section {
        Section::Tables
    }

    fn batch(&self) -> QueryBatch {
        let databases = queries::DATABASES.to_owned();
        match self.database.as_str() {
            "" => QueryBatch::of([databases]),
            database => QueryBatch {
                then: Some(index_queries(database.to_owned())),
                ..QueryBatch::of([
                    databases,
                    queries::first(SHOWN + 1, &queries::tables(database, &self.search)),
                    queries::hot_ranges(database),
                    queries::columns(database, &self.table),
                ])
            },
        }
    }

    fn title(&self, _: &BatchResults) -> String {
        match self.database.as_str() {
            "" => "Tables".into(),
            database => format!("{database} · Tables"),
        }
    }

    fn body(&self, results: &BatchResults, _: &SessionUser) -> Html {
        let databases = results.results.first();
        let nothing = match self.search.trim() {
            "" => "This database has no tables.",
            _ => "No tables match.",
        };
        html! {
            h1 { "Tables" }
            (widgets::rows_or_message(databases, "Your account has no privileges on any database.", |databases| html! {
                ul.choices aria-label="Databases" {
                    @for row in databases.rows() {
                        @let name = row.text("SCHEMA_NAME");
                        li { a href=(format!("/tables?database={}", widgets::encoded(name))) aria-current=[(name == self.database).then_some("true")] { (name) } }
                    }
                }
            }))
            @if self.database.is_empty() {
                p.empty { "Choose a database." }
            } @else {
                form.filter method="get" action="/tables" role="search" {
                    input type="hidden" name="database" value=(self.database);
                    label.sr for="search" { "Search" }
                    input id="search" name="search" type="search" value=(self.search) placeholder="Table name";
                    button { "Search" }
                }
            }
            (widgets::rows_or_message(results.results.get(1), nothing, |tables| {
                let result = |at: usize| results.results.get(at).and_then(|result| result.as_ref().ok());
                self.table(tables, &results.followed, result(4), result(5), result(3), result(6))
            }))
            @for error in results.results.iter().skip(4).filter_map(|result| result.as_ref().err()) { (widgets::error_notice(error)) }
            @if let Some(cells) = results.results.get(2) {
                h2 { "Write hotspots" }
                (widgets::rows_or_message(Some(cells), "No rows were written in the last 30 minutes.", heat_map))
            }
        }
    }

    fn refresh_rate(&self, _: &BatchResults) -> RefreshRate {
        RefreshRate::Never
    }
}

impl Tables {
    fn table(
        &self,
        tables: &ResultSet,
        followed: &FollowedState,
        indexes: Option<&ResultSet>,
        usage: Option<&ResultSet>,
        columns: Option<&ResultSet>,
        triggers: Option<&ResultSet>,
    ) -> Html {
        let usage: BTreeMap<_, _> = usage
            .into_iter()
            .flat_map(ResultSet::rows)
            .map(|row| ((row.text("TABLE_NAME"), row.text("INDEX_NAME")), row))
            .collect();
        let by_table = indexes.map(indexes_by_table).unwrap_or_default();
        html! {
            (widgets::scrollable("Tables", html! {
                table {
                    thead { tr {
                        th scope="col" { "Table" }
                        th.number scope="col" { "Rows" }
                        th.number.least scope="col" { "Data size" }
                        th.number.least scope="col" { "Index size" }
                        th scope="col" { "Indexes" }
                    } }
                    tbody {
                        @for table in tables.rows().take(SHOWN) {
                            @let name = table.text("TABLE_NAME");
                            @let indexes = by_table.get(name).map_or(&[][..], Vec::as_slice);
                            tr {
                                td {
                                    a href=(format!("/tables?database={}&search={}&table={}#columns", widgets::encoded(&self.database), widgets::encoded(&self.search), widgets::encoded(name))) { strong { (name) } }
                                    @if table.text("TABLE_TYPE") != "BASE TABLE" { " " span.kind { (table.text("TABLE_TYPE").to_lowercase()) } }
                                    @if followed.has_table(&self.database, name) {
                                        " " span.kind title="Only the replication source changes this table" { "followed, read-only" }
                                    }
                                    @if let Some(columns) = columns.filter(|_| name == self.table) { (self.columns(table, columns)) }
                                    @for row in triggers.into_iter().flat_map(ResultSet::rows).filter(|row| row.text("EVENT_OBJECT_TABLE") == name) {
                                        (trigger(row, name == self.table))
                                    }
                                }
                                td.number { (number(table, "TABLE_ROWS", widgets::count)) }
                                td.number.least { (number(table, "DATA_LENGTH", widgets::size)) }
                                td.number.least { (number(table, "INDEX_LENGTH", widgets::size)) }
                                td { @for index in indexes { (self.index(table, index, indexes, usage.get(&(name, index.name)))) } }
                            }
                        }
                    }
                }
            }))
            p.dim { "Row counts and sizes are estimates. Dropping an index is suggested only after its usage has been observed for a week." }
            @if tables.rows().len() > SHOWN {
                p.dim { "Only the " (SHOWN) " largest tables are shown. Use the search to find others." }
            }
            @if indexes.is_some_and(|indexes| indexes.is_truncated) {
                p.notice { "Some indexes are not shown. Narrow the search to see them." }
            }
        }
    }

    fn columns(&self, table: Row<'_>, columns: &ResultSet) -> Html {
        let add = format!("ALTER TABLE {} ADD INDEX (", identifier(&self.table));
        html! {
            div id="columns" {
                @for column in columns.rows() {
                    div { code { (column.text("COLUMN_NAME")) } " " span.dim { (column.text("COLUMN_TYPE")) } }
                }
                @if table.text("TABLE_TYPE") == "BASE TABLE" { a href=(address(&self.database, &add)) { "Add an index…" } }
            }
        }
    }

    fn index(&self, table: Row<'_>, index: &Index<'_>, all: &[Index<'_>], usage: Option<&Row<'_>>) -> Html {
        let usage_number = |column| usage.and_then(|usage| usage.number(column));
        let uses = usage_number("QUERY_TOTAL");
        // The index's usage is known only since the later of two events: a node's restart, which resets its
        // counters, and the table's last schema change, which may have created or renamed the index.
        let observed = usage_number("COUNTED_SECONDS").zip(table.number("UNCHANGED_SECONDS"));
        let observed = observed.map(|(counted, unchanged)| counted.min(unchanged));
        let statement = format!(
            "ALTER TABLE {} DROP INDEX {}",
            identifier(table.text("TABLE_NAME")),
            identifier(index.name)
        );
        let wider = all.iter().find(|other| other.makes_redundant(index));
        html! {
            div.index {
                (index.name) " " span.dim { "(" (index.columns.join(", ")) ")" }
                @if index.is_unique { " " span.kind { "unique" } }
                @if index.kind != BTREE { " " span.kind { (index.kind.to_lowercase()) } }
                @if !index.is_visible { " " span.kind { "invisible" } }
                @if let Some(uses) = uses.filter(|uses| *uses > 0.0) { " " span.kind { "uses: " (widgets::count(uses)) } }
                (index.advice(wider, uses, observed, &address(&self.database, &statement)))
            }
        }
    }
}

fn trigger(row: Row<'_>, shows_body: bool) -> Html {
    let moment = format!("{} {}", row.text("ACTION_TIMING"), row.text("EVENT_MANIPULATION"));
    html! {
        div.index { (row.text("TRIGGER_NAME")) " " span.kind { "trigger " (moment.to_lowercase()) } }
        @if shows_body { pre { (row.text("ACTION_STATEMENT")) } }
    }
}

fn number(row: Row<'_>, column: &str, draw: fn(f64) -> String) -> String {
    row.number(column).map(draw).unwrap_or_default()
}

fn indexes_by_table(rows: &ResultSet) -> BTreeMap<&str, Vec<Index<'_>>> {
    let mut tables: BTreeMap<&str, Vec<Index<'_>>> = BTreeMap::new();
    for row in rows.rows() {
        let (indexes, name) = (
            tables.entry(row.text("TABLE_NAME")).or_default(),
            row.text("INDEX_NAME"),
        );
        let column = match (row.get("EXPRESSION"), row.get("SUB_PART")) {
            (Some(expression), _) => format!("({expression})"),
            (None, Some(part)) => format!("{}({part})", row.text("COLUMN_NAME")),
            (None, None) => row.text("COLUMN_NAME").to_owned(),
        };
        match indexes.last_mut().filter(|index| index.name == name) {
            Some(index) => index.columns.push(column),
            None => indexes.push(Index {
                name,
                columns: vec![column],
                is_unique: row.text("NON_UNIQUE") == "0",
                is_visible: row.text("IS_VISIBLE") != "NO",
                kind: row.text("INDEX_TYPE"),
            }),
        }
    }
    tables
}

impl Index<'_> {
    /// Renders a note if the index is unused, or is redundant because the index `wider` serves the same
    /// queries. The note links to `drop_url` only if usage has been counted for `OBSERVATION_SECONDS`.
    fn advice(
        &self,
        wider: Option<&Index<'_>>,
        uses: Option<f64>,
        observed_seconds: Option<f64>,
        drop_url: &str,
    ) -> Html {
        let observed = observed_seconds.unwrap_or(0.0);
        let finding = match wider {
            Some(wider) => format!("Redundant: {} begins with the same columns.", wider.name),
            // A unique index enforces its constraint even if no query reads it.
            None if uses == Some(0.0) && !self.is_unique => {
                format!("Not used in {} of observation.", widgets::duration(observed))
            }
            None => return html! {},
        };
        html! {
            @if observed >= OBSERVATION_SECONDS {
                div.note { (finding) " " a href=(drop_url) { "Drop " (self.name) "…" } }
            } @else {
                div.note.dim { (finding) }
            }
        }
    }

    /// Returns whether this index serves every query that `other` serves. A unique index is never redundant,
    /// because it enforces a constraint. Other kinds of index than B-trees are not compared.
    fn makes_redundant(&self, other: &Index<'_>) -> bool {
        let is_longer = self.columns.len() > other.columns.len();
        // Of two identical indexes, the one whose name sorts last is redundant.
        let is_first =
            self.columns.len() == other.columns.len() && (self.is_unique || self.name < other.name);
        self.is_visible
            && self.kind == BTREE
            && other.kind == BTREE
            && self.name != other.name
            && !other.is_unique
            && self.columns.starts_with(&other.columns)
            && (is_longer || is_first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_an_index_is_suggested_only_after_a_week_of_observation() {
        let index = |name, is_unique| Index {
            name,
            columns: vec!["x".into()],
            is_unique,
            is_visible: true,
            kind: BTREE,
        };
        let (plain, unique) = (index("plain", false), index("unique", true));
        let suggests = |index: &Index<'_>, wider: Option<&Index<'_>>, uses: f64, days: Option<f64>| {
            let advice = index.advice(wider, Some(uses), days.map(|days| days * 86_400.0), "/drop");
            advice.into_string().contains("/drop")
        };
        for (wider, uses) in [(None, 0.0), (Some(&unique), 5.0)] {
            assert!(suggests(&plain, wider, uses, Some(7.0)));
            assert!(!suggests(&plain, wider, uses, Some(6.99)));
            assert!(!suggests(&plain, wider, uses, None));
        }
        assert!(!suggests(&plain, None, 1.0, Some(30.0)));
        assert!(!suggests(&unique, None, 0.0, Some(30.0)));
    }

    #[test]
    fn index_is_redundant_if_it_is_a_prefix_of_another() {
        let index = |name, columns: &[&str], is_unique| Index {
            name,
            columns: columns.iter().map(|column| (*column).to_owned()).collect(),
            is_unique,
            is_visible: true,
            kind: BTREE,
        };
        let all = [
            index("a", &["x"], false),
            index("ab", &["x", "y"], false),
            index("b", &["y"], false),
            index("b2", &["y"], false),
            index("part", &["x(10)"], false),
            index("u", &["x"], true),
        ];
        let redundant = |index: &Index<'_>| all.iter().any(|other| other.makes_redundant(index));
        let names: Vec<&str> = all
            .iter()
            .filter(|index| redundant(index))
            .map(|index| index.name)
            .collect();
        assert_eq!(names, ["a", "b2"]);
        let fulltext = Index {
            kind: "FULLTEXT",
            ..index("f", &["x"], false)
        };
        assert!(!all.iter().any(|wider| wider.makes_redundant(&fulltext)));
        assert!(
            !Index {
                is_visible: false,
                ..index("ab", &["x", "y"], false)
            }
            .makes_redundant(&all[0])
        );
    }
}
