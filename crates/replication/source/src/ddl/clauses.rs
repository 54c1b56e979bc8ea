//! Finds the ALTER TABLE clauses that turn one MySQL table definition into another.
//!
//! Columns are matched by `ColumnInfo::lineage`, foreign keys by id, and indexes and CHECK constraints by
//! name. As in MySQL, a clause refers to an existing object by its old name, and to all others by their new
//! names.

use ilmenite_auth::quote::quoted;
use ilmenite_catalog::{CheckInfo, ColumnInfo};
use ilmenite_infoschema::show::check_line;
use ilmenite_types::{FieldFlags, TypeCode, identifier};
use jiff::tz::TimeZone;

use super::mysql_table::{MysqlKey, MysqlTable, column_text};

/// Returns the clauses for everything except partitioning. `zone` is the statement's time zone.
pub(super) fn clauses(old: &MysqlTable, new: &MysqlTable, database: &str, zone: &TimeZone) -> Vec<String> {
    let mut clauses = Vec::new();
    for key in old
        .foreign_keys
        .iter()
        .filter(|key| new.foreign_keys.iter().all(|other| other.id != key.id))
    {
        clauses.push(format!("DROP FOREIGN KEY {}", identifier(&key.name.original)));
    }
    column_clauses(old, new, zone, &mut clauses);
    key_clauses(old, new, &mut clauses);
    for key in new
        .foreign_keys
        .iter()
        .filter(|key| old.foreign_keys.iter().all(|other| other.id != key.id))
    {
        clauses.push(format!("ADD {}", key.clause(database)));
    }
    // MariaDB has no name for a constraint in a column definition, and drops it with the column.
    let keyword = if new.is_on_mariadb {
        "CONSTRAINT /*M! IF EXISTS */"
    } else {
        "CHECK"
    };
    check_clauses(&old.checks, &new.checks, keyword, &mut clauses);
    if (&old.charset, &old.collate) != (&new.charset, &new.collate) {
        clauses.push(format!("DEFAULT CHARSET={} COLLATE={}", new.charset, new.collate));
    }
    if old.comment != new.comment {
        clauses.push(format!("COMMENT={}", quoted(&new.comment)));
    }
    if new.columns.iter().any(|column| {
        old.column(column.lineage())
            .is_some_and(|was| rounds_floats(was, column))
    }) {
        clauses.push("ALGORITHM=COPY".to_owned());
    }
    clauses
}

/// Returns whether a FLOAT or DOUBLE column loses decimals. MySQL rounds the values only if it copies the table.
fn rounds_floats(was: &ColumnInfo, column: &ColumnInfo) -> bool {
    let (old, new) = (&was.field_type, &column.field_type);
    matches!(new.tp, TypeCode::Float | TypeCode::Double)
        && old.tp == new.tp
        && new.decimal >= 0
        && !(0..=new.decimal).contains(&old.decimal)
}

fn column_clauses(old: &MysqlTable, new: &MysqlTable, zone: &TimeZone, clauses: &mut Vec<String>) {
    for gone in old
        .columns
        .iter()
        .filter(|column| new.column(column.lineage()).is_none())
    {
        clauses.push(format!("DROP COLUMN {}", identifier(&gone.name.original)));
    }
    let old_position = |column: &ColumnInfo| {
        old.columns
            .iter()
            .position(|was| was.lineage() == column.lineage())
    };
    let positions: Vec<Option<usize>> = new.columns.iter().map(old_position).collect();
    let stays = longest_ascending(&positions);
    let none_moves = positions
        .iter()
        .zip(&stays)
        .all(|(was, stays)| was.is_none() || *stays);
    for (at, column) in new.columns.iter().enumerate() {
        let (name, definition) = (identifier(&column.name.original), column_text(column, zone));
        let is_appended = none_moves && positions[at..].iter().all(Option::is_none);
        let place = match at.checked_sub(1) {
            _ if stays[at] || is_appended => String::new(),
            Some(previous) => format!(" AFTER {}", identifier(&new.columns[previous].name.original)),
            None => " FIRST".to_owned(),
        };
        let Some(was) = positions[at].map(|at| &old.columns[at]) else {
            clauses.push(format!("ADD COLUMN {definition}{place}"));
            continue;
        };
        if was.name != column.name {
            clauses.push(format!(
                "CHANGE COLUMN {} {definition}{place}",
                identifier(&was.name.original)
            ));
        } else if !stays[at] || column_text(was, zone) != definition {
            // A column definition cannot express a nullable column without a default.
            clauses.push(
                match stays[at] && column_text(&without_default(was), zone) == definition {
                    true if column.field_type.flags.has(FieldFlags::NO_DEFAULT_VALUE) => {
                        format!("ALTER COLUMN {name} DROP DEFAULT")
                    }
                    _ => format!("MODIFY COLUMN {definition}{place}"),
                },
            );
        }
    }
}

fn without_default(column: &ColumnInfo) -> ColumnInfo {
    let mut column = column.clone();
    (column.default, column.default_is_expr) = (None, false);
    column.field_type.flags.set(FieldFlags::NO_DEFAULT_VALUE, true);
    column
}

/// Marks the longest subsequence of `positions` that ascends. Those columns keep their order, so only the
/// other columns need a FIRST or AFTER clause.
fn longest_ascending(positions: &[Option<usize>]) -> Vec<bool> {
    // For each column, the length of the longest such subsequence that ends there, and its previous column.
    let mut chains: Vec<(usize, Option<usize>)> = Vec::with_capacity(positions.len());
    for (at, position) in positions.iter().enumerate() {
        let earlier =
            (0..at).filter(|earlier| positions[*earlier].is_some() && positions[*earlier] < *position);
        let previous = earlier.max_by_key(|earlier| chains[*earlier].0);
        let length = previous.map_or(0, |previous| chains[previous].0);
        chains.push((length + usize::from(position.is_some()), previous));
    }
    let mut stays = vec![false; positions.len()];
    let mut next = (0..positions.len())
        .filter(|at| positions[*at].is_some())
        .max_by_key(|at| chains[*at].0);
    while let Some(at) = next {
        stays[at] = true;
        next = chains[at].1;
    }
    stays
}

fn key_clauses(before: &MysqlTable, after: &MysqlTable, clauses: &mut Vec<String>) {
    let (old, new) = (&before.keys, &after.keys);
    let is_renamed = |was: &MysqlKey, key: &MysqlKey| {
        was.id == key.id && was.name != key.name && was.shape == key.shape && was.visible == key.visible
    };
    let is_kept = |was: &MysqlKey, key: &MysqlKey| {
        was.name == key.name
            && was.shape == key.shape
            // An index that is dropped and added again is no longer implicit.
&& !after.may_supersede(before, key)
&& !new.iter().any(|other| is_renamed(was, other))
            && !old.iter().any(|other| is_renamed(other, key))
    };
    let continues = |was: &MysqlKey, key: &MysqlKey| is_renamed(was, key) || is_kept(was, key);
    for was in old
        .iter()
        .filter(|was| !new.iter().any(|key| continues(was, key)))
    {
        clauses.push(match was.shape.primary {
            true => "DROP PRIMARY KEY".to_owned(),
            false => format!("DROP INDEX {}", identifier(&was.name)),
        });
    }
    for key in new {
        let name = identifier(&key.name);
        match old.iter().find(|was| continues(was, key)) {
            None => clauses.push(format!("ADD {}", key.text)),
            Some(was) if was.name != key.name => {
                clauses.push(format!("RENAME INDEX {} TO {name}", identifier(&was.name)))
            }
            Some(was) if was.visible == key.visible => {}
            Some(_) if key.visible => clauses.push(format!("ALTER INDEX {name} VISIBLE")),
            Some(_) => clauses.push(format!("ALTER INDEX {name} INVISIBLE")),
        }
    }
}

fn check_clauses(old: &[CheckInfo], new: &[CheckInfo], keyword: &str, clauses: &mut Vec<String>) {
    let is_same = |a: &CheckInfo, b: &CheckInfo| a.name == b.name && a.condition == b.condition;
    for gone in old
        .iter()
        .filter(|was| !new.iter().any(|check| is_same(was, check)))
    {
        clauses.push(format!("DROP {keyword} {}", identifier(&gone.name.original)));
    }
    for check in new {
        let name = identifier(&check.name.original);
        match old.iter().find(|was| is_same(was, check)) {
            None => clauses.push(format!("ADD {}", check_line(check))),
            Some(was) if was.enforced == check.enforced => {}
            Some(_) if check.enforced => clauses.push(format!("ALTER CHECK {name} ENFORCED")),
            Some(_) => clauses.push(format!("ALTER CHECK {name} NOT ENFORCED")),
        }
    }
}

#[cfg(test)]
#[test]
fn moving_one_column_leaves_the_others_in_place() {
    let stays = |positions: &[Option<usize>]| longest_ascending(positions);
    assert_eq!(
        stays(&[Some(3), Some(0), Some(1), Some(2)]),
        [false, true, true, true]
    );
    assert_eq!(
        stays(&[Some(1), None, Some(2), Some(0)]),
        [true, false, true, false]
    );
    assert_eq!(stays(&[None]), [false]);
}
