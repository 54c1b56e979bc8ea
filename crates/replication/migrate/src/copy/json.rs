//! Rebuilds a JSON document from its text and the list of its types, which `json_types` describes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ilmenite_types::json::MAX_DEPTH;
use ilmenite_types::{DateFlags, Decimal, Duration, Json, JsonTree, Time, TimeKind, TypeCode};

/// Returns the document, or `None` if the text and the types do not fit together.
pub(super) fn rebuild(text: &[u8], types: &[u8]) -> Option<Json> {
    let mut reader = TextReader(str::from_utf8(text).ok()?);
    let mut root = reader.value(1)?;
    let mut types = str::from_utf8(types).ok()?.split(',');
    root.type_name = types.next()?;
    root.assign_types('{', &mut types)?;
    root.assign_types('[', &mut types)?;
    if !reader.0.is_empty() || types.next().is_some() {
        return None;
    }
    Json::from_tree(&root.to_tree()?).ok()
}

#[derive(Default)]
struct PrintedValue<'a> {
    /// The quoted key, if the value is a member of an object.
    key: &'a str,
    /// The text of a scalar, or the opening bracket of a container.
    text: &'a str,
    type_name: &'a str,
    children: Vec<PrintedValue<'a>>,
}

impl<'a> PrintedValue<'a> {
    /// Assigns types to the children of all containers that start with `bracket`.
    fn assign_types(&mut self, bracket: char, types: &mut impl Iterator<Item = &'a str>) -> Option<()> {
        if self.text.starts_with(bracket) {
            for child in &mut self.children {
                child.type_name = types.next()?;
            }
        }
        self.children
            .iter_mut()
            .try_for_each(|child| child.assign_types(bracket, types))
    }

    fn to_tree(&self) -> Option<JsonTree> {
        let (text, children) = (self.text, self.children.iter());
        let time = |kind, fsp| {
            let parsed = Time::parse(unquote(text)?.as_bytes(), kind, fsp, DateFlags::ANY).ok()?;
            Some(JsonTree::Typed(Json::time(&parsed.time)))
        };
        Some(match (self.type_name, text) {
            ("OBJECT", "{") => {
                let members = children.map(|child| Some((unquote(child.key)?, child.to_tree()?)));
                JsonTree::Object(members.collect::<Option<_>>()?)
            }
            ("ARRAY", "[") => JsonTree::Array(children.map(Self::to_tree).collect::<Option<_>>()?),
            ("NULL", "null") => JsonTree::Null,
            ("BOOLEAN", _) => JsonTree::Bool(text.parse().ok()?),
            ("INTEGER", _) => JsonTree::Int(text.parse().ok()?),
            ("UNSIGNED INTEGER", _) => JsonTree::UInt(text.parse().ok()?),
            ("DOUBLE", _) => JsonTree::Double(text.parse().ok()?),
            ("DECIMAL", _) => JsonTree::Typed(Json::decimal(&Decimal::parse(text).ok()?)),
            ("STRING", _) => JsonTree::String(unquote(text)?),
            ("DATE", _) => time(TimeKind::Date, 0)?,
            ("DATETIME", _) => time(TimeKind::DateTime, 6)?,
            ("TIMESTAMP", _) => time(TimeKind::Timestamp, 6)?,
            ("TIME", _) => {
                let parsed = Duration::parse(unquote(text)?.as_bytes(), 6).ok()?;
                JsonTree::Typed(Json::duration(&parsed.duration))
            }
            // An opaque value has one of several type names, and its text has the exact type.
            _ => {
                let text = unquote(text)?.replace('\n', "");
                let (code, digits) = text.strip_prefix("base64:type")?.split_once(':')?;
                let code = TypeCode::try_from(code.parse::<u8>().ok()?).ok()?;
                JsonTree::Typed(Json::opaque(code, &STANDARD.decode(digits).ok()?))
            }
        })
    }
}

/// The rest of a document as a server prints it. A general parser would round the numbers, and would refuse the
/// control characters that MySQL 5.7 leaves in strings.
struct TextReader<'a>(&'a str);

impl<'a> TextReader<'a> {
    fn token(&mut self) -> Option<&'a str> {
        let rest = self.0.trim_start_matches([' ', ',', ':']);
        let len = match rest.bytes().next()? {
            b'{' | b'}' | b'[' | b']' => 1,
            b'"' => {
                let mut at = 1;
                loop {
                    match rest.as_bytes().get(at)? {
                        b'"' => break at + 1,
                        b'\\' => at += 2,
                        _ => at += 1,
                    }
                }
            }
            _ => rest.find([',', '}', ']']).unwrap_or(rest.len()),
        };
        self.0 = &rest[len..];
        Some(&rest[..len])
    }

    fn value(&mut self, depth: usize) -> Option<PrintedValue<'a>> {
        let mut value = PrintedValue {
            text: self.token()?,
            ..PrintedValue::default()
        };
        if matches!(value.text, "{" | "[") {
            if depth > MAX_DEPTH {
                return None;
            }
            while !self.0.starts_with(['}', ']']) {
                let key = if value.text == "{" { self.token()? } else { "" };
                value.children.push(PrintedValue {
                    key,
                    ..self.value(depth + 1)?
                });
            }
            self.token()?;
        }
        Some(value)
    }
}

fn unquote(quoted: &str) -> Option<String> {
    let mut rest = quoted.strip_prefix('"')?.strip_suffix('"')?;
    let mut text = String::with_capacity(rest.len());
    while let Some((plain, escape)) = rest.split_once('\\') {
        let (letter, len) = match escape.chars().next()? {
            'b' => ('\u{8}', 1),
            'f' => ('\u{c}', 1),
            'n' => ('\n', 1),
            'r' => ('\r', 1),
            't' => ('\t', 1),
            'u' => (
                char::from_u32(u32::from_str_radix(escape.get(1..5)?, 16).ok()?)?,
                5,
            ),
            other => (other, other.len_utf8()),
        };
        text.push_str(plain);
        text.push(letter);
        rest = &escape[len..];
    }
    Some(text + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_must_fit_the_text() {
        let text = r#"[1.50, {"a\"]": 2.5}, "\u001f"]"#;
        let rebuilt = |types: &str| rebuild(text.as_bytes(), types.as_bytes()).map(|json| json.to_string());
        assert_eq!(
            rebuilt("ARRAY,DOUBLE,DECIMAL,OBJECT,STRING").as_deref(),
            Some(text)
        );
        for types in [
            "ARRAY,DOUBLE,DECIMAL,OBJECT",
            "ARRAY,DOUBLE,DECIMAL,OBJECT,STRING,NULL",
            "ARRAY,DECIMAL,OBJECT,DOUBLE,STRING",
        ] {
            assert_eq!(rebuilt(types), None, "{types}");
        }
    }
}
