//! A statement as the tree of the grammar rules that produced it, with its mutations and simplifications.

use crate::rng::OracleRng;

/// Phrases of other SQL dialects and of older MySQL versions, which a lenient parser might accept.
const FOREIGN_PHRASES: &str = "NULLS FIRST,FULL,FULL OUTER,ILIKE 'a',:: INT,FETCH FIRST 1 ROWS ONLY,OFFSET 1,\
    RETURNING *,TOP 1,FILTER (WHERE 1),IS DISTINCT FROM 1,==,ON CONFLICT DO NOTHING,DISTINCT ON (a),LIMIT ALL,\
    WITH CUBE,GROUPS,EXCLUDE TIES,IGNORE NULLS,FROM LAST,MATERIALIZED,SYMMETRIC,MINUS,[1],?,\\N,SQL_CACHE,\
    QUALIFY 1,NOT NULL,ARRAY,DEFAULT VALUES,WHERE 1,ORDER BY 1,LIMIT 1000,FROM t,INTO @x,FOR UPDATE,AS z,( )";

/// Text that separates tokens as a space does.
const COMMENTS: [&str; 7] = ["/* c */", "/**/", "-- c\n", "#c\n", "\t", "/*!99999 c */", "\r\n"];

#[derive(Clone)]
pub(super) enum Derivation {
    Token(String),
    Node {
        /// The name of the rule, or `None` for a group.
        rule: Option<&'static str>,
        parts: Vec<Derivation>,
        /// The simplest derivation that is valid in this position.
        simplest: Option<Box<Derivation>>,
    },
}

impl Derivation {
    /// Returns this node and all its descendants, parents first.
    pub(super) fn nodes(&self) -> Vec<&Derivation> {
        let (mut nodes, mut pending) = (Vec::new(), vec![self]);
        while let Some(node) = pending.pop() {
            nodes.push(node);
            if let Derivation::Node { parts, .. } = node {
                pending.extend(parts.iter().rev());
            }
        }
        nodes
    }

    pub(super) fn tokens(&self) -> Vec<&str> {
        let tokens = self.nodes().into_iter().filter_map(|node| match node {
            Derivation::Token(token) if !token.is_empty() => Some(token.as_str()),
            _ => None,
        });
        tokens.collect()
    }

    pub(super) fn sql(&self) -> String {
        self.tokens().join(" ")
    }

    fn tokens_mut(&mut self) -> Vec<&mut String> {
        match self {
            Derivation::Token(token) => vec![token],
            Derivation::Node { parts, .. } => parts.iter_mut().flat_map(Derivation::tokens_mut).collect(),
        }
    }

    /// Makes one small change, which may insert `word`. The first token stays, so that the result is never
    /// another kind of statement, such as `DROP TABLE t`.
    pub(super) fn mutate(&mut self, rng: &mut OracleRng, word: &str) {
        let mut tokens = self.tokens_mut();
        let at = rng.between(1, tokens.len() - 1);
        let old = std::mem::take(tokens[at]);
        *tokens[at] = match (rng.below(16), tokens.get_mut(at + 1)) {
            (0..2, Some(next)) => std::mem::replace(*next, old),
            (2..4, Some(next)) => old + &std::mem::take(*next),
            (0..6, _) => String::new(),
            (6, _) => format!("{old} {old}"),
            (7..9, _) => word.into(),
            (9..11, _) => format!("{old} {word}"),
            (11..13, _) => format!("{old} {}", rng.pick(&Vec::from_iter(FOREIGN_PHRASES.split(',')))),
            (13, _) if old.len() > 1 && old.ends_with('(') => old.replace('(', " ("),
            (13, _) => format!("( {old} )"),
            (14, _) => format!("{} {old} */", rng.pick(&["/*!", "/*!50700"])),
            _ => old.to_lowercase() + *rng.pick(&COMMENTS),
        };
    }

    /// Returns the trees in which the `nth` node is simpler, or `None` if there is no such node.
    pub(super) fn simplifications(&self, nth: usize) -> Option<Vec<Derivation>> {
        let node = *self.nodes().get(nth)?;
        let Derivation::Node { rule, simplest, .. } = node else {
            return Some(Vec::new());
        };
        let mut candidates = Vec::from_iter(simplest.as_deref().cloned());
        for inner in node.nodes().into_iter().skip(1) {
            let Derivation::Node { rule: Some(name), .. } = inner else {
                continue;
            };
            match (*rule, *name) {
                (Some("statement"), "expr" | "string" | "date") => {
                    let [select, from] = ["SELECT", "FROM t"].map(|text| Derivation::Token(text.into()));
                    let parts = vec![select, inner.clone(), from];
                    candidates.push(Derivation::Node {
                        rule: *rule,
                        parts,
                        simplest: None,
                    });
                }
                (Some("statement" | "query"), "query" | "select") | (Some("expr"), "operand") => {
                    let (parts, simplest) = (vec![inner.clone()], simplest.clone());
                    candidates.push(Derivation::Node {
                        rule: *rule,
                        parts,
                        simplest,
                    });
                }
                (Some(outer), name) if outer == name => candidates.push(inner.clone()),
                _ => {}
            }
        }
        // Every step makes the text shorter or uses up a `simplest`, so a reduction ends.
        let (sql, first) = (node.sql(), simplest.as_ref().map(|simplest| simplest.sql()));
        let is_simpler = |candidate: &Derivation| {
            let text = candidate.sql();
            text.len() < sql.len()
                || (text != sql && Some(text) == first && candidate.tokens().len() <= node.tokens().len())
        };
        let simpler = candidates.into_iter().filter(is_simpler);
        Some(simpler.map(|new| self.with_replacement(node, &new)).collect())
    }

    fn with_replacement(&self, old: &Derivation, new: &Derivation) -> Derivation {
        match self {
            _ if std::ptr::eq(self, old) => new.clone(),
            Derivation::Token(_) => self.clone(),
            Derivation::Node {
                rule,
                parts,
                simplest,
            } => Derivation::Node {
                rule: *rule,
                parts: parts.iter().map(|part| part.with_replacement(old, new)).collect(),
                simplest: simplest.clone(),
            },
        }
    }
}
