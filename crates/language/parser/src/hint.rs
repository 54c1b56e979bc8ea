//! Parses optimizer hints in comments: `/*+ NAME(argument, …) … */`.

/// One optimizer hint as written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hint<'t> {
    pub name: &'t str,
    /// The text between the parentheses.
    pub arguments: &'t str,
}

/// The hints that the planner honours after SELECT, UPDATE and DELETE. The names come from TiDB and MySQL.
const PLANNED: [&str; 20] = [
    "MERGE_JOIN",
    "NO_MERGE_JOIN",
    "NO_INDEX_MERGE",
    "NO_SEMIJOIN",
    "USE_INDEX_MERGE",
    "INDEX_MERGE",
    "NO_HASH_JOIN",
    "NO_INDEX_JOIN",
    "HASH_JOIN",
    "INL_JOIN",
    "LEADING",
    "JOIN_PREFIX",
    "JOIN_ORDER",
    "STRAIGHT_JOIN",
    "JOIN_FIXED_ORDER",
    "USE_INDEX",
    "FORCE_INDEX",
    "INDEX",
    "IGNORE_INDEX",
    "NO_INDEX",
];

impl<'t> Hint<'t> {
    /// Returns whether the planner honours this hint. Hints that name a query block are not supported.
    pub fn is_planned(&self) -> bool {
        PLANNED.iter().any(|name| name.eq_ignore_ascii_case(self.name)) && !self.arguments.contains('@')
    }

    /// Returns the system variable and value that a MEMORY_QUOTA or SET_VAR hint sets for the statement.
    pub(crate) fn setting(&self) -> Option<(String, String)> {
        if self.name.eq_ignore_ascii_case("MEMORY_QUOTA") {
            let amount = self.arguments.trim().to_ascii_uppercase();
            let units = [("MB", 1 << 20), ("GB", 1 << 30)];
            let bytes = units.iter().find_map(|(unit, bytes)| {
                amount
                    .strip_suffix(unit)?
                    .trim()
                    .parse::<u64>()
                    .ok()?
                    .checked_mul(*bytes)
            })?;
            return Some(("tidb_mem_quota_query".to_owned(), bytes.to_string()));
        }
        let (name, value) = self
            .arguments
            .split_once('=')
            .filter(|_| self.name.eq_ignore_ascii_case("SET_VAR"))?;
        Some((
            name.trim().to_ascii_lowercase(),
            value.trim().trim_matches(['\'', '"']).to_owned(),
        ))
    }

    /// Returns the names in the argument list, which are separated by commas or white space.
    pub fn names(&self) -> impl Iterator<Item = &'t str> + use<'t> {
        let names = self.arguments.split(|c: char| c == ',' || c.is_whitespace());
        names
            .map(|name| name.trim_matches('`'))
            .filter(|name| !name.is_empty())
    }
}

/// Iterates over the hints in a comment. At malformed text it yields the rest of the comment as an error,
/// because the start of the next hint cannot be determined.
pub fn hints(comment: &str) -> impl Iterator<Item = Result<Hint<'_>, &str>> {
    let mut rest = comment.trim_start_matches('+');
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
        if rest.is_empty() {
            return None;
        }
        let name_end = rest
            .find(|c: char| !c.is_alphanumeric() && c != '_')
            .unwrap_or(rest.len());
        let (name, after) = rest.split_at(name_end);
        let (arguments, after) = arguments(after);
        if name.is_empty() && arguments.is_empty() {
            return Some(Err(std::mem::take(&mut rest).trim_end()));
        }
        rest = after;
        Some(Ok(Hint { name, arguments }))
    })
}

/// Splits `text` into the contents of its leading parentheses and the remainder.
fn arguments(text: &str) -> (&str, &str) {
    let open = text.trim_start();
    if !open.starts_with('(') {
        return ("", text);
    }
    let mut depth = 0usize;
    for (at, c) in open.char_indices() {
        match c {
            '(' => depth += 1,
            ')' if depth == 1 => return (&open[1..at], &open[at + 1..]),
            ')' => depth -= 1,
            _ => {}
        }
    }
    (&open[1..], "")
}
