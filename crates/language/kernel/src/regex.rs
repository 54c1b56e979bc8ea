//! Regular expressions in ICU syntax, which MySQL uses.
//!
//! Patterns use a linear-time engine whenever possible. Lookaround, backreferences and atomic groups need
//! backtracking, which counts its steps. A backtracking search stops with error 3699 when it exceeds the step
//! limit, and also stops when the statement is killed.

mod backtrack;
mod syntax;

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use ilmenite_base::off_the_runtime;
use ilmenite_error::{Error, Result};
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};
use regex_automata::util::syntax::Config;
use regex_automata::{Input, PatternID, meta};

use crate::context::EvalContext;

/// The memory limit for one compiled pattern. `\w{1,255}` needs about half of this limit.
const MAX_PATTERN_BYTES: usize = 32 << 20;
/// The estimated scratch memory that searches retain for each compiled pattern.
const SCRATCH_BYTES: usize = 2 << 20;
/// The capacity of the cache of compiled patterns, in bytes.
const KEPT_BYTES: usize = 128 << 20;

/// The number of automaton states above which a pattern's searches are subject to a cost limit.
///
/// A linear-time search cannot be cancelled, and in the worst case takes one step per text byte and pattern
/// state. If the pattern has more states than this, a search that could exceed `MAX_STEPS` (about one second)
/// is therefore rejected before it starts.
const FEW_PLACES: usize = 256;
const MAX_STEPS: usize = 1 << 27;
/// The number of steps below which a search runs directly on the async runtime. These steps take at most a
/// few milliseconds.
const FEW_STEPS: usize = 1 << 19;

/// The options in the `match_type` argument of MySQL's regular expression functions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct RegexFlags {
    pub ignores_case: bool,
    pub by_lines: bool,
    pub dot_is_all: bool,
    /// Whether only `\n` counts as a line terminator.
    pub unix_lines: bool,
}

enum RegexEngine {
    Linear(meta::Regex),
    Backtracking(fancy_regex::Regex),
}

pub struct Regex {
    engine: RegexEngine,
    bytes: usize,
    places: usize,
    groups: usize,
}

/// The byte ranges of the whole match (index 0) and of each capture group. A group that did not participate
/// is `None`.
pub type CaptureRanges = Vec<Option<Range<usize>>>;

#[derive(Clone, PartialEq, Eq, Hash)]
struct RegexCacheKey {
    pattern: Bytes,
    flags: RegexFlags,
    ends_line: bool,
}

#[derive(Clone)]
struct RegexMemoryWeighter;

impl Weighter<RegexCacheKey, Arc<Regex>> for RegexMemoryWeighter {
    fn weight(&self, key: &RegexCacheKey, regex: &Arc<Regex>) -> u64 {
        (key.pattern.len() + regex.bytes + SCRATCH_BYTES) as u64
    }
}

/// The process-wide cache of compiled patterns. Compiling costs as much as thousands of matches, and
/// applications use few distinct patterns.
static KEPT: LazyLock<Cache<RegexCacheKey, Arc<Regex>, RegexMemoryWeighter>> = LazyLock::new(|| {
    let mut options = OptionsBuilder::new();
    // Use a single shard, because a large pattern must fit within one shard's capacity.
    options.shards(1).weight_capacity(KEPT_BYTES as u64);
    options.estimated_items_capacity(KEPT_BYTES / SCRATCH_BYTES);
    let options = options.build().expect("both capacities are given");
    Cache::with_options(
        options,
        RegexMemoryWeighter,
        DefaultHashBuilder::default(),
        DefaultLifecycle::default(),
    )
});

impl Regex {
    /// Returns the compiled form of `pattern` that is suitable for searching `text`, from the cache if
    /// possible.
    pub fn of(pattern: Bytes, flags: RegexFlags, text: &str) -> Result<Arc<Regex>> {
        // In ICU syntax, `$` also matches before a final line terminator. Emulating that needs a lookahead
        // and thus the backtracking engine, so it is done only for texts that end with a line terminator.
        let ends_line = text.ends_with(['\n', '\r']) && pattern.contains(&b'$');
        let mut key = RegexCacheKey {
            pattern,
            flags,
            ends_line,
        };
        if let Some(regex) = KEPT.get(&key) {
            return Ok(regex);
        }
        let regex = Arc::new(Regex::compile(&key)?);
        // Copy the pattern, because it may be a slice that would keep a whole row or packet in memory.
        key.pattern = Bytes::copy_from_slice(&key.pattern);
        KEPT.insert(key, regex.clone());
        Ok(regex)
    }

    fn compile(key: &RegexCacheKey) -> Result<Regex> {
        let flags = key.flags;
        let made = syntax::translate(&String::from_utf8_lossy(&key.pattern), flags, key.ends_line)?;
        let (places, groups) = (made.places, made.groups);
        if made.needs_backtracking {
            let regex = backtrack::compile(&made, flags, MAX_PATTERN_BYTES)?;
            // `fancy_regex` does not report a compiled pattern's memory use, so estimate it. Most patterns
            // use a small fraction of `MAX_PATTERN_BYTES`.
            return Ok(Regex {
                engine: RegexEngine::Backtracking(regex),
                bytes: MAX_PATTERN_BYTES / 4,
                places,
                groups,
            });
        }
        let syntax = Config::new()
            .case_insensitive(flags.ignores_case)
            .multi_line(flags.by_lines)
            .dot_matches_new_line(flags.dot_is_all)
            .crlf(!flags.unix_lines);
        let limit = meta::Config::new().nfa_size_limit(Some(MAX_PATTERN_BYTES));
        let built = meta::Builder::new()
            .syntax(syntax)
            .configure(limit)
            .build(&made.pattern);
        let regex = built.map_err(|error| refusal(&error))?;
        // A search's memory use grows with the pattern size times the number of capture groups, because it
        // stores every group's position for every automaton state.
        if regex.memory_usage().saturating_mul(groups) > KEPT_BYTES {
            return Err(Error::regexp_too_big());
        }
        Ok(Regex {
            places,
            groups,
            bytes: regex.memory_usage(),
            engine: RegexEngine::Linear(regex),
        })
    }

    /// Runs `search` over `bytes` bytes with `groups` capture groups. Depending on the estimated cost, the
    /// search runs inline, runs off the async runtime, or is rejected.
    fn bounded<T>(&self, bytes: usize, groups: usize, search: impl FnOnce() -> Result<T>) -> Result<T> {
        let steps = self.places.saturating_mul(bytes).saturating_mul(1 + groups);
        match steps {
            ..FEW_STEPS => search(),
            MAX_STEPS.. if self.places > FEW_PLACES => Err(Error::regexp_time_out()),
            _ => off_the_runtime(search),
        }
    }

    pub fn is_match(&self, text: &str, ctx: &EvalContext) -> Result<bool> {
        self.bounded(text.len(), 0, || match &self.engine {
            RegexEngine::Linear(regex) => Ok(regex.is_match(text)),
            RegexEngine::Backtracking(regex) => Ok(backtrack::find(regex, text, 0, ctx)?.is_some()),
        })
    }

    /// Iterates over the matches starting at byte `from`. An empty match may directly follow a non-empty
    /// match.
    pub fn matches<'a>(
        &'a self,
        text: &'a str,
        from: usize,
        ctx: &'a EvalContext,
    ) -> impl Iterator<Item = Result<(Range<usize>, CaptureRanges)>> + 'a {
        let mut next = Some(from);
        std::iter::from_fn(move || {
            let groups = match self.find(text, next.take()?, ctx) {
                Ok(groups) => groups?,
                Err(error) => return Some(Err(error)),
            };
            let whole = groups.first()?.clone()?;
            next = match whole.is_empty() {
                true => text[whole.end..].chars().next().map(|c| whole.end + c.len_utf8()),
                false => Some(whole.end),
            };
            Some(Ok((whole, groups)))
        })
    }

    fn find(&self, text: &str, from: usize, ctx: &EvalContext) -> Result<Option<CaptureRanges>> {
        ctx.check_cancelled()?;
        self.bounded(text.len() - from, self.groups, || match &self.engine {
            RegexEngine::Linear(regex) => {
                let mut found = regex.create_captures();
                regex.search_captures(&Input::new(text).range(from..), &mut found);
                let groups = found.iter().map(|span| span.map(|span| span.range()));
                Ok(found.is_match().then(|| groups.collect()))
            }
            RegexEngine::Backtracking(regex) => backtrack::find(regex, text, from, ctx),
        })
    }

    /// Returns the index of the capture group with this name.
    pub fn group(&self, name: &str) -> Option<usize> {
        match &self.engine {
            RegexEngine::Linear(regex) => regex.group_info().to_index(PatternID::ZERO, name),
            RegexEngine::Backtracking(regex) => regex.capture_names().position(|own| own == Some(name)),
        }
    }
}

fn refusal(error: &meta::BuildError) -> Error {
    match error.syntax_error() {
        Some(error) => Error::regexp_syntax(
            error
                .to_string()
                .lines()
                .last()
                .unwrap_or_default()
                .trim_start_matches("error: "),
        ),
        None => Error::regexp_too_big(),
    }
}
