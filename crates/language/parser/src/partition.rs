//! Parses the partitioning clauses of CREATE TABLE and ALTER TABLE.

use super::ast::*;
use super::canonical::expression_text;
use super::cursor::{Cursor, Parse, ParseFailure};
use super::statement::how_thoroughly;
use crate::token::Symbol;
use ilmenite_error::Error;

/// Parses the clause after `PARTITION BY`.
pub(crate) fn partition_by(c: &mut Cursor) -> Parse<PartitionBy> {
    let is_linear = c.word("LINEAR");
    if is_linear && !c.peek_word("HASH") && !c.peek_word("KEY") {
        return c.stop();
    }
    let mut is_algorithm_1 = false;
    let (method, of) = match c.any_word(&["RANGE", "LIST", "HASH", "KEY"]) {
        Some("KEY") => {
            if c.word("ALGORITHM") {
                c.expect(Symbol::Eq)?;
                is_algorithm_1 = match c.unsigned()? {
                    1 => true,
                    2 => false,
                    _ => return c.stop(),
                };
            }
            (PartitionMethod::Key, columns(c)?)
        }
        Some("HASH") => (PartitionMethod::Hash, expression(c)?),
        Some(word) => {
            let method = match word {
                "RANGE" => PartitionMethod::Range,
                _ => PartitionMethod::List,
            };
            let of = match c.word("COLUMNS") {
                true => columns(c)?,
                false => expression(c)?,
            };
            (method, of)
        }
        None => return c.stop(),
    };
    let mut found = PartitionBy {
        method,
        of,
        is_linear,
        is_algorithm_1,
        count: None,
        partitions: Vec::new(),
        interval: None,
    };
    if method == PartitionMethod::Range && c.word("INTERVAL") {
        found.interval = Some(interval(c)?);
        return Ok(found);
    }
    if c.word("PARTITIONS") {
        found.count = Some(c.unsigned()?);
    }
    if c.peek_word("SUBPARTITION") {
        return Err(ParseFailure::Error(Error::not_supported_yet("SUBPARTITION BY")));
    }
    if c.peek_symbol(Symbol::LParen) && c.peek_word_at(1, "PARTITION") {
        found.partitions = definitions(c)?;
    }
    Ok(found)
}

const UNITS: [&str; 8] = [
    "YEAR", "QUARTER", "MONTH", "WEEK", "DAY", "HOUR", "MINUTE", "SECOND",
];

/// Parses the clause after `INTERVAL`.
fn interval(c: &mut Cursor) -> Parse<PartitionInterval> {
    c.expect(Symbol::LParen)?;
    let width = expression_text(&c.expr()?);
    let unit = c.any_word(&UNITS);
    c.expect(Symbol::RParen)?;
    c.expect_words(&["FIRST", "PARTITION"])?;
    let first = less_than(c)?;
    c.expect_words(&["LAST", "PARTITION"])?;
    Ok(PartitionInterval {
        width,
        unit,
        first,
        last: less_than(c)?,
        has_null: c.words(&["NULL", "PARTITION"]),
        has_rest: c.words(&["MAXVALUE", "PARTITION"]),
    })
}

/// Parses `LESS THAN (…)`.
fn less_than(c: &mut Cursor) -> Parse<String> {
    c.expect_words(&["LESS", "THAN"])?;
    c.expect(Symbol::LParen)?;
    let end = expression_text(&c.expr()?);
    c.expect(Symbol::RParen)?;
    Ok(end)
}

/// Parses an optional `UPDATE INDEXES (i GLOBAL, j LOCAL)`.
fn update_indexes(c: &mut Cursor) -> Parse<Vec<(String, bool)>> {
    if !c.words(&["UPDATE", "INDEXES"]) {
        return Ok(Vec::new());
    }
    c.expect(Symbol::LParen)?;
    let found = c.list(|c| {
        let name = c.identifier()?;
        match c.any_word(&["GLOBAL", "LOCAL"]) {
            Some(word) => Ok((name, word == "GLOBAL")),
            None => c.stop(),
        }
    })?;
    c.expect(Symbol::RParen)?;
    Ok(found)
}

fn expression(c: &mut Cursor) -> Parse<PartitionKeyDef> {
    c.expect(Symbol::LParen)?;
    let expr = c.expr()?;
    c.expect(Symbol::RParen)?;
    Ok(PartitionKeyDef::Expression(expression_text(&expr)))
}

fn columns(c: &mut Cursor) -> Parse<PartitionKeyDef> {
    c.expect(Symbol::LParen)?;
    if c.symbol(Symbol::RParen) {
        return Ok(PartitionKeyDef::Columns(Vec::new()));
    }
    let columns = c.list(Cursor::identifier)?;
    c.expect(Symbol::RParen)?;
    Ok(PartitionKeyDef::Columns(columns))
}

/// Parses `(PARTITION p VALUES …, …)`.
pub(crate) fn definitions(c: &mut Cursor) -> Parse<Vec<PartitionDef>> {
    c.expect(Symbol::LParen)?;
    let found = c.list(definition)?;
    c.expect(Symbol::RParen)?;
    Ok(found)
}

fn definition(c: &mut Cursor) -> Parse<PartitionDef> {
    c.expect_word("PARTITION")?;
    let name = c.identifier()?;
    let values = if c.words(&["VALUES", "LESS", "THAN"]) {
        PartitionValues::LessThan(match c.word("MAXVALUE") {
            true => vec![PartitionValue::MaxValue],
            false => values(c)?,
        })
    } else if c.words(&["VALUES", "IN"]) {
        c.expect(Symbol::LParen)?;
        let several = c.peek_symbol(Symbol::LParen);
        let found = c.list(|c| match several {
            true => values(c),
            false => Ok(vec![value(c)?]),
        })?;
        c.expect(Symbol::RParen)?;
        PartitionValues::In(found)
    } else if c.word("DEFAULT") {
        PartitionValues::In(vec![vec![PartitionValue::Default]])
    } else {
        PartitionValues::None
    };
    let mut found = PartitionDef {
        name,
        values,
        comment: String::new(),
    };
    while option(c, &mut found)? {}
    if c.peek_symbol(Symbol::LParen) {
        return Err(ParseFailure::Error(Error::not_supported_yet("SUBPARTITION BY")));
    }
    Ok(found)
}

fn values(c: &mut Cursor) -> Parse<Vec<PartitionValue>> {
    c.expect(Symbol::LParen)?;
    let found = c.list(value)?;
    c.expect(Symbol::RParen)?;
    Ok(found)
}

fn value(c: &mut Cursor) -> Parse<PartitionValue> {
    Ok(if c.word("MAXVALUE") {
        PartitionValue::MaxValue
    } else if c.word("DEFAULT") {
        PartitionValue::Default
    } else {
        PartitionValue::Expression(expression_text(&c.expr()?))
    })
}

/// Parses one partition option, and returns whether there was one. Only COMMENT has an effect.
fn option(c: &mut Cursor, partition: &mut PartitionDef) -> Parse<bool> {
    c.word("STORAGE");
    if c.word("ENGINE") {
        c.symbol(Symbol::Eq);
        c.name_or_string()?;
        return Ok(true);
    }
    if c.word("COMMENT") {
        c.symbol(Symbol::Eq);
        partition.comment = c.string()?;
        return Ok(true);
    }
    let known = [
        "DATA DIRECTORY",
        "INDEX DIRECTORY",
        "MAX_ROWS",
        "MIN_ROWS",
        "NODEGROUP",
        "TABLESPACE",
    ];
    if !known
        .into_iter()
        .any(|words| c.words(&words.split(' ').collect::<Vec<_>>()))
    {
        return Ok(false);
    }
    c.symbol(Symbol::Eq);
    if c.unsigned().is_err() {
        c.name_or_string()?;
    }
    c.ignore("options of partitions");
    Ok(true)
}

/// Parses ALTER TABLE's ANALYZE, CHECK, OPTIMIZE or REPAIR PARTITION. Returns `None` for any other action.
pub(crate) fn maintenance(c: &mut Cursor, table: &TableName) -> Parse<Option<Statement>> {
    let kinds = [
        ("ANALYZE", Maintenance::Analyze(AnalyzeOptions::default())),
        ("CHECK", Maintenance::Check),
        ("OPTIMIZE", Maintenance::Optimize),
        ("REPAIR", Maintenance::Repair),
    ];
    let next = kinds.into_iter().find(|(word, _)| c.words(&[word, "PARTITION"]));
    let Some((_, kind)) = next else {
        return Ok(None);
    };
    c.any_word(&["NO_WRITE_TO_BINLOG", "LOCAL"]);
    let partitions = Some(names_or_all(c)?);
    how_thoroughly(c);
    Ok(Some(Statement::Maintain {
        kind,
        tables: vec![table.clone()],
        partitions,
    }))
}

/// Parses a list of partition names. ALL yields an empty list.
fn names_or_all(c: &mut Cursor) -> Parse<Vec<String>> {
    match c.word("ALL") {
        true => Ok(Vec::new()),
        false => c.list(Cursor::identifier),
    }
}

/// Parses a partition operation of ALTER TABLE, which must be the only action. Returns `None` for any other
/// action.
pub(crate) fn partition_action(c: &mut Cursor) -> Parse<Option<AlterAction>> {
    let change = if c.words(&["ADD", "PARTITION"]) {
        c.source_condition();
        match c.word("PARTITIONS") {
            true => PartitionChange::Spread(c.unsigned()?),
            false => PartitionChange::Add(definitions(c)?),
        }
    } else if c.words(&["PARTITION", "BY"]) {
        PartitionChange::Divide(partition_by(c)?, update_indexes(c)?)
    } else if c.words(&["FIRST", "PARTITION"]) {
        PartitionChange::First(less_than(c)?)
    } else if c.words(&["LAST", "PARTITION"]) {
        PartitionChange::Last(less_than(c)?)
    } else if c.words(&["REMOVE", "PARTITIONING"]) {
        PartitionChange::Unite
    } else if c.words(&["COALESCE", "PARTITION"]) {
        PartitionChange::Coalesce(c.unsigned()?)
    } else if c.words(&["EXCHANGE", "PARTITION"]) {
        let partition = c.identifier()?;
        c.expect_word("WITH")?;
        c.expect_word("TABLE")?;
        let with = c.table_name()?;
        let validates = !c.words(&["WITHOUT", "VALIDATION"]);
        c.words(&["WITH", "VALIDATION"]);
        PartitionChange::Exchange {
            partition,
            with,
            validates,
        }
    } else if c.words(&["REORGANIZE", "PARTITION"]) {
        match c.at_end() {
            true => PartitionChange::Reorganize(Vec::new(), Vec::new()),
            false => {
                let names = c.list(Cursor::identifier)?;
                c.expect_word("INTO")?;
                PartitionChange::Reorganize(names, definitions(c)?)
            }
        }
    } else if c.words(&["DROP", "PARTITION"]) {
        c.source_condition();
        PartitionChange::Drop(c.list(Cursor::identifier)?)
    } else if c.words(&["TRUNCATE", "PARTITION"]) {
        PartitionChange::Truncate(names_or_all(c)?)
    } else if c.words(&["REBUILD", "PARTITION"]) {
        return Ok(Some(AlterAction::RebuildPartitions(names_or_all(c)?)));
    } else {
        return Ok(None);
    };
    Ok(Some(AlterAction::Partitions(change)))
}
