//! Compares the global variables that change the results of statements, and adopts the source's values.

use std::collections::BTreeMap;
use std::fmt;

use ilmenite_error::Result;
use ilmenite_replica::source_info;
use ilmenite_vars::{SetValue, VariableEffect};
use mysql_async::Conn;

use crate::context::JobContext;
use crate::findings::Findings;
use crate::job::Severity;
use crate::run::Run;
use crate::source_server::{Flavor, cell, query};
use crate::sql_text::literal;

/// The variables that change results without an error. A value that this server lacks is an obstacle.
const ESSENTIAL: &[&str] = &[
    "time_zone",
    "sql_mode",
    "transaction_isolation",
    "autocommit",
    "completion_type",
    "auto_increment_increment",
    "auto_increment_offset",
    "group_concat_max_len",
    "div_precision_increment",
    "default_week_format",
    "lc_time_names",
    "block_encryption_mode",
    "foreign_key_checks",
    "sql_auto_is_null",
    "sql_select_limit",
];
/// The variables that concern new definitions, limits and errors. A value that this server lacks is a warning.
/// Setting the character set also changes the collation, so it comes first.
const SECONDARY: &[&str] = &[
    "character_set_server",
    "collation_server",
    "default_collation_for_utf8mb4",
    "explicit_defaults_for_timestamp",
    "sql_generate_invisible_primary_key",
    "sql_require_primary_key",
    "sql_safe_updates",
    "automatic_sp_privileges",
    "cte_max_recursion_depth",
    "max_sp_recursion_depth",
    "max_execution_time",
    "innodb_lock_wait_timeout",
    "innodb_rollback_on_timeout",
    "lock_wait_timeout",
    "wait_timeout",
    "interactive_timeout",
    "windowing_use_high_precision",
    "ft_min_word_len",
    "ft_max_word_len",
];
/// The limits that are adopted only if the source's are higher.
const CAPACITIES: &[&str] = &["max_allowed_packet", "max_connections", "max_prepared_stmt_count"];
/// The variables that are adopted if the job copies the accounts.
const OF_ACCOUNTS: &[&str] = &["activate_all_roles_on_login", "max_user_connections"];
/// The variables that a FULLTEXT index reads when it is created, which is long before the cut-over.
const OF_FULLTEXT: &[&str] = &[
    "innodb_ft_min_token_size",
    "innodb_ft_max_token_size",
    "innodb_ft_enable_stopword",
    "innodb_ft_server_stopword_table",
    "ngram_token_size",
];

/// The source's global variables.
pub(crate) struct Variables(pub BTreeMap<String, String>);

impl Variables {
    pub(crate) async fn read(source: &mut Conn) -> Result<Variables> {
        let shown = query(source, "SHOW GLOBAL VARIABLES").await?;
        Ok(Variables(
            shown.iter().map(|row| (cell(row, 0), cell(row, 1))).collect(),
        ))
    }

    /// Returns the value in upper case, or an empty string if the source does not have the variable.
    pub(crate) fn get(&self, name: &str) -> String {
        self.0
            .get(name)
            .map(|value| value.to_uppercase())
            .unwrap_or_default()
    }
}

/// A global variable that has different values on the two servers.
pub(crate) struct SettingDifference {
    pub name: &'static str,
    pub source: String,
    pub local: String,
}

impl fmt::Display for SettingDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SettingDifference { name, source, local } = self;
        write!(f, "{name} is '{source}' on the source and '{local}' here")
    }
}

/// Returns the source's variables under this server's names, with `SYSTEM` replaced by the actual time zone.
async fn effective_values(context: &JobContext, source: &mut Conn) -> Result<BTreeMap<String, String>> {
    let mut values = Variables::read(source).await?.0;
    if let Some(level) = values.remove("tx_isolation") {
        values.insert("transaction_isolation".into(), level);
    }
    let mut system_zone = values.remove("system_time_zone").unwrap_or_default();
    if matches!(context.source.flavor, Flavor::MySql | Flavor::MariaDb) {
        let info = source_info(source).await?;
        values.insert("default_collation_for_utf8mb4".into(), info.utf8mb4_collation);
        system_zone = info.time_zone;
    }
    if let Some(zone) = values.get_mut("time_zone").filter(|zone| *zone == "SYSTEM") {
        let own = context.services.globals.get("system_time_zone");
        if *own != system_zone && (&*own, system_zone.as_str()) != ("UTC", "+00:00") {
            *zone = system_zone;
        }
    }
    Ok(values)
}

/// Returns the value in this server's spelling, if setting it here has the effect that it has on the source.
fn supported_value(name: &str, value: &str) -> Option<String> {
    let (_, variable) = ilmenite_vars::find(name).ok()?;
    let value = variable.normalize(&SetValue::Text(value.into())).ok()?;
    let is_effective = !variable.read_only && variable.effect == VariableEffect::Done;
    (is_effective && !value.clamped).then_some(value.text)
}

/// Returns the differences that this server can adopt, and reports the others.
pub(crate) async fn compare(
    context: &JobContext,
    source: &mut Conn,
    findings: &mut Findings,
) -> Result<Vec<SettingDifference>> {
    let (values, request) = (effective_values(context, source).await?, &context.request);
    let difference = |name: &&'static str| {
        let (source, local) = (values.get(*name)?, context.services.globals.get(name).to_string());
        let source = supported_value(name, source).unwrap_or_else(|| source.clone());
        // A lower limit could only make statements fail.
        let is_within_limit = CAPACITIES.contains(name) && source.parse::<u64>().ok() < local.parse().ok();
        (source != local && !is_within_limit).then_some(SettingDifference { name, source, local })
    };
    let of_accounts = if request.accounts { OF_ACCOUNTS } else { &[] };
    let mut adoptable = Vec::new();
    for found in [ESSENTIAL, SECONDARY, CAPACITIES, of_accounts]
        .concat()
        .iter()
        .filter_map(difference)
    {
        if supported_value(found.name, &found.source).is_some() {
            adoptable.push(found);
        } else if ESSENTIAL.contains(&found.name) {
            findings.obstacle(format!(
                "{found}, and Ilmenite does not support the source's value; change it on the source once \
                 the application does not depend on it"
            ));
        } else {
            findings.warning(format!(
                "{found}, and Ilmenite does not support the source's value; check that the application \
                 does not depend on it"
            ));
        }
    }
    // These variables would run statements for this server's own accounts, or give them privileges.
    let of_logins: &[&str] = if request.accounts {
        &["init_connect", "mandatory_roles"]
    } else {
        &["init_connect"]
    };
    for found in of_logins
        .iter()
        .filter_map(difference)
        .filter(|found| !found.source.is_empty())
    {
        let statement = assignment(found.name, &found.source);
        findings.obstacle(format!(
            "{found}, and is not adopted because it affects every account; run {statement} here, or clear \
             it on the source"
        ));
    }
    let of_fulltext: Vec<_> = OF_FULLTEXT.iter().filter_map(difference).collect();
    let indexes = format!(
        "SELECT 1 FROM information_schema.STATISTICS WHERE INDEX_TYPE = 'FULLTEXT' AND TABLE_SCHEMA IN ({})",
        database_list(context)
    );
    if !of_fulltext.is_empty() && !query(source, &indexes).await?.is_empty() {
        let severity = if request.follow {
            Severity::Error
        } else {
            Severity::Warning
        };
        for found in of_fulltext {
            let statement = assignment(found.name, &found.source);
            findings.add(
                severity,
                "",
                format!(
                    "{found}, so FULLTEXT indexes would find other rows; run {statement} here before their \
                 tables are copied"
                ),
            );
        }
    }
    Ok(adoptable)
}

/// Returns the migrated databases as the elements of an IN list.
pub(crate) fn database_list(context: &JobContext) -> String {
    let names: Vec<String> = context
        .request
        .databases
        .iter()
        .map(|name| literal(name))
        .collect();
    names.join(", ")
}

fn assignment(name: &str, value: &str) -> String {
    match value.parse::<u64>() {
        Ok(number) => format!("SET GLOBAL {name} = {number}"),
        Err(_) => format!("SET GLOBAL {name} = {}", literal(value)),
    }
}

/// Gives this server the source's settings, after storing its own for a revert.
pub(crate) async fn adopt(run: &Run, source: &mut Conn) -> Result<()> {
    let mut findings = Findings::default();
    let differences = compare(&run.context, source, &mut findings).await?;
    findings.refuse_obstacles()?;
    run.update(|job| {
        // A resumed cut-over finds only the differences that remain, and has stored them all.
        if job.switch.former_settings.is_empty() {
            let former = differences
                .iter()
                .map(|it| (it.name.to_owned(), it.local.clone()));
            job.switch.former_settings = former.collect();
        }
    })
    .await?;
    let values: Vec<_> = differences
        .into_iter()
        .map(|it| (it.name.to_owned(), it.source))
        .collect();
    assign(&run.context, &values).await
}

/// Sets global variables of this server.
pub(crate) async fn assign(context: &JobContext, values: &[(String, String)]) -> Result<()> {
    for (name, value) in values {
        context.session().await?.query(&assignment(name, value)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_compared_variable_exists() {
        for name in [ESSENTIAL, SECONDARY, OF_ACCOUNTS, OF_FULLTEXT].concat() {
            assert!(ilmenite_vars::find(name).is_ok(), "{name}");
        }
    }
}
