//! Rewrites the keys that only MariaDB accepts. `check::dialect` reports each of them.
//!
//! - A unique key on a whole TEXT or BLOB column gets the longest prefix that fits.
//! - An ordinary key on a geometry column is left out. It only finds equal values.

use ilmenite_parser::{LexMode, SourceToken, SourceTokenKind, source_tokens};
use ilmenite_replica::shortened_key_prefix;
use ilmenite_types::GeometryType;

use crate::sql_text::split_unquoted;

const LONG_TYPES: [&str; 6] = ["text", "mediumtext", "longtext", "blob", "mediumblob", "longblob"];

fn tokens_of(line: &str) -> Vec<SourceToken> {
    source_tokens(line.as_bytes(), LexMode::default())
}

fn is_quoted(token: &SourceToken) -> bool {
    token.kind == SourceTokenKind::QuotedIdentifier
}

/// Rewrites the result of SHOW CREATE TABLE, which has a line for each column and key.
pub(super) fn rewrite(definition: &str) -> String {
    let (mut long, mut geometries, mut lines) = (Vec::new(), Vec::new(), Vec::<String>::new());
    for text in split_unquoted(definition, '\n') {
        let (tokens, mut line) = (tokens_of(text), text.to_owned());
        match &tokens[..] {
            [column, kind, ..] if is_quoted(column) => {
                if LONG_TYPES.iter().any(|name| kind.is(name)) {
                    long.push(column.text.clone());
                } else if GeometryType::ALL.iter().any(|of| kind.is(of.name()))
                    || kind.is("geometrycollection")
                {
                    geometries.push(column.text.clone());
                }
            }
            [key, _, parts @ ..]
                if key.is("KEY")
                    && parts
                        .iter()
                        .any(|part| is_quoted(part) && geometries.contains(&part.text)) =>
            {
                if let Some(before) = lines.last_mut().filter(|_| !text.ends_with(',')) {
                    before.pop();
                }
                continue;
            }
            [unique, _, _, parts @ ..] if unique.is("UNIQUE") => {
                let prefix = shortened_key_prefix(parts.iter().filter(|part| is_quoted(part)).count());
                for [part, next] in parts.array_windows().rev() {
                    if is_quoted(part) && long.contains(&part.text) && !next.is("(") {
                        line.insert_str(part.range.end, &format!("({prefix})"));
                    }
                }
            }
            _ => {}
        }
        lines.push(line);
    }
    lines.join("\n")
}

#[cfg(test)]
#[test]
fn only_keys_that_mysql_refuses_are_rewritten() {
    let table = |keys: &str| format!("CREATE TABLE `t` (\n `n` int,\n `j` longtext,\n `p` point,\n{keys}\n)");
    for (keys, expected) in [
        (
            "UNIQUE KEY `p` (`n`,`j`) USING HASH",
            "UNIQUE KEY `p` (`n`,`j`(384)) USING HASH",
        ),
        (
            "UNIQUE KEY `j` (`j`(9)),\nKEY `k` (`p`(25))",
            "UNIQUE KEY `j` (`j`(9))",
        ),
        ("KEY `k` (`p`(25)),\nKEY `p` (`n`)", "KEY `p` (`n`)"),
        ("SPATIAL KEY `k` (`p`)", "SPATIAL KEY `k` (`p`)"),
    ] {
        assert_eq!(rewrite(&table(keys)), table(expected));
    }
}
