//! Implements `--default-collation` and `--mysql-defaults`, which choose the defaults of a new store.

use std::str::FromStr;

use ilmenite_catalog::{InitialSettings, bootstrap_with};
use ilmenite_session::NodeServices;
use ilmenite_store::StoreRef;
use ilmenite_types::Collation;

use crate::config::ServerArgs;

const EXPLAIN_STYLE: &str = "ilmenite_explain_style";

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

pub(crate) struct StoreDefaults {
    collation: Collation,
    has_mysql_explain: bool,
}

impl StoreDefaults {
    /// Returns `None` if neither option is set.
    pub(crate) fn of(args: &ServerArgs) -> Option<Self> {
        let is_mysql = args.mysql_defaults == Some(true);
        let given = args.default_collation.map(|given| given.0);
        Some(StoreDefaults {
            collation: given.or(Collation::by_name("utf8mb4_0900_ai_ci").filter(|_| is_mysql))?,
            has_mysql_explain: is_mysql,
        })
    }

    /// Initializes `store` with these defaults, in one transaction. A store that is already initialized is not
    /// changed, because its applications may depend on its default.
    pub(crate) async fn apply_to_new_store(self, store: &StoreRef) -> Result<(), String> {
        let collation = self.collation;
        // `default_collation_for_utf8mb4` accepts only these three collations.
        let for_utf8mb4 = match collation.name() {
            "utf8mb4_general_ci" => "utf8mb4_general_ci",
            _ if collation.is_bin() => "utf8mb4_bin",
            _ => "utf8mb4_0900_ai_ci",
        };
        let mut variables = vec![
            ("character_set_server", collation.charset().name),
            ("collation_server", collation.name()),
            ("default_collation_for_utf8mb4", for_utf8mb4),
        ];
        variables.extend(self.has_mysql_explain.then_some((EXPLAIN_STYLE, "mysql")));
        let settings = InitialSettings { collation, variables };
        bootstrap_with(store, &settings).await.map_err(|e| e.to_string())
    }

    /// Logs a warning if the store has another default.
    pub(crate) fn warn_if_not_in_effect(self, engine: &NodeServices) {
        if self.has_mysql_explain && &*engine.globals.get(EXPLAIN_STYLE) != "mysql" {
            tracing::warn!(
                "--mysql-defaults applies only to a new store; for MySQL's EXPLAIN output on this one, run \
                 SET GLOBAL {EXPLAIN_STYLE} = 'mysql'"
            );
        }
        let in_effect = engine.globals.get("collation_server");
        if *in_effect != *self.collation.name() {
            tracing::warn!(
                default_collation = self.collation.name(),
                collation_server = &*in_effect,
                "the configured collation applies only to a new store, and this store has another default; to \
                 change it, use SET GLOBAL for collation_server and default_collation_for_utf8mb4"
            );
        }
    }
}
