//! The result of lexing a text: its tokens, and the comments that have a meaning.

use std::borrow::Cow;
use std::ops::Range;

use crate::sql::Span;
use crate::token::Lexeme;

pub(crate) struct Lexed<'t> {
    pub tokens: Vec<Lexeme<'t>>,
    pub(super) hints: Vec<HintComment<'t>>,
    /// The sorted byte ranges of the start and the end of each executed version comment, and of the whole of
    /// each version comment that is not executed.
    pub(super) markers: Vec<Range<usize>>,
}

/// A comment `/*+ text */`.
pub(crate) struct HintComment<'t> {
    pub text: Cow<'t, str>,
    /// The index of the token that follows the comment.
    pub next_token: usize,
}

impl<'t> Lexed<'t> {
    /// Returns the hint comments that directly precede the tokens with these indexes.
    pub(crate) fn hints_before(&self, tokens: Range<usize>) -> &[HintComment<'t>] {
        let first = |token| self.hints.partition_point(|hint| hint.next_token < token);
        &self.hints[first(tokens.start)..first(tokens.end)]
    }

    fn markers_in(&self, range: &Range<usize>) -> &[Range<usize>] {
        let rest = &self.markers[self.markers.partition_point(|marker| marker.start < range.start)..];
        &rest[..rest.partition_point(|marker| marker.end <= range.end)]
    }

    /// Returns a part of the text that can be parsed alone. The markers of version comments become spaces,
    /// because a comment may begin or end outside the part, and offsets must stay valid.
    pub(crate) fn excerpt(&self, text: &[u8], span: Span) -> Vec<u8> {
        let mut part = text[span.range()].to_vec();
        for marker in self.markers_in(&span.range()) {
            part[marker.start - span.start..marker.end - span.start].fill(b' ');
        }
        part
    }

    /// Returns a part of the text without the markers of version comments.
    pub(crate) fn without_markers(&self, text: &'t [u8], range: Range<usize>) -> Cow<'t, [u8]> {
        let markers = self.markers_in(&range);
        if markers.is_empty() {
            return text[range].into();
        }
        let mut out = Vec::with_capacity(range.len());
        let mut at = range.start;
        for marker in markers {
            out.extend_from_slice(&text[at..marker.start]);
            at = marker.end;
            // A marker separates tokens, as white space does.
            let is_visible = |byte: &u8| !byte.is_ascii_whitespace();
            if out.last().is_some_and(is_visible) && text[at..range.end].first().is_some_and(is_visible) {
                out.push(b' ');
            }
        }
        out.extend_from_slice(&text[at..range.end]);
        out.into()
    }
}
