//! Derives the settings of the parser from `sql_mode`.

use ilmenite_expr::SqlMode;
use ilmenite_parser::LexMode;

/// Returns the settings for parsing a view or stored program that the catalog has with this `sql_mode`.
pub fn stored_lex_mode(mode: SqlMode) -> LexMode {
    LexMode {
        ansi_quotes: mode.has(SqlMode::ANSI_QUOTES),
        no_backslash_escapes: mode.has(SqlMode::NO_BACKSLASH_ESCAPES),
        pipes_as_concat: mode.has(SqlMode::PIPES_AS_CONCAT),
        real_as_float: mode.has(SqlMode::REAL_AS_FLOAT),
        high_not_precedence: mode.has(SqlMode::HIGH_NOT_PRECEDENCE),
        stored: true,
        charset: None,
        source: None,
    }
}
