//! Format versions of stored metadata. Each set of metadata rows records its version in a dedicated row.
//!
//! A program must stop if it finds a newer version than it supports, because it could misread rows or write
//! rows that the newer program misreads. A program that finds an older version upgrades the rows first. The
//! module that owns the version row defines the meaning of each version.

use bytes::Bytes;

use crate::{Error, Result};

/// The version of this program, as recorded in format rows.
pub const PROGRAM: &str = env!("CARGO_PKG_VERSION");

/// The contents of the row that records a format version, stored as the text `<version> <program>`. The
/// oldest rows of format 1 contain only `1`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Format {
    pub version: u32,
    /// The release of the program that created the rows or upgraded them to this format.
    pub program: String,
}

impl Format {
    /// Returns format `version`, attributed to the running program.
    pub fn of_this_program(version: u32) -> Self {
        Format {
            version,
            program: PROGRAM.to_owned(),
        }
    }

    pub fn encode(&self) -> Bytes {
        format!("{} {}", self.version, self.program).into()
    }

    /// Parses a format row, or fails with `Damaged`. `place` names the row in the error message.
    pub fn decode(place: &str, raw: &[u8]) -> Result<Self> {
        let text = String::from_utf8_lossy(raw);
        let (version, program) = text.split_once(' ').unwrap_or((&text, "0.1.0"));
        match version.parse() {
            Ok(version) if version > 0 => Ok(Format {
                version,
                program: program.to_owned(),
            }),
            _ => Err(Error::Damaged {
                path: place.to_owned(),
                detail: format!("\"{}\" is not a valid format version", raw.escape_ascii()),
            }),
        }
    }

    /// Fails with `NewerFormat` if this format is newer than `known`, the highest version that the program
    /// supports.
    pub fn check(&self, what: &'static str, known: u32) -> Result<()> {
        if self.version <= known {
            return Ok(());
        }
        Err(Error::NewerFormat {
            what,
            found: self.version,
            program: self.program.clone(),
            known,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_row_round_trips() {
        let format = Format::of_this_program(7);
        assert_eq!(Format::decode("row", &format.encode()).unwrap(), format);
        let first = Format::decode("row", b"1").unwrap();
        assert_eq!((first.version, first.program.as_str()), (1, "0.1.0"));
    }

    #[test]
    fn invalid_version_is_reported_as_damaged() {
        for raw in ["", "0", "x 0.1.0", "-1", "4294967296"] {
            let error = Format::decode("row", raw.as_bytes()).unwrap_err();
            assert!(matches!(error, Error::Damaged { .. }), "{raw}: {error}");
        }
    }

    #[test]
    fn newer_format_error_names_the_required_release() {
        let newer = Format {
            version: 3,
            program: "0.9.1".into(),
        };
        newer.check("the directory", 3).unwrap();
        let error = newer.check("the directory", 2).unwrap_err();
        assert_eq!(error.class(), ilmenite_base::ErrorClass::Permanent);
        assert_eq!(
            error.to_string(),
            format!(
                "the directory has format 3, written by ilmenite 0.9.1, but ilmenite {PROGRAM} only \
                 supports formats up to 2: use ilmenite 0.9.1 or newer"
            )
        );
    }
}
