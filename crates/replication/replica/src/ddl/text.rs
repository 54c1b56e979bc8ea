//! Decodes and parses a source's statement.

use ilmenite_base::redact::redact_text;
use ilmenite_error::Result;
use ilmenite_parser::{Ddl, SourceClauses, SourceToken, Statement, lossy, parse_source, source_tokens};
use ilmenite_types::Collation;

use super::cannot_follow;
use super::collations::substitute_collations;
use super::settings::SourceSettings;
use crate::statement::verb_position;

/// A statement of the source in UTF-8.
pub(super) struct SourceText {
    /// The statement as the source logged it.
    original: String,
    /// The tokens from the verb on, which identify the object even if the statement cannot be parsed.
    pub tokens: Vec<SourceToken>,
    /// The statement's tree, or `None` for the maintenance of partitions, which changes no rows.
    pub ddl: Result<Option<Ddl>>,
    pub clauses: SourceClauses,
    /// The clauses that were removed or replaced although they have an effect, each with the reason.
    pub losses: Vec<(String, String)>,
}

impl SourceText {
    pub(super) fn new(sent: &[u8], settings: &SourceSettings) -> Result<SourceText> {
        let mode = settings.lex_mode();
        let unknown = settings
            .client_collation
            .filter(|id| Collation::by_id(*id).is_none());
        // All collations with higher ids belong to a Unicode character set, and a client can use only UTF-8.
        if let Some(id) = unknown.filter(|id| *id < 192 && !sent.is_ascii()) {
            return Err(cannot_follow(format!(
                "The source logged a statement in the character set of collation {id}, which is not supported"
            )));
        }
        let decoded = match mode.charset {
            Some(charset) => charset
                .decode_statement(sent, !mode.no_backslash_escapes)
                .into_owned(),
            None => sent.to_vec(),
        };
        let mut tokens = source_tokens(&decoded, mode);
        tokens.drain(..verb_position(&tokens));
        let (parsed, clauses) = parse_source(&decoded, mode);
        let mut losses = Vec::new();
        if clauses.is_encrypted {
            losses.push((
                "ENCRYPTION".to_owned(),
                "Tables cannot be encrypted individually".to_owned(),
            ));
        }
        let ddl = parsed.and_then(|statement| match statement {
            Statement::Ddl(mut ddl) => {
                losses.extend(substitute_collations(&mut ddl)?);
                Ok(Some(*ddl))
            }
            Statement::Maintain { .. } => Ok(None),
            _ => Err(cannot_follow("The statement is not a schema change")),
        });
        Ok(SourceText {
            original: lossy(&decoded).into_owned(),
            tokens,
            ddl,
            clauses,
            losses,
        })
    }

    /// Returns the statement for messages and job records.
    pub(super) fn shown(&self) -> String {
        redact_text(&self.original).to_string()
    }

    pub(super) fn starts_with(&self, words: &[&str]) -> bool {
        self.has_at(0, words)
    }

    pub(super) fn requests_copy(&self) -> bool {
        self.contains(&["ALGORITHM", "=", "COPY"]) || self.contains(&["ALGORITHM", "COPY"])
    }

    pub(super) fn contains(&self, words: &[&str]) -> bool {
        (0..self.tokens.len()).any(|at| self.has_at(at, words))
    }

    /// Returns whether the statement may move rows between its first table and another.
    pub(super) fn renames(&self) -> bool {
        let is_part = |at: usize| {
            ["COLUMN", "INDEX", "KEY"]
                .iter()
                .any(|part| self.has_at(at, &[*part]))
        };
        let renames = |at: usize| self.has_at(at, &["RENAME"]) && !is_part(at + 1);
        self.starts_with(&["ALTER"])
            && (self.contains(&["EXCHANGE", "PARTITION"]) || (0..self.tokens.len()).any(renames))
    }

    fn has_at(&self, at: usize, words: &[&str]) -> bool {
        let tokens = self.tokens.get(at..at + words.len());
        tokens.is_some_and(|tokens| tokens.iter().zip(words).all(|(token, word)| token.is(word)))
    }
}
