//! Tables of a database: how large they are, and which of their indexes are used, and which others make superfluous.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::Query;
use axum::response::Response;
use ilmenite_auth::quote::identifier;
use maud::{Markup, html};
use serde::Deserialize;

use super::change::address;
use super::heat::heat_map;
use crate::answer::{Answer, Row};
use crate::client::{Answers, FollowUp, Question};
use crate::page::{Pace, Page, Place};
use crate::visit::Visit;
use crate::visitors::Visitor;
use crate::{parts, queries};

const SHOWN: usize = 100;

#[derive(Deserialize)]
pub(super) struct Tables {
    #[serde(default)]
    database: String,
    /// The one whose columns are shown.
    #[serde(default)]
    table: String,
    /// A part of their names.
    #[serde(default)]
    search: String,
}

/// An index, by its columns as they are written in its definition.
struct Index<'a> {
    name: &'a str,
    columns: Vec<String>,
    is_unique: bool,
    is_visible: bool,
}

pub(super) async fn show(visit: Visit, Query(tables): Query<Tables>) -> Response {
    visit.show(tables).await
}

/// Their indexes, and how much those are read. By name: to find the largest again would have the store measure all tables again.
fn of_shown_tables(database: String) -> FollowUp {
    Arc::new(move |answers| {
        let tables = answers.get(1).into_iter().flatten().flat_map(Answer::rows);
        let names: Vec<&str> = tables.take(SHOWN).map(|table| table.text("TABLE_NAME")).collect();
        if names.is_empty() {
            return Vec::new();
        }
        vec![
            queries::indexes(&database, Some(&names)),
            queries::index_usage(&database, Some(&names)),
        ]
    })
}

impl Page for Tables {
    fn place(&self) -> Place {
        Place::Tables
    }

    fn question(&self) -> Question {
        let databases = queries::DATABASES.to_owned();
        match self.database.as_str() {
            "" => Question::of([databases]),
            database => Question {
                then: Some(of_shown_tables(database.to_owned())),
                ..Question::of([
                    databases,
                    queries::first(SHOWN + 1, &queries::tables(database, &self.search)),
                    queries::hot_ranges(database),
                    queries::columns(database, &self.table),
                ])
            },
        }
    }

    fn title(&self, _: &Answers) -> String {
        match self.database.as_str() {
            "" => "Tables".into(),
            database => format!("{database} · Tables"),
        }
    }

    fn body(&self, answers: &Answers, _: &Visitor) -> Markup {
        let databases = answers.answers.first();
        let nothing = match self.search.trim() {
            "" => "This database has no tables.",
            _ => "No table is called like that.",
        };
        html! {
            h1 { "Tables" }
            (parts::list(databases, "Your account sees no database.", |databases| html! {
                ul.choices aria-label="Databases" {
                    @for row in databases.rows() {
                        @let name = row.text("SCHEMA_NAME");
                        li { a href=(format!("/tables?database={}", parts::encoded(name))) aria-current=[(name == self.database).then_some("true")] { (name) } }
                    }
                }
            }))
            @if self.database.is_empty() {
                p.empty { "Choose a database." }
            } @else {
                form.filter method="get" action="/tables" role="search" {
                    input type="hidden" name="database" value=(self.database);
                    label.sr for="search" { "Search" }
                    input id="search" name="search" type="search" value=(self.search) placeholder="Name of a table";
                    button { "Search" }
                }
            }
            (parts::list(answers.answers.get(1), nothing, |tables| {
                let answer = |at: usize| answers.answers.get(at).and_then(|answer| answer.as_ref().ok());
                self.table(tables, answer(4), answer(5), answer(3))
            }))
            @for error in answers.answers.iter().skip(4).filter_map(|answer| answer.as_ref().err()) { (parts::trouble(error)) }
            @if let Some(cells) = answers.answers.get(2) {
                h2 { "Where rows are written" }
                (parts::list(Some(cells), "None was in the last half hour.", heat_map))
            }
        }
    }

    fn pace(&self, _: &Answers) -> Pace {
        Pace::Still
    }
}

impl Tables {
    fn table(
        &self,
        tables: &Answer,
        indexes: Option<&Answer>,
        usage: Option<&Answer>,
        columns: Option<&Answer>,
    ) -> Markup {
        let usage: BTreeMap<_, _> = usage
            .into_iter()
            .flat_map(Answer::rows)
            .map(|row| ((row.text("TABLE_NAME"), row.text("INDEX_NAME")), row))
            .collect();
        let by_table = indexes.map(indexes_by_table).unwrap_or_default();
        html! {
            (parts::wide("Tables", html! {
                table {
                    thead { tr {
                        th scope="col" { "Table" }
                        th.number scope="col" { "Rows" }
                        th.number.least scope="col" { "Data" }
                        th.number.least scope="col" { "Indexes" }
                        th scope="col" { "Indexed by" }
                    } }
                    tbody {
                        @for table in tables.rows().take(SHOWN) {
                            @let name = table.text("TABLE_NAME");
                            @let indexes = by_table.get(name).map_or(&[][..], Vec::as_slice);
                            tr {
                                td {
                                    a href=(format!("/tables?database={}&search={}&table={}#columns", parts::encoded(&self.database), parts::encoded(&self.search), parts::encoded(name))) { strong { (name) } }
                                    @if table.text("TABLE_TYPE") != "BASE TABLE" { " " span.kind { (table.text("TABLE_TYPE").to_lowercase()) } }
                                    @if let Some(columns) = columns.filter(|_| name == self.table) { (self.columns(table, columns)) }
                                }
                                td.number { (number(table, "TABLE_ROWS", parts::count)) }
                                td.number.least { (number(table, "DATA_LENGTH", parts::size)) }
                                td.number.least { (number(table, "INDEX_LENGTH", parts::size)) }
                                td { @for index in indexes { (self.index(name, index, indexes, usage.get(&(name, index.name)))) } }
                            }
                        }
                    }
                }
            }))
            p.dim { "Rows and sizes are the store's estimates." }
            @if tables.rows().len() > SHOWN {
                p.dim { "There are more tables; these are the " (SHOWN) " largest. The search finds the others." }
            }
            @if indexes.is_some_and(|indexes| indexes.is_truncated) {
                p.notice { "They have more indexes than are shown. Search for fewer tables." }
            }
        }
    }

    fn columns(&self, table: Row<'_>, columns: &Answer) -> Markup {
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

    fn index(&self, table: &str, index: &Index<'_>, all: &[Index<'_>], usage: Option<&Row<'_>>) -> Markup {
        let reads = usage.and_then(|usage| usage.number("QUERY_TOTAL"));
        // A unique one does its work without being read.
        let unused = usage.filter(|_| reads == Some(0.0) && !index.is_unique);
        let drop = format!(
            "ALTER TABLE {} DROP INDEX {}",
            identifier(table),
            identifier(index.name)
        );
        let drop = html! { a href=(address(&self.database, &drop)) { "Drop " (index.name) "…" } };
        let wider = all.iter().find(|other| other.makes_superfluous(index));
        html! {
            div.index {
                (index.name) " " span.dim { "(" (index.columns.join(", ")) ")" }
                @if index.is_unique { " " span.kind { "unique" } }
                @if !index.is_visible { " " span.kind { "invisible" } }
                @if let Some(reads) = reads.filter(|reads| *reads > 0.0) { " " span.kind { "used " (parts::count(reads)) " ×" } }
                @if let Some(wider) = wider {
                    div.note { (wider.name) " begins with the same columns. " (drop) }
                } @else if let Some(usage) = unused {
                    div.note { "In no plan since " (parts::maybe_time(usage.get("COUNTED_SINCE"))) ". " (drop) }
                }
            }
        }
    }
}

fn number(row: Row<'_>, column: &str, draw: fn(f64) -> String) -> String {
    row.number(column).map(draw).unwrap_or_default()
}

fn indexes_by_table(rows: &Answer) -> BTreeMap<&str, Vec<Index<'_>>> {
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
            }),
        }
    }
    tables
}

impl Index<'_> {
    /// Whatever the other is good for, this one is, too. What a unique one forbids no other does.
    fn makes_superfluous(&self, other: &Index<'_>) -> bool {
        let is_longer = self.columns.len() > other.columns.len();
        // Of two that are the same, the later one goes.
        let is_first =
            self.columns.len() == other.columns.len() && (self.is_unique || self.name < other.name);
        self.is_visible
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
    fn an_index_is_superfluous_where_another_begins_with_it() {
        let index = |name, columns: &[&str], is_unique| Index {
            name,
            columns: columns.iter().map(|column| (*column).to_owned()).collect(),
            is_unique,
            is_visible: true,
        };
        let all = [
            index("a", &["x"], false),
            index("ab", &["x", "y"], false),
            index("b", &["y"], false),
            index("b2", &["y"], false),
            index("part", &["x(10)"], false),
            index("u", &["x"], true),
        ];
        let superfluous = |index: &Index<'_>| all.iter().any(|other| other.makes_superfluous(index));
        let names: Vec<&str> = all
            .iter()
            .filter(|index| superfluous(index))
            .map(|index| index.name)
            .collect();
        assert_eq!(names, ["a", "b2"]);
        assert!(
            !Index {
                is_visible: false,
                ..index("ab", &["x", "y"], false)
            }
            .makes_superfluous(&all[0])
        );
    }
}
