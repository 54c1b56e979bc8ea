//! Derives the settings of the parser from `sql_mode`.

use ilmenite_expr::SqlMode;
use ilmenite_parser::LexMode;

/// Returns the settings for parsing a view or stored program that the catalog has with this `sql_mode`.
pub fn stored_lex_mode(mode: SqlMode) -> LexMode {
    LexMode::of_sql_mode(mode.0)
}
