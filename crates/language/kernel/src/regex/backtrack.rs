//! Cancellable backtracking search.
//!
//! `fancy_regex` counts only backtracking steps and has no cancellation hook. However, it reads the input on
//! every step, so a wrapper around the input counts the steps and aborts the search by unwinding.

use std::cell::Cell;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use fancy_regex::{CompileError, Input, Regex, RegexBuilder};
use ilmenite_base::off_the_runtime;
use ilmenite_error::{Error, Result};

use super::syntax::TranslatedPattern;
use super::{CaptureRanges, RegexFlags};
use crate::context::EvalContext;

/// The number of bytes that a backtracking search may scan between cancellation checks, which takes a few
/// milliseconds. One step scans the text at most once, so this number determines how many steps run between
/// checks.
const FEW_BYTES: usize = 1 << 23;
/// The fixed cost of one backtracking step, expressed as the number of bytes that could be scanned in the
/// same time.
const STEP_BYTES: usize = 64;
/// The base step limit of a search. Each byte of the text adds `STEPS_PER_BYTE` to the limit.
const MAX_STEPS: usize = 1 << 22;
const STEPS_PER_BYTE: usize = 64;

pub(super) fn compile(made: &TranslatedPattern, flags: RegexFlags, max_bytes: usize) -> Result<Regex> {
    let mut builder = RegexBuilder::new(&made.pattern);
    builder
        .case_insensitive(flags.ignores_case)
        .multi_line(flags.by_lines)
        .dot_matches_new_line(flags.dot_is_all)
        .crlf(!flags.unix_lines)
        .backtrack_limit(usize::MAX)
        // `fancy_regex` may split the pattern into parts and compile each part separately, so divide the
        // memory limit among the parts.
        .delegate_size_limit(max_bytes / made.parts);
    builder.build().map_err(|error| match error {
        fancy_regex::Error::CompileError(error) => match *error {
            CompileError::InnerError(error) => super::refusal(&error),
            other => Error::regexp_syntax(other),
        },
        fancy_regex::Error::ParseError(_, error) => Error::regexp_syntax(error),
        other => Error::regexp_syntax(other),
    })
}

/// Returns the first match at or after byte `from`.
pub(super) fn find(
    regex: &Regex,
    text: &str,
    from: usize,
    ctx: &EvalContext,
) -> Result<Option<CaptureRanges>> {
    let stride = (FEW_BYTES / (text.len() + STEP_BYTES)).max(1);
    let search = |max_steps: usize| {
        let text = StepCountingInput {
            text,
            steps: Cell::new(0),
            max_steps,
            stride,
            ctx,
        };
        let found = catch_unwind(AssertUnwindSafe(|| {
            let found = regex.captures_from_pos(&text, from).ok()?;
            Some(found.map(|groups| groups.iter().collect()))
        }));
        found.unwrap_or_else(|why| {
            if why.is::<SearchAborted>() {
                None
            } else {
                resume_unwind(why)
            }
        })
    };
    let found =
        search(stride).or_else(|| off_the_runtime(|| search(MAX_STEPS + text.len() * STEPS_PER_BYTE)));
    found.ok_or_else(|| ctx.check_cancelled().err().unwrap_or_else(Error::regexp_time_out))
}

struct SearchAborted;

struct StepCountingInput<'a> {
    text: &'a str,
    steps: Cell<usize>,
    max_steps: usize,
    /// The number of steps between checks for statement cancellation.
    stride: usize,
    ctx: &'a EvalContext,
}

impl StepCountingInput<'_> {
    fn step(&self) -> &str {
        let steps = self.steps.get() + 1;
        self.steps.set(steps);
        if steps > self.max_steps || steps.is_multiple_of(self.stride) && self.ctx.cancel.is_cancelled() {
            resume_unwind(Box::new(SearchAborted));
        }
        self.text
    }
}

impl Input for StepCountingInput<'_> {
    type Match<'t>
        = Range<usize>
    where
        Self: 't;

    fn len(&self) -> usize {
        self.step().len()
    }

    fn as_bytes(&self) -> &[u8] {
        self.step().as_bytes()
    }

    fn is_char_boundary(&self, at: usize) -> bool {
        self.text.is_char_boundary(at)
    }

    fn is_ascii(&self) -> bool {
        self.step().is_ascii()
    }

    fn prev_codepoint_ix(&self, at: usize) -> usize {
        self.text.prev_codepoint_ix(at)
    }

    fn make_match(&self, start: usize, end: usize) -> Range<usize> {
        start..end
    }

    fn advance_position(&self, at: usize) -> usize {
        self.text.advance_position(at)
    }
}
