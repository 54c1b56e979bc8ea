//! Implements `--default-collation` and `--mysql-defaults`, which choose the defaults of a new store.

use std::str::FromStr;

use ilmenite_catalog::StoreDefaults;
use ilmenite_session::NodeServices;
use ilmenite_types::Collation;

use crate::config::ServerArgs;

#[derive(Debug, Clone, Copy)]
pub(crate) struct DefaultCollation(Collation);

impl FromStr for DefaultCollation {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let unknown =
            "unknown collation; MySQL's default is utf8mb4_0900_ai_ci, and SHOW COLLATION lists all";
        let collation = Collation::by_name(name).ok_or(unknown)?;
        Ok(DefaultCollation(collation))
    }
}

/// Returns the defaults for a store that is not initialized yet.
pub(crate) fn of(args: &ServerArgs) -> StoreDefaults {
    let defaults = match args.mysql_defaults {
        Some(false) => StoreDefaults::TIDB,
        _ => StoreDefaults::MYSQL,
    };
    StoreDefaults {
        collation: args.default_collation.map_or(defaults.collation, |given| given.0),
        ..defaults
    }
}

/// Logs a warning if the options ask for other defaults than the store has. An existing store is not changed, because
/// its applications may depend on its defaults.
pub(crate) fn warn_if_not_in_effect(args: &ServerArgs, engine: &NodeServices) {
    let (wanted, has_style) = (of(args), args.mysql_defaults.is_some());
    for (is_given, variable, value) in [
        (has_style, "ilmenite_explain_style", wanted.explain_style),
        (
            has_style || args.default_collation.is_some(),
            "collation_server",
            wanted.collation.name(),
        ),
    ] {
        let in_effect = engine.globals.get(variable);
        if is_given && *in_effect != *value {
            tracing::warn!(
                variable,
                configured = value,
                in_effect = &*in_effect,
                "--mysql-defaults and --default-collation apply only to a new store; use SET GLOBAL on this one"
            );
        }
    }
}
