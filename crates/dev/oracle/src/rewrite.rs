//! Rewrites SQL text with the replacements of an excuse.

use regex::Regex;

/// Text with balanced parentheses, which may be nested four deep.
const BALANCED: &str = r"(?:[^()]|\((?:[^()]|\((?:[^()]|\((?:[^()]|\([^()]*\))*\))*\))*\))*";

/// A literal, parameter, column, function call, CASE or parenthesized expression.
const OPERAND: &str =
    r"(?:\?`[^`]*`|[A-Za-z]*(?:'[^']*')+|CASE .*? END|[A-Z_0-9]*\({balanced}\)|[A-Za-z0-9.@]+)";

/// A sequence of replacements in SQL text.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rewrite(Vec<(Regex, &'static str)>);

impl Rewrite {
    /// Compiles lines of the form `pattern => replacement`. `schema` is the SQL that defines the columns.
    pub(crate) fn new(lines: &[&'static str], schema: &str) -> Result<Rewrite, String> {
        let compile = |line: &&'static str| {
            let (pattern, replacement) = line.split_once(" =>").ok_or(format!("no => in {line}"))?;
            let mut pattern = pattern
                .replace("{operand}", OPERAND)
                .replace("{balanced}", BALANCED);
            while let Some((before, rest)) = pattern.split_once("{column ") {
                let (types, after) = rest
                    .split_once('}')
                    .ok_or(format!("no closing brace in {line}"))?;
                let definitions = regex(&format!(r"\b(c[0-9]+|id) (?:{types})\b"))?;
                let names = String::from_iter(
                    definitions
                        .captures_iter(schema)
                        .map(|name| format!("{}|", &name[1])),
                );
                // The type of a derived table's column is unknown, so it may be the wanted one.
                pattern = format!(r"{before}(?:\b(?:[a-z0-9]+\.)?(?:{names}[a-z0-9]+\.x[0-9])\b){after}");
            }
            Ok((regex(&pattern)?, replacement.trim_start()))
        };
        lines
            .iter()
            .map(compile)
            .collect::<Result<_, String>>()
            .map(Rewrite)
    }

    pub(crate) fn apply(&self, sql: &str) -> String {
        let replace =
            |sql: String, (pattern, by): &(Regex, &str)| pattern.replace_all(&sql, *by).into_owned();
        self.0.iter().fold(sql.to_owned(), replace)
    }
}

pub(crate) fn regex(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| error.to_string())
}

#[cfg(test)]
#[test]
fn a_rewrite_changes_only_the_columns_of_its_type() {
    let rewrite = Rewrite::new(&["({column YEAR}) = ({operand}) => $2 = $1"], "(c0 YEAR, c1 INT)").unwrap();
    assert_eq!(
        rewrite.apply("a.c0 = ABS((1)) OR a.c1 = 2"),
        "ABS((1)) = a.c0 OR a.c1 = 2"
    );
}
