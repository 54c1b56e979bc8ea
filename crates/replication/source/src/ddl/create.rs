//! Logs new databases, tables and views, together with their stored programs.

use std::collections::BTreeSet;
use std::fmt::Write;

use ilmenite_auth::quote::{authorization, quoted};
use ilmenite_catalog::{Name, SchemaState, SchemaView, ViewCheck, ViewInfo};
use ilmenite_infoschema::show::{check_line, partition_by};
use ilmenite_parser::{LexMode, SourceToken, source_tokens};
use ilmenite_types::identifier;
use jiff::tz::TimeZone;

use super::mysql_table::{MysqlTable, column_text};
use super::{Located, Script, UTC, programs};
use crate::schema_change::SchemaChange;

/// Logs the databases, tables and views whose names did not exist before the change. `has_rows` is whether the
/// new tables can already have rows.
pub(super) fn new_objects(log: &mut Script, change: &SchemaChange<'_>, has_rows: bool) {
    let (before, after) = (change.before, change.after);
    let touched = || change.diffs.iter().flat_map(|diff| diff.tables());
    let schemas: BTreeSet<_> = touched().map(|one| one.schema_id).collect();
    for schema in schemas
        .into_iter()
        .filter(|id| before.schema_by_id(*id).is_none())
        .filter_map(|id| after.schema_by_id(id))
    {
        let (name, charset, collate) = (
            identifier(&schema.name.original),
            &schema.charset,
            &schema.collate,
        );
        log.run_on_database(
            &schema.name.original,
            format!("CREATE DATABASE {name} CHARACTER SET {charset} COLLATE {collate}"),
        );
    }
    let ids: BTreeSet<_> = touched().map(|one| one.table_id).collect();
    let is_new = |found: &Located| {
        found.table.state == SchemaState::Public
            && found.table.sequence.is_none()
            && before.table(&found.database, &found.table.name.lower).is_none()
    };
    let found = ids.into_iter().filter_map(|id| Located::by_id(after, id).ok());
    let (mut views, tables): (Vec<_>, Vec<_>) =
        found.filter(is_new).partition(|found| found.table.view.is_some());
    for new in &tables {
        table(log, new, after);
    }
    for new in tables.iter().filter(|new| has_rows && new.table.has_rows()) {
        log.insert_all(new, change.commit_ts);
    }
    for new in &tables {
        programs::changed_triggers(log, &[], new);
    }
    programs::changed_programs(log, change, false);
    // MySQL resolves a view's query when it creates the view, so a view follows the functions that it calls
    // and the views that it reads.
    while !views.is_empty() {
        let is_ready = |one: &Located| !views.iter().any(|other| reads(one, other));
        let next = views.remove(views.iter().position(is_ready).unwrap_or(0));
        view(log, &next, before, after);
    }
}

fn reads(view: &Located, other: &Located) -> bool {
    let name = format!("{}.{}", other.database.to_lowercase(), other.table.name.lower);
    view.table
        .view
        .as_ref()
        .is_some_and(|view| view.known_columns.contains_key(&name))
}

/// Logs CREATE TABLE. A global temporary table becomes an ordinary table that stays empty.
pub(super) fn table(log: &mut Script, new: &Located, view: &SchemaView) {
    let table = MysqlTable::of(&new.table, view);
    let columns = table.columns.iter();
    let mut lines: Vec<String> = columns
        .map(|column| column_text(column, &TimeZone::UTC))
        .collect();
    lines.extend(table.keys.iter().map(|key| key.text.clone()));
    lines.extend(table.foreign_keys.iter().map(|key| key.clause(&new.database)));
    lines.extend(table.checks.iter().map(check_line));
    let mut sql = format!(
        "CREATE TABLE {} (\n  {}\n) ENGINE=InnoDB",
        new.quoted(),
        lines.join(",\n  ")
    );
    // Writing to a string cannot fail.
    if new.table.auto_inc_id as u64 > 1 {
        let _ = write!(sql, " AUTO_INCREMENT={}", new.table.auto_inc_id as u64);
    }
    let _ = write!(
        sql,
        " DEFAULT CHARSET={} COLLATE={}",
        table.charset, table.collate
    );
    if !table.comment.is_empty() {
        let _ = write!(sql, " COMMENT={}", quoted(&table.comment));
    }
    if let Some(partition) = &table.partition {
        let _ = write!(sql, "\n{}", partition_by(partition));
    }
    log.run(&new.database, sql);
}

/// Logs CREATE VIEW, under the `sql_mode` in which the view's query was written.
pub(super) fn view(log: &mut Script, new: &Located, before: &SchemaView, after: &SchemaView) {
    let Some(view) = new.table.view.as_deref() else {
        return;
    };
    let old = before.table(&new.database, &new.table.name.lower);
    if let Some(old) = old.filter(|old| old.name != new.table.name) {
        log.run(
            &new.database,
            format!("DROP VIEW {}", identifier(&old.name.original)),
        );
    }
    let columns: Vec<String> = view
        .columns
        .iter()
        .map(|name| identifier(&name.original))
        .collect();
    let mut sql = format!(
        "CREATE {}ALGORITHM={} DEFINER={} SQL SECURITY {} VIEW {} ({}) AS {}",
        if old.is_some() { "OR REPLACE " } else { "" },
        view.algorithm.as_str(),
        authorization(&view.definer.user, &view.definer.host),
        view.security.as_str(),
        new.quoted(),
        columns.join(","),
        logged_view_query(view, after),
    );
    if view.check != ViewCheck::None {
        let clause = format!("WITH {} CHECK OPTION", view.check.as_str());
        let _ = match is_updatable_in_mysql(view, after) {
            true => write!(sql, "\n{clause}"),
            // MySQL skips this comment, and an Ilmenite replica executes it.
            false => write!(sql, "\n/*T! {clause} */"),
        };
    }
    log.run_with(&new.database, sql, view.sql_mode, UTC);
    log.set_collation(&new.table.collate);
}

fn tokens(view: &ViewInfo) -> Vec<SourceToken> {
    source_tokens(view.select.as_bytes(), LexMode::of_sql_mode(view.sql_mode))
}

/// Returns whether MySQL certainly accepts a CHECK OPTION for the view. Unlike Ilmenite, it refuses one for a
/// view with an outer join, without a plain column, or with a subquery on its own table. Any subquery or
/// nested view can hide these.
pub fn is_updatable_in_mysql(view: &ViewInfo, schema: &SchemaView) -> bool {
    let tokens = tokens(view);
    let is_base_table = |name: &String| {
        let table = name
            .split_once('.')
            .and_then(|(database, table)| schema.table(database, table));
        table.is_some_and(|table| table.has_rows())
    };
    let is_outer_join = |pair: &[SourceToken]| {
        pair[1].is("JOIN") && ["LEFT", "RIGHT", "OUTER"].iter().any(|word| pair[0].is(word))
    };
    let is_query = |token: &&SourceToken| token.is("SELECT") || token.is("TABLE");
    view.known_columns.keys().all(is_base_table)
        && !tokens.windows(2).any(is_outer_join)
        && tokens.iter().filter(is_query).count() == 1
        && has_plain_column(view, &tokens)
}

/// Returns whether an item of the select list is a column or an asterisk, with an optional qualifier and
/// alias.
fn has_plain_column(view: &ViewInfo, tokens: &[SourceToken]) -> bool {
    let is_column = |token: &SourceToken| {
        let (name, mut tables) = (token.text.to_lowercase(), view.known_columns.values());
        token.is("*") || (token.is_name() && tables.any(|columns| columns.contains(&name)))
    };
    let is_plain = |mut item: &[SourceToken]| {
        while item.len() > 2 && item[0].is_name() && item[1].is(".") {
            item = &item[2..];
        }
        match item {
            [column] | [column, _] => is_column(column),
            [column, word, _] => is_column(column) && word.is("AS"),
            _ => false,
        }
    };
    let list = tokens.iter().position(|token| token.is("SELECT"));
    let (list, mut start, mut depth) = (&tokens[list.map_or(0, |at| at + 1)..], 0, 0);
    for (at, token) in list.iter().enumerate() {
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        if depth == 0 && (token.is(",") || token.is("FROM")) {
            if is_plain(&list[start..at]) {
                return true;
            } else if token.is("FROM") {
                break;
            }
            start = at + 1;
        }
    }
    false
}

/// Returns the view's query with the names of its tables and databases spelled as in the catalog. A column or
/// alias of the same name changes its case too, which does not change the query's meaning.
pub fn logged_view_query(view: &ViewInfo, schema: &SchemaView) -> String {
    let mut names: Vec<&Name> = Vec::new();
    for (database, table) in view.known_columns.keys().filter_map(|name| name.split_once('.')) {
        names.extend(schema.table(database, table).map(|table| &table.name));
        names.extend(schema.schema(database).map(|database| &database.name));
    }
    let mut query = view.select.clone();
    for token in tokens(view).iter().rev().filter(|token| token.is_name()) {
        let lower = token.text.to_lowercase();
        let is_exact = names.iter().any(|name| name.original == token.text);
        if let Some(name) = names
            .iter()
            .find(|name| name.lower == lower)
            .filter(|_| !is_exact)
        {
            // Only the letters change, so that a keyword of the same spelling remains a keyword.
            let respelled = view.select[token.range.clone()].replacen(&token.text, &name.original, 1);
            query.replace_range(token.range.clone(), &respelled);
        }
    }
    query
}
