//! Parses and evaluates JSON paths, such as `$.a.b[0]`, `$[last]`, `$.a[1 to 3]`, `$.*` and `$**.b`.

use std::collections::HashSet;

use super::{ARRAY, JsonKind, JsonRef, MAX_DEPTH};
use crate::{Error, Result};

/// An array position, counted from the start or from the end. `last` is `FromEnd(0)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArrayIndex {
    FromStart(usize),
    FromEnd(usize),
}

impl ArrayIndex {
    /// Resolves the position for an array of `len` elements. Returns `None` if it is before the first
    /// element. An index past the end is returned unchanged.
    pub fn resolve(self, len: usize) -> Option<usize> {
        match self {
            ArrayIndex::FromStart(n) => Some(n),
            ArrayIndex::FromEnd(n) => (len).checked_sub(n + 1),
        }
    }
}

/// One step of a JSON path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathLeg {
    Member(String),
    AnyMember,
    Element(ArrayIndex),
    Range(ArrayIndex, ArrayIndex),
    AnyElement,
    /// The `**` wildcard, which matches a value and all of its descendants.
    Descend,
}

/// A parsed JSON path. The path `$` has no legs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JsonPath {
    legs: Vec<PathLeg>,
}

impl JsonPath {
    /// Parses a path. Fails with `Invalid`, which includes the text and the position of the error.
    pub fn parse(text: &str) -> Result<JsonPath> {
        let mut parser = Parser { text, at: 0 };
        let legs = parser.path().ok_or_else(|| Error::Invalid {
            what: "JSON path expression",
            value: format!("{text} (at character position {})", parser.at),
        })?;
        Ok(JsonPath { legs })
    }

    pub fn legs(&self) -> &[PathLeg] {
        &self.legs
    }

    /// Returns whether the path can match several values, in which case results are wrapped in an array.
    pub fn is_multiple(&self) -> bool {
        self.legs
            .iter()
            .any(|leg| !matches!(leg, PathLeg::Member(_) | PathLeg::Element(_)))
    }

    /// Splits the path into its parent path and its last leg, as JSON_SET and JSON_REMOVE need.
    pub fn split_last(&self) -> Option<(JsonPath, &PathLeg)> {
        let (last, rest) = self.legs.split_last()?;
        Some((JsonPath { legs: rest.to_vec() }, last))
    }
}

impl<'a> JsonRef<'a> {
    /// Returns all values that the path matches, in document order and without duplicates.
    pub fn extract(&self, path: &JsonPath) -> Vec<JsonRef<'a>> {
        let mut walk = JsonPathWalker {
            found: Vec::new(),
            been: path.legs.contains(&PathLeg::Descend).then(HashSet::new),
        };
        walk.follow(*self, &path.legs);
        walk.found
    }

    /// Returns the value that a path without wildcards and ranges matches.
    pub fn find(&self, path: &JsonPath) -> Option<JsonRef<'a>> {
        path.legs.iter().try_fold(*self, |at, leg| at.child(leg))
    }

    /// Follows a leg that names one member or element.
    fn child(self, leg: &PathLeg) -> Option<JsonRef<'a>> {
        match leg {
            PathLeg::Member(key) => self.member(key),
            PathLeg::Element(index) if self.kind == ARRAY => self.element(index.resolve(self.len())?),
            // A scalar or an object is treated as an array of one element.
            PathLeg::Element(index) => (index.resolve(1)? == 0).then_some(self),
            _ => None,
        }
    }
}

struct JsonPathWalker<'a> {
    found: Vec<JsonRef<'a>>,
    /// The visited pairs of (value address, remaining legs). It is used only for paths with `**`, which can
    /// reach the same value in exponentially many ways.
    been: Option<HashSet<(*const u8, usize)>>,
}

impl<'a> JsonPathWalker<'a> {
    fn follow(&mut self, at: JsonRef<'a>, legs: &[PathLeg]) {
        if let Some(been) = &mut self.been
            && !been.insert((at.data.as_ptr(), legs.len()))
        {
            return;
        }
        let Some((leg, rest)) = legs.split_first() else {
            self.found.push(at);
            return;
        };
        let is_array = matches!(at.kind(), JsonKind::Array);
        match leg {
            PathLeg::Member(_) | PathLeg::Element(_) => {
                if let Some(value) = at.child(leg) {
                    self.follow(value, rest);
                }
            }
            PathLeg::AnyMember => at.members().into_iter().for_each(|(_, v)| self.follow(v, rest)),
            PathLeg::AnyElement => at.elements().for_each(|v| self.follow(v, rest)),
            PathLeg::Range(from, to) => {
                let len = if is_array { at.len() } else { 1 };
                let first = from.resolve(len).unwrap_or(0);
                let Some(last) = to.resolve(len) else {
                    return;
                };
                if is_array {
                    for i in first..=last.min(len.saturating_sub(1)) {
                        if let Some(value) = at.element(i) {
                            self.follow(value, rest);
                        }
                    }
                } else if first == 0 {
                    self.follow(at, rest);
                }
            }
            PathLeg::Descend => {
                self.follow(at, rest);
                match at.kind() {
                    JsonKind::Array => at.elements().for_each(|v| self.follow(v, legs)),
                    JsonKind::Object => at.members().into_iter().for_each(|(_, v)| self.follow(v, legs)),
                    _ => {}
                }
            }
        }
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
}

impl Parser<'_> {
    fn peek(&self) -> Option<char> {
        self.text[self.at..].chars().next()
    }

    fn bump(&mut self, c: char) -> Option<()> {
        (self.peek()? == c).then(|| self.at += c.len_utf8())
    }

    fn spaces(&mut self) {
        while self.peek().is_some_and(|c| c.is_ascii_whitespace()) {
            self.at += 1;
        }
    }

    fn path(&mut self) -> Option<Vec<PathLeg>> {
        self.spaces();
        self.bump('$')?;
        let mut legs = Vec::new();
        loop {
            self.spaces();
            if legs.len() > MAX_DEPTH && self.peek().is_some() {
                // Limit the number of legs, because path evaluation is recursive.
                return None;
            }
            match self.peek() {
                None => break,
                Some('.') => {
                    self.at += 1;
                    self.spaces();
                    legs.push(self.member()?);
                }
                Some('[') => {
                    self.at += 1;
                    legs.push(self.element()?);
                }
                Some('*') => {
                    self.at += 1;
                    self.bump('*')?;
                    legs.push(PathLeg::Descend);
                }
                Some(_) => return None,
            }
        }
        // A path must not end in `**`.
        (legs.last() != Some(&PathLeg::Descend)).then_some(legs)
    }

    fn member(&mut self) -> Option<PathLeg> {
        match self.peek()? {
            '*' => {
                self.at += 1;
                Some(PathLeg::AnyMember)
            }
            '"' => {
                // Find the end of the quoted key, which is the next unescaped quote.
                let body = &self.text[self.at + 1..];
                let mut escaped = false;
                let end = body.find(|c| {
                    let ends = c == '"' && !escaped;
                    escaped = c == '\\' && !escaped;
                    ends
                })?;
                let literal = &self.text[self.at..self.at + end + 2];
                self.at += end + 2;
                serde_json::from_str(literal).ok().map(PathLeg::Member)
            }
            _ => {
                let rest = &self.text[self.at..];
                let end = rest
                    .find(|c: char| !(c.is_alphanumeric() || matches!(c, '_' | '$')))
                    .unwrap_or(rest.len());
                let name = &rest[..end];
                if name.is_empty() || name.starts_with(|c: char| c.is_numeric()) {
                    return None;
                }
                self.at += end;
                Some(PathLeg::Member(name.to_string()))
            }
        }
    }

    /// Parses an array subscript. The opening bracket has already been consumed.
    fn element(&mut self) -> Option<PathLeg> {
        self.spaces();
        let leg = if self.bump('*').is_some() {
            PathLeg::AnyElement
        } else {
            let from = self.index()?;
            self.spaces();
            if self.word("to") {
                self.spaces();
                PathLeg::Range(from, self.index()?)
            } else {
                PathLeg::Element(from)
            }
        };
        self.spaces();
        self.bump(']')?;
        Some(leg)
    }

    fn index(&mut self) -> Option<ArrayIndex> {
        if self.word("last") {
            self.spaces();
            if self.bump('-').is_none() {
                return Some(ArrayIndex::FromEnd(0));
            }
            self.spaces();
            return self.number().map(ArrayIndex::FromEnd);
        }
        self.number().map(ArrayIndex::FromStart)
    }

    fn number(&mut self) -> Option<usize> {
        let rest = &self.text[self.at..];
        let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let number: u32 = rest[..end].parse().ok()?;
        self.at += end;
        Some(number as usize)
    }

    fn word(&mut self, word: &str) -> bool {
        let found = self.text[self.at..].starts_with(word);
        if found {
            self.at += word.len();
        }
        found
    }
}
