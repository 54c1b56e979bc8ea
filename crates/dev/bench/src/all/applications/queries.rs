//! Parses `applications/queries.sql`, whose header describes its format.

use mysql_async::Value;

const FILE: &str = include_str!("../../../applications/queries.sql");
/// The distance between the IDs in a generated list, so that they are not neighbours in an index.
const ID_STEP: u64 = 37;

#[derive(Debug, Default)]
pub(super) struct Query {
    pub name: &'static str,
    pub sql: String,
    /// The values of a prepared statement. Without any, the statement is sent as text.
    pub parameters: Vec<Value>,
    pub compares_count: bool,
    pub needs_stale_statistics: bool,
}

/// Returns the queries whose names start with one of `prefixes`, or all queries if there is no prefix.
pub(super) fn select(prefixes: &[String]) -> Result<Vec<Query>, String> {
    let mut queries = parse(FILE)?;
    let is_unknown = |prefix: &&String| !queries.iter().any(|query| query.name.starts_with(*prefix));
    if let Some(prefix) = prefixes.iter().find(is_unknown) {
        return Err(format!(
            "no query's name starts with '{prefix}'; see crates/dev/bench/applications/queries.sql"
        ));
    }
    queries.retain(|query| prefixes.is_empty() || prefixes.iter().any(|p| query.name.starts_with(p)));
    Ok(queries)
}

fn parse(text: &'static str) -> Result<Vec<Query>, String> {
    let mut queries = Vec::new();
    for entry in text.split("\n-- ").skip(1) {
        let mut lines = entry
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        let header = lines.next().unwrap_or_default();
        let query = parse_query(header, &Vec::from_iter(lines).join(" "));
        queries.push(query.map_err(|e| format!("query '{header}': {e}"))?);
    }
    Ok(queries)
}

fn parse_query(header: &'static str, sql: &str) -> Result<Query, String> {
    let (words, parameters) = header.split_at(header.find('[').unwrap_or(header.len()));
    let mut words = words.split_whitespace();
    let mut query = Query {
        name: words.next().ok_or("the name is missing")?,
        sql: expand_lists(sql)?,
        ..Query::default()
    };
    for option in words {
        match option {
            "count" => query.compares_count = true,
            "stale" => query.needs_stale_statistics = true,
            _ => return Err(format!("unknown option '{option}'")),
        }
    }
    if !parameters.is_empty() {
        let values: Vec<serde_json::Value> = serde_json::from_str(parameters).map_err(|e| e.to_string())?;
        query.parameters = Vec::from_iter(values.into_iter().map(|value| match value {
            serde_json::Value::String(text) => Value::from(text),
            other => Value::from(other.as_i64()),
        }));
    }
    Ok(query)
}

fn expand_lists(sql: &str) -> Result<String, String> {
    let Some((before, rest)) = sql.split_once('{') else {
        return Ok(sql.into());
    };
    let (list, after) = rest.split_once('}').ok_or("a list lacks its '}'")?;
    let (kind, length) = list.split_once(':').ok_or("a list lacks its length")?;
    let length: u64 = length.parse().map_err(|e| format!("list '{list}': {e}"))?;
    let keys = (0..length).map(|n| (n * ID_STEP + 1, n % 2 + 1));
    let expanded = match kind {
        "ids" => Vec::from_iter(keys.map(|(id, _)| id.to_string())).join(", "),
        "pairs" => Vec::from_iter(keys.map(|(id, line)| format!("({id}, {line})"))).join(", "),
        "or_pairs" => {
            Vec::from_iter(keys.map(|(id, line)| format!("(order_id = {id} AND line = {line})"))).join(" OR ")
        }
        _ => return Err(format!("unknown list '{kind}'")),
    };
    Ok(format!("{before}{expanded}{}", expand_lists(after)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_parameters_and_lists_are_parsed() {
        let text =
            "# x\n-- a stale [null, \"b c\", 5]\nIN ({ids:2})\nOR {pairs:2}\n\n# y\n-- b count\nDO 1\n";
        let [a, b] = <[Query; 2]>::try_from(parse(text).unwrap()).unwrap();
        assert_eq!(a.sql, "IN (1, 38) OR (1, 1), (38, 2)");
        assert_eq!(a.parameters, [Value::NULL, "b c".into(), Value::Int(5)]);
        assert!(a.needs_stale_statistics && !a.compares_count && b.compares_count);
        assert!(parse("\n-- a cuont\nDO 1").is_err());
    }

    #[test]
    fn the_queries_have_distinct_names_and_are_selected_by_prefix() {
        let all = select(&[]).unwrap();
        let names = std::collections::BTreeSet::from_iter(all.iter().map(|query| query.name));
        assert_eq!(names.len(), all.len());
        assert_eq!(select(&["composite_in".into()]).unwrap().len(), 2);
        assert!(select(&["composite_in".into(), "typo".into()]).is_err());
    }
}
