//! Reads the grammar files, and derives random statements from them.
//!
//! A rule is a line `name:`, followed by one indented line for each alternative. The first alternative of a rule
//! or group is the simplest, and must not be recursive. Spaces separate the items:
//!
//! | Item | Meaning |
//! |---|---|
//! | `3*` | The weight of the alternative, if it is not 1 |
//! | `$rule` | A derivation of the rule |
//! | `$rule/old=new` | The same, with the rule `new` in place of `old` at any depth |
//! | `{ … }`, `[ … ]` | A required or an optional group, with `\|` between its alternatives |
//! | Anything else | A token of SQL, without its leading backslash |
//!
//! In a token, `{next}` advances a counter, `{last}` is its value, and `{recent}` is that value or the previous
//! one. `{keyword}` is the same random keyword throughout a statement.

use std::collections::BTreeMap;

use super::derivation::Derivation;
use crate::rng::OracleRng;

/// The counter's largest value, which is the number of tables for joins.
pub(super) const JOIN_TABLES: usize = 6;

const FILES: [&str; 2] = [include_str!("statements.txt"), include_str!("expressions.txt")];

/// The alternatives of a rule or group. Each occurs as often as its weight specifies.
type Alternatives = Vec<Vec<Item>>;

#[derive(Clone)]
enum Item {
    Token(&'static str),
    Rule(&'static str),
    Group(Alternatives),
}

pub(super) struct Grammar {
    rules: BTreeMap<&'static str, Alternatives>,
    /// Every occurrence of a fixed token in the rules.
    pub tokens: Vec<&'static str>,
}

/// Splits a line at the spaces outside quotes.
fn words(line: &'static str) -> impl Iterator<Item = &'static str> {
    let mut is_quoted = false;
    let is_separator = move |letter| {
        is_quoted ^= matches!(letter, '\'' | '`');
        letter == ' ' && !is_quoted
    };
    line.split(is_separator).filter(|word| !word.is_empty())
}

impl Grammar {
    pub(super) fn new() -> Grammar {
        let mut grammar = Grammar {
            rules: BTreeMap::new(),
            tokens: Vec::new(),
        };
        let mut name = "";
        let lines = FILES.into_iter().flat_map(str::lines);
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if !line.starts_with(' ') {
                name = line.trim_end_matches(':');
                continue;
            }
            let weighted = line
                .split_once("* ")
                .and_then(|(weight, rest)| Some((weight.trim().parse().ok()?, rest)));
            let (weight, line) = weighted.unwrap_or((1, line));
            let items = grammar.read_group(&mut words(line)).concat();
            grammar.rules.entry(name).or_default().extend(vec![items; weight]);
        }
        grammar
    }

    fn read_group(&mut self, words: &mut impl Iterator<Item = &'static str>) -> Alternatives {
        let (mut alternatives, mut items) = (Vec::new(), Vec::new());
        while let Some(word) = words.next() {
            match word {
                "}" | "]" => break,
                "|" => alternatives.push(std::mem::take(&mut items)),
                "{" => items.push(Item::Group(self.read_group(words))),
                "[" => {
                    let present = vec![Item::Group(self.read_group(words))];
                    items.push(Item::Group(vec![Vec::new(), present]));
                }
                _ if word.starts_with('$') => items.push(Item::Rule(&word[1..])),
                _ => {
                    let token = word.strip_prefix('\\').unwrap_or(word);
                    self.tokens.extend((!token.contains('{')).then_some(token));
                    items.push(Item::Token(token));
                }
            }
        }
        alternatives.push(items);
        alternatives
    }

    pub(super) fn statement(&self, rng: &mut OracleRng, keyword: &str) -> Derivation {
        let depth = rng.between(4, 9);
        let mut deriver = Deriver {
            grammar: self,
            rng,
            keyword,
            counter: 0,
            replacements: Vec::new(),
            tokens: 0,
        };
        deriver.rule("statement", depth)
    }
}

/// The number of tokens after which a statement is completed with the simplest alternatives.
const LONG_STATEMENT: usize = 70;

struct Deriver<'a> {
    grammar: &'a Grammar,
    rng: &'a mut OracleRng,
    keyword: &'a str,
    counter: usize,
    /// The `old=new` pairs of the enclosing rules, outermost first.
    replacements: Vec<(&'static str, &'static str)>,
    tokens: usize,
}

impl Deriver<'_> {
    fn rule(&mut self, reference: &'static str, depth: usize) -> Derivation {
        let (name, pairs) = reference.split_once('/').unwrap_or((reference, ""));
        let replacement = self.replacements.iter().rfind(|(old, _)| *old == name);
        let name = replacement.map_or(name, |(_, new)| new);
        let outer = self.replacements.len();
        self.replacements
            .extend(pairs.split('/').filter_map(|pair| pair.split_once('=')));
        let alternatives = &self.grammar.rules[name];
        let depth = if alternatives.len() > 1 {
            depth.saturating_sub(1).max(depth.min(1))
        } else {
            depth
        };
        let node = self.choose(Some(name), alternatives, depth);
        self.replacements.truncate(outer);
        node
    }

    /// Derives one alternative. At depth 1, only groups of tokens are still random. At depth 0, nothing is.
    fn choose(
        &mut self,
        rule: Option<&'static str>,
        alternatives: &Alternatives,
        depth: usize,
    ) -> Derivation {
        let before = (self.counter, self.tokens);
        let simplest =
            (depth > 0 && alternatives.len() > 1).then(|| Box::new(self.choose(rule, alternatives, 0)));
        (self.counter, self.tokens) = before;
        let may_grow = depth > 1 && self.tokens < LONG_STATEMENT && self.counter < JOIN_TABLES - 1;
        let is_flat = || {
            alternatives
                .iter()
                .flatten()
                .all(|item| matches!(item, Item::Token(_)))
        };
        let items = match may_grow || (depth > 0 && is_flat()) {
            true => self.rng.pick(alternatives),
            false => &alternatives[0],
        };
        let parts = items.iter().map(|item| match item {
            Item::Token(token) => self.token(token),
            Item::Rule(reference) => self.rule(reference, depth),
            Item::Group(alternatives) => self.choose(None, alternatives, depth),
        });
        Derivation::Node {
            rule,
            parts: parts.collect(),
            simplest,
        }
    }

    fn token(&mut self, token: &str) -> Derivation {
        self.tokens += 1;
        if !token.contains('{') {
            return Derivation::Token(token.into());
        }
        if token.contains("{next}") {
            self.counter = self.counter % JOIN_TABLES + 1;
        }
        let recent = self
            .counter
            .saturating_sub(usize::from(self.rng.percent(75)))
            .max(1);
        let token = token
            .replace("{next}", "{last}")
            .replace("{last}", &self.counter.to_string())
            .replace("{recent}", &recent.to_string());
        Derivation::Token(token.replace("{keyword}", self.keyword))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_rule_is_defined_and_used() {
        let lines = FILES
            .into_iter()
            .flat_map(str::lines)
            .filter(|line| line.starts_with(' '));
        let references = lines.flat_map(words).filter_map(|word| word.strip_prefix('$'));
        let used: BTreeSet<_> = references
            .flat_map(|names| names.split(['/', '=']))
            .chain(["statement"])
            .collect();
        assert_eq!(used, Grammar::new().rules.into_keys().collect());
    }
}
