//! The session variables that a stored program replaces while it runs.

use std::mem::{replace, swap};
use std::sync::Arc;

use ilmenite_expr::SqlMode;
use ilmenite_types::{Charset, Collation};

use super::{SessionVars, position};

/// The values of `sql_mode` and of the client's and the connection's character sets. They are held both as
/// text and parsed, because a trigger switches to them for every row, and [`SessionVars::set`] parses all
/// variables again.
#[derive(Debug, Clone)]
pub struct ProgramSettings {
    /// The index in `VARIABLES` and the text of each variable.
    texts: [(Option<usize>, Arc<str>); 5],
    sql_mode: SqlMode,
    client_charset: &'static Charset,
    collation_connection: Collation,
    /// The value of `default_collation_for_utf8mb4`, or `None` to keep the session's.
    utf8mb4_collation: Option<Collation>,
}

impl ProgramSettings {
    pub fn new(
        sql_mode: SqlMode,
        client_charset: &'static Charset,
        collation_connection: Collation,
        utf8mb4_collation: Option<Collation>,
    ) -> Self {
        let text = |name: &str, value: &str| (position(name), Arc::from(value));
        ProgramSettings {
            texts: [
                text("sql_mode", &sql_mode.to_string()),
                text("character_set_client", client_charset.name),
                text("character_set_connection", collation_connection.charset().name),
                text("collation_connection", collation_connection.name()),
                utf8mb4_collation
                    .map(|collation| text("default_collation_for_utf8mb4", collation.name()))
                    .unwrap_or_default(),
            ],
            utf8mb4_collation,
            sql_mode,
            client_charset,
            collation_connection,
        }
    }
}

impl SessionVars {
    /// Exchanges the session's values with `settings`. A second call restores the session's values.
    pub fn swap_program_settings(&mut self, settings: &mut ProgramSettings) {
        for (at, text) in &mut settings.texts {
            if let Some(at) = *at {
                let before = self.session_value(at);
                self.own.insert(at, replace(text, before));
            }
        }
        let typed = &mut self.typed;
        if let Some(collation) = &mut settings.utf8mb4_collation {
            swap(&mut typed.utf8mb4_collation, collation);
        }
        swap(&mut typed.sql_mode, &mut settings.sql_mode);
        swap(&mut typed.client_charset, &mut settings.client_charset);
        swap(
            &mut typed.collation_connection,
            &mut settings.collation_connection,
        );
    }
}
