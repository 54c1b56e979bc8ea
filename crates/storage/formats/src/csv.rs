//! Reads delimited text files, for LOAD DATA and IMPORT INTO.
//!
//! `syntax` parses one record exactly as MySQL does, and `reader` applies it to a stream of chunks. That is all
//! that LOAD DATA uses. IMPORT INTO first examines a sample from the start of a file:
//!
//! 1. `detection` determines the `dialect` once for the job: the separator, the quotes, the meaning of
//!    backslashes (`backslashes`), and the notation of numbers and dates.
//! 2. `layout` finds the title rows and the header of each file.
//! 3. The reader then skips blank lines, resolves stray quotes, and reports input that contradicts the dialect.
//!
//! Both steps parse the sample with `sample`. An option that the user has specified is never overridden. If
//! several dialects fit equally well, MySQL's conventions win, with a notice.

mod backslashes;
mod detection;
mod dialect;
mod layout;
mod reader;
mod sample;
mod syntax;
#[cfg(test)]
mod tests;

pub use dialect::{ImportDialect, ImportOptions};
pub use layout::CsvLayout;
pub use reader::RecordReader;
pub use sample::{SAMPLE_BYTES, TextSample};
pub use syntax::{CsvSyntax, LoadDataClauses, Record};
