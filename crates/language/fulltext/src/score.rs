//! Finds the documents that match a search, and computes InnoDB's relevance for them.
//!
//! The relevance is an adjustment of -1, 0 or 1 from the operators `>`, `<` and `~`, plus
//! `tf × log10(N / n)²` for each word that the document matched. `tf` is the word's frequency in the
//! document, `N` the number of documents, and `n` the number of postings that the search read for the word.
//! A word that appears twice in the search therefore has twice the `n`, and a prefix has the sum over its
//! words.

#[cfg(test)]
mod tests;

use ilmenite_error::{Error, Result};

use crate::query::{Operand, Operator, SearchQuery, Step};

/// The number that the caller assigns to a row.
pub type DocumentId = i64;

/// One index entry: a document that contains a word.
#[derive(Debug, Clone, Copy)]
pub struct Posting {
    pub document: DocumentId,
    pub frequency: u32,
}

/// A document that matches a search. Its relevance can be zero or negative only because of `<` or `~`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Hit {
    pub document: DocumentId,
    pub relevance: f32,
}

/// The contents of the index and the table that a search depends on.
#[derive(Debug, Default)]
pub struct SearchInput {
    /// The postings of each of the query's terms, sorted by document. For a prefix, the postings of one
    /// document are in the order of their words.
    pub postings: Vec<Vec<Posting>>,
    /// The documents that contain each of the query's phrases, in ascending order.
    pub phrases: Vec<Vec<DocumentId>>,
    /// The number of rows in the table. It may be an estimate.
    pub documents: u64,
}

#[derive(Debug)]
pub struct Ranking {
    /// The matches, sorted by document.
    pub hits: Vec<Hit>,
    /// For each of the query's terms, whether it contributes to the relevance of a hit.
    pub matched_terms: Vec<bool>,
}

/// Runs a search. Before each step, `reserve` is called with the total memory that the search needs, in
/// bytes. The search stops if `reserve` fails, so that function also serves for cancellation.
pub fn rank(
    query: &SearchQuery,
    input: &SearchInput,
    reserve: &mut dyn FnMut(u64) -> Result<()>,
) -> Result<Ranking> {
    let mut search = Search {
        query,
        input,
        reserve,
        words: vec![WordStatistics::default(); query.terms().len()],
        words_read: 0,
        unions: Vec::new(),
        suspended_members: 0,
    };
    let members = search.run(&query.steps)?;
    search.score(&members)
}

/// A set of words. A value below the number of terms stands for that term's word. A larger value refers to
/// an element of `Search::unions`, so that adding words to a document takes constant time.
type WordSet = u32;

/// A document in the result of the steps so far.
#[derive(Clone, Copy)]
struct Member {
    document: DocumentId,
    words: WordSet,
    adjustment: i8,
}

#[derive(Clone, Default)]
struct WordStatistics {
    /// The number of postings read, which is `n` in the formula.
    postings: u64,
    /// The terms that were read for the word, each with a cursor into its postings. A document's frequency
    /// comes from the first posting found.
    terms: Vec<(usize, usize)>,
    /// The number of words that were read before this one. InnoDB adds the weights in this order, which
    /// decides the last digit of the sum.
    order: usize,
}

struct Search<'a> {
    query: &'a SearchQuery,
    input: &'a SearchInput,
    reserve: &'a mut dyn FnMut(u64) -> Result<()>,
    /// The statistics of each word, by `Term::word`.
    words: Vec<WordStatistics>,
    words_read: usize,
    unions: Vec<[WordSet; 2]>,
    /// The number of members in the sets of the groups that enclose the running one.
    suspended_members: usize,
}

impl Search<'_> {
    fn run(&mut self, steps: &[Step]) -> Result<Vec<Member>> {
        let input = self.input;
        let (mut members, mut is_restricted) = (Vec::new(), false);
        for Step { operator, operand } in steps {
            let intersects = *operator == Operator::Required && is_restricted;
            is_restricted |= *operator == Operator::Required;
            let merge = Merge {
                operator: *operator,
                intersects,
            };
            members = match operand {
                // InnoDB does not read such a word, so its postings do not count.
                Operand::Term(_) if members.is_empty() && (intersects || *operator == Operator::Excluded) => {
                    continue;
                }
                Operand::Term(term) => {
                    let words = self.read(*term);
                    let postings = input.postings[*term].iter();
                    self.merge(merge, &members, postings.map(|p| member(p.document, words)))?
                }
                Operand::Phrase(phrase) => {
                    let words = self.read_phrase(*phrase);
                    let documents = input.phrases[*phrase].iter();
                    self.merge(merge, &members, documents.map(|id| member(*id, words)))?
                }
                Operand::Group(steps) => {
                    self.suspended_members += members.len();
                    let group = self.run(steps)?;
                    self.suspended_members -= members.len();
                    self.merge(merge, &members, group.into_iter())?
                }
            };
        }
        Ok(members)
    }

    /// Counts the postings of a term, and returns the set that consists of its word.
    fn read(&mut self, term: usize) -> WordSet {
        let word = self.query.terms()[term].word;
        let statistics = &mut self.words[word];
        statistics.postings += self.input.postings[term].len() as u64;
        if statistics.terms.is_empty() {
            statistics.order = self.words_read;
            self.words_read += 1;
        }
        if !statistics.terms.contains(&(term, 0)) {
            statistics.terms.push((term, 0));
        }
        word as WordSet
    }

    /// Reads the terms of a phrase up to the first one that no document contains, and returns their words.
    fn read_phrase(&mut self, phrase: usize) -> WordSet {
        let (query, mut words) = (self.query, None);
        for term in &query.phrases()[phrase].terms {
            let word = self.read(*term);
            words = Some(words.map_or(word, |before| self.union(before, word)));
            if self.input.postings[*term].is_empty() {
                break;
            }
        }
        // A phrase without terms has no documents, so its set is never used.
        words.unwrap_or_default()
    }

    fn union(&mut self, a: WordSet, b: WordSet) -> WordSet {
        if a == b {
            return a;
        }
        self.unions.push([a, b]);
        (self.words.len() + self.unions.len() - 1) as WordSet
    }

    /// Applies one step. Both inputs are sorted by document, and `operands` may repeat a document.
    fn merge(
        &mut self,
        Merge { operator, intersects }: Merge,
        members: &[Member],
        operands: impl ExactSizeIterator<Item = Member>,
    ) -> Result<Vec<Member>> {
        let (most_members, most_unions) =
            (members.len() + operands.len(), self.unions.len() + operands.len());
        // Half of the range is left for the words and the phrases, whose number is far smaller.
        const MAX_UNIONS: usize = WordSet::MAX as usize / 2;
        if most_unions > MAX_UNIONS {
            return Err(Error::too_many_search_words("result", MAX_UNIONS));
        }
        let member_bytes = (self.suspended_members + 2 * most_members) * size_of::<Member>();
        (self.reserve)((member_bytes + 2 * most_unions * size_of::<[WordSet; 2]>()) as u64)?;
        let is_required = operator == Operator::Required;
        let mut merged: Vec<Member> = Vec::with_capacity(most_members);
        let mut rest = members;
        for operand in operands {
            let before = rest.iter().take_while(|m| m.document < operand.document).count();
            if !is_required {
                merged.extend_from_slice(&rest[..before]);
            }
            rest = &rest[before..];
            let known = match rest.split_first() {
                Some((first, after)) if first.document == operand.document => {
                    rest = after;
                    Some(*first)
                }
                _ => merged.pop_if(|last| last.document == operand.document),
            };
            let mut result = match known {
                _ if operator == Operator::Excluded => continue,
                None if intersects || operator == Operator::Negated => continue,
                None => operand,
                Some(known) => Member {
                    words: self.union(known.words, operand.words),
                    // Only a required group passes its adjustment on to a document that is already known.
                    adjustment: known.adjustment + if is_required { operand.adjustment } else { 0 },
                    ..known
                },
            };
            result.adjustment += match operator {
                Operator::Raised => 1,
                Operator::Lowered | Operator::Negated => -1,
                _ => 0,
            };
            result.adjustment = result.adjustment.clamp(-1, 1);
            merged.push(result);
        }
        if !is_required {
            merged.extend_from_slice(rest);
        }
        merged.shrink_to_fit();
        Ok(merged)
    }

    fn score(mut self, members: &[Member]) -> Result<Ranking> {
        const MEMBERS_PER_CHECK: usize = 1 << 16;
        let (terms, postings) = (self.query.terms(), &self.input.postings);
        // An estimate may be too low, but the table has at least as many rows as contain any one word.
        let whole_words = terms.iter().zip(postings).filter(|(term, _)| !term.is_prefix);
        let documents = whole_words.fold(self.input.documents.max(1), |most, (_, list)| {
            most.max(list.len() as u64)
        });
        let weights = self
            .words
            .iter()
            .map(|word| inverse_frequency(documents, word.postings));
        let weights: Vec<f64> = weights.collect();
        let bytes = size_of_val(members) + members.len() * size_of::<Hit>() + size_of_val(&self.unions[..]);
        let (mut hits, mut is_matched) = (Vec::with_capacity(members.len()), vec![false; terms.len()]);
        let (mut open, mut words) = (Vec::new(), Vec::new());
        for (at, member) in members.iter().enumerate() {
            if at.is_multiple_of(MEMBERS_PER_CHECK) {
                (self.reserve)(bytes as u64)?;
            }
            open.push(member.words);
            while let Some(set) = open.pop() {
                match (set as usize).checked_sub(terms.len()) {
                    Some(union) => open.extend(self.unions[union]),
                    None => words.push(set as usize),
                }
            }
            words.sort_unstable_by_key(|word| self.words[*word].order);
            words.dedup();
            let mut relevance = f32::from(member.adjustment);
            for word in words.drain(..) {
                let frequency = self.words[word].frequency(member.document, postings);
                relevance += (f64::from(frequency) * weights[word] * weights[word]) as f32;
                is_matched[word] = true;
            }
            hits.push(Hit {
                document: member.document,
                relevance,
            });
        }
        Ok(Ranking {
            hits,
            matched_terms: terms.iter().map(|term| is_matched[term.word]).collect(),
        })
    }
}

/// The way in which a step combines its operand with the documents found so far.
#[derive(Clone, Copy)]
struct Merge {
    operator: Operator,
    /// Whether the step only keeps documents. The first required operand of a group also adds its own.
    intersects: bool,
}

impl WordStatistics {
    /// Returns the word's frequency in a document. Successive calls must have ascending documents.
    fn frequency(&mut self, document: DocumentId, postings: &[Vec<Posting>]) -> u32 {
        let found = self.terms.iter_mut().find_map(|(term, cursor)| {
            let list = &postings[*term];
            *cursor += list[*cursor..]
                .iter()
                .take_while(|p| p.document < document)
                .count();
            list.get(*cursor).filter(|posting| posting.document == document)
        });
        found.map_or(0, |posting| posting.frequency)
    }
}

fn member(document: DocumentId, words: WordSet) -> Member {
    Member {
        document,
        words,
        adjustment: 0,
    }
}

/// Returns the inverse document frequency. It is never zero, because a match needs a nonzero relevance.
fn inverse_frequency(documents: u64, postings: u64) -> f64 {
    match postings == documents {
        true => 1.0001_f64.log10(),
        false => (documents as f64 / postings.max(1) as f64).log10(),
    }
}
