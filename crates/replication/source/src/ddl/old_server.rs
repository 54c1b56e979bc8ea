//! Adds executable comments to the definitions of tables and databases, so that the old server of a migration
//! reads them correctly. They mean the same as before to MySQL 8.

use std::collections::BTreeSet;

use ilmenite_catalog::{ReplicaDialect, SchemaView};
use ilmenite_parser::{LexMode, source_tokens};

use crate::schema_change::LogAction;

const DEFINITIONS: [&str; 4] = ["CREATE TABLE", "ALTER TABLE", "CREATE DATABASE", "ALTER DATABASE"];

pub(super) fn adapt(mut actions: Vec<LogAction>, view: &SchemaView) -> Vec<LogAction> {
    for action in &mut actions {
        if let (Some(stream), LogAction::Statement { database, sql, .. }) = (view.reverse_stream(), action)
            && DEFINITIONS.iter().any(|start| sql.starts_with(start))
        {
            match &stream.features {
                Some(features) if !stream.covers(database) => {
                    hide_collations(sql, &features.missing_collations)
                }
                _ if stream.dialect == ReplicaDialect::MariaDb => repeat_invisible(sql),
                _ => {}
            }
        }
    }
    actions
}

/// Hides the `missing` collations, because MySQL 5.7 parses a statement before it applies its database filter.
fn hide_collations(sql: &mut String, missing: &BTreeSet<String>) {
    let mut tokens = source_tokens(sql.as_bytes(), LexMode::default());
    tokens.retain(|token| !token.is("="));
    for pair in tokens.windows(2).rev() {
        if pair[0].is("COLLATE") && missing.contains(&pair[1].text) {
            sql.insert_str(pair[1].range.end, " */");
            sql.insert_str(pair[0].range.start, "/*!80000 ");
        }
    }
}

/// Repeats a column's INVISIBLE attribute for MariaDB, which skips the comments for MySQL 8.
fn repeat_invisible(sql: &mut String) {
    for token in source_tokens(sql.as_bytes(), LexMode::default()).iter().rev() {
        if token.is("INVISIBLE")
            && let Some(before) = sql[..token.range.start].strip_suffix("/*!80023 ")
        {
            sql.insert_str(before.len(), "/*M! INVISIBLE */ ");
        }
    }
}

#[cfg(test)]
#[test]
fn comments_are_added_outside_of_strings() {
    let comment = "COMMENT 'COLLATE b /*!80023 INVISIBLE */'";
    let mut sql = format!("(c text COLLATE a /*!80023 INVISIBLE */ {comment}) COLLATE=b");
    hide_collations(&mut sql, &["b".to_owned()].into());
    repeat_invisible(&mut sql);
    assert_eq!(
        sql,
        format!("(c text COLLATE a /*M! INVISIBLE */ /*!80023 INVISIBLE */ {comment}) /*!80000 COLLATE=b */")
    );
}
