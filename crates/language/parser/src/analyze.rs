//! Parses the clauses of ANALYZE TABLE that follow the table list: TiDB's options and MySQL's histogram
//! clauses.

use ilmenite_error::Error;

use super::ast::{AnalyzeOptions, AnalyzeSelection, Maintenance};
use super::cursor::{Cursor, Parse, ParseFailure};
use crate::token::Token;

/// The default and maximum number of histogram buckets, as in MySQL.
const BUCKETS: u64 = 100;
const MAX_BUCKETS: u64 = 1024;

/// Parses `{UPDATE | DROP} HISTOGRAM …` or `[ALL COLUMNS | COLUMNS c, … | INDEX [i, …]] [WITH option, …]`.
pub(crate) fn options(c: &mut Cursor, is_of_one_table: bool) -> Parse<Maintenance> {
    if c.words(&["DROP", "HISTOGRAM"]) {
        return Ok(Maintenance::Histogram(histogram_columns(c)?, None));
    }
    if c.words(&["UPDATE", "HISTOGRAM"]) {
        return update_histogram(c);
    }
    let only = if is_of_one_table && c.word("COLUMNS") {
        Some(AnalyzeSelection::Columns(c.list(Cursor::identifier)?))
    } else if is_of_one_table && c.word("INDEX") {
        Some(AnalyzeSelection::Indexes(index_names(c)?))
    } else {
        // ALL COLUMNS is the default.
        c.words(&["ALL", "COLUMNS"]);
        None
    };
    let mut options = AnalyzeOptions {
        only,
        ..AnalyzeOptions::default()
    };
    if c.word("WITH") {
        c.list(|c| option(c, &mut options))?;
    }
    if options.samples.is_some() && options.sample_rate.is_some() {
        let said = "ANALYZE TABLE: SAMPLES and SAMPLERATE cannot be used together";
        return Err(ParseFailure::Error(Error::wrong_arguments(said)));
    }
    no_more(c)?;
    Ok(Maintenance::Analyze(options))
}

fn index_names(c: &mut Cursor) -> Parse<Vec<String>> {
    if c.at_end() || c.peek_word("WITH") {
        return Ok(Vec::new());
    }
    c.list(|c| match c.word("PRIMARY") {
        true => Ok("PRIMARY".to_owned()),
        false => c.identifier(),
    })
}

/// Parses `n {BUCKETS | TOPN | SAMPLES | SAMPLERATE}`.
fn option(c: &mut Cursor, options: &mut AnalyzeOptions) -> Parse<()> {
    if c.peek_word_at(1, "SAMPLERATE") {
        let rate: f64 = match c.peek() {
            Token::Number(digits) => digits.parse().map_err(|_| ParseFailure::At(c.offset()))?,
            _ => return c.stop(),
        };
        if rate <= 0.0 || rate > 1.0 {
            return Err(out_of_range("Sample rate"));
        }
        c.skip(1);
        options.sample_rate = Some(rate);
        return c.expect_word("SAMPLERATE");
    }
    let number = c.unsigned()?;
    match c.any_word(&["BUCKETS", "TOPN", "SAMPLES"]) {
        Some("TOPN") => options.top = Some(number),
        Some("BUCKETS") if number == 0 => return Err(out_of_range("Number of buckets")),
        Some("BUCKETS") => options.buckets = Some(number),
        Some(_) if number == 0 => return Err(out_of_range("Number of samples")),
        Some(_) => options.samples = Some(number),
        None => return Err(refused()),
    }
    Ok(())
}

fn update_histogram(c: &mut Cursor) -> Parse<Maintenance> {
    let columns = histogram_columns(c)?;
    let mut buckets = BUCKETS;
    if c.word("WITH") {
        buckets = c.unsigned()?;
        c.expect_word("BUCKETS")?;
    }
    if !(1..=MAX_BUCKETS).contains(&buckets) {
        return Err(out_of_range("Number of buckets"));
    }
    no_more(c)?;
    Ok(Maintenance::Histogram(columns, Some(buckets)))
}

/// Parses `ON column, …` and sorts the names, because MySQL reports the results in that order.
fn histogram_columns(c: &mut Cursor) -> Parse<Vec<String>> {
    c.expect_word("ON")?;
    let mut names = c.list(Cursor::identifier)?;
    names.sort_by_cached_key(|name| name.to_lowercase());
    let twice = names
        .windows(2)
        .find(|pair| pair[0].to_lowercase() == pair[1].to_lowercase());
    if let Some(pair) = twice {
        return Err(ParseFailure::Error(Error::duplicate_column(&pair[1])));
    }
    Ok(names)
}

fn no_more(c: &Cursor) -> Parse<()> {
    if c.at_end() { Ok(()) } else { Err(refused()) }
}

fn refused() -> ParseFailure {
    ParseFailure::Error(Error::not_supported_yet("this option of ANALYZE TABLE"))
}

fn out_of_range(what: &str) -> ParseFailure {
    ParseFailure::Error(Error::value_out_of_range(what, "ANALYZE TABLE"))
}
