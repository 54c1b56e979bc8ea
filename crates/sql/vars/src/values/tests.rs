use super::*;
use crate::kind::VariableEffect;

#[test]
fn variables_are_sorted_and_have_valid_defaults() {
    for pair in VARIABLES.windows(2) {
        assert!(
            pair[0].name < pair[1].name,
            "{} before {}",
            pair[0].name,
            pair[1].name
        );
    }
    for def in VARIABLES.iter() {
        if def.default.is_empty() || def.read_only {
            continue;
        }
        let normalized = def
            .normalize(&SetValue::Text(def.default.into()))
            .unwrap_or_else(|e| panic!("{}: {e}", def.name));
        assert!(
            normalized.text.eq_ignore_ascii_case(def.default) && !normalized.clamped,
            "{}: {} became {}",
            def.name,
            def.default,
            normalized.text
        );
    }
}

/// Returns the source code of all crates that read variables, excluding the variable definitions and tests.
fn sources() -> String {
    let crates = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut dirs = vec![
        crates.join("sql/auth/src"),
        crates.join("sql/explain/src"),
        crates.join("sql/vars/src"),
        crates.join("sql/session/src"),
        crates.join("sql/infoschema/src"),
        crates.join("replication/source/src"),
        crates.join("replication/replica/src"),
        crates.join("sql/translate/src"),
        crates.join("server/frontend/src"),
        crates.join("server/transfer/src"),
        crates.join("language/expr/src"),
        crates.join("server/server/src"),
    ];
    let mut text = String::new();
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_str().unwrap().to_owned();
            if path.is_dir() && name != "tests" {
                dirs.push(path);
            } else if name.ends_with(".rs")
                && name != "tests.rs"
                && !["table.rs", "tidb.rs"].contains(&name.as_str())
            {
                let code = std::fs::read_to_string(path).unwrap();
                text.push_str(code.split("mod tests {").next().unwrap());
            }
        }
    }
    text
}

/// A settable variable that no code reads must be marked as having no effect. Otherwise it would mislead the
/// user who sets it.
#[test]
fn settable_variables_are_read_by_code_or_marked_as_ignored() {
    // The code names these only to report the binary log's own settings instead of the stored values.
    let overridden = [
        "binlog_format",
        "binlog_row_image",
        "enforce_gtid_consistency",
        "gtid_mode",
    ];
    let sources = sources();
    let quoted: std::collections::HashSet<&str> = sources.split('"').collect();
    for def in VARIABLES
        .iter()
        .filter(|def| !def.read_only && def.alias_of.is_none())
    {
        let read = quoted.contains(def.name) && !overridden.contains(&def.name);
        assert_eq!(
            read,
            def.effect == VariableEffect::Done,
            "{}: {:?}",
            def.name,
            def.effect
        );
    }
}

#[test]
fn variables_that_clients_query_exist() {
    for name in [
        "auto_increment_increment",
        "auto_increment_offset",
        "autocommit",
        "character_set_client",
        "character_set_connection",
        "character_set_results",
        "character_set_server",
        "character_set_database",
        "character_set_system",
        "collation_connection",
        "collation_server",
        "collation_database",
        "default_storage_engine",
        "foreign_key_checks",
        "hostname",
        "init_connect",
        "interactive_timeout",
        "license",
        "lower_case_table_names",
        "max_allowed_packet",
        "net_buffer_length",
        "net_write_timeout",
        "performance_schema",
        "port",
        "read_only",
        "session_track_gtids",
        "session_track_schema",
        "session_track_state_change",
        "session_track_system_variables",
        "session_track_transaction_info",
        "socket",
        "sql_auto_is_null",
        "sql_log_bin",
        "sql_mode",
        "sql_notes",
        "sql_quote_show_create",
        "sql_select_limit",
        "system_time_zone",
        "time_zone",
        "transaction_isolation",
        "tx_isolation",
        "transaction_read_only",
        "tx_read_only",
        "unique_checks",
        "version",
        "version_comment",
        "version_compile_machine",
        "version_compile_os",
        "wait_timeout",
        "query_cache_size",
        "query_cache_type",
        "tidb_cloud_storage_uri",
        "tidb_enable_dist_task",
        "tidb_ddl_enable_fast_reorg",
        "tidb_ddl_reorg_worker_cnt",
        "tidb_ddl_reorg_batch_size",
        "tidb_ddl_reorg_max_write_speed",
        "tidb_ddl_disk_quota",
        "tidb_ddl_error_count_limit",
        "tidb_ddl_reorg_priority",
        "tidb_service_scope",
        "tidb_max_dist_task_nodes",
        "tidb_enable_metadata_lock",
        "tidb_enable_ddl",
        "tidb_stats_update_during_ddl",
        "tidb_enable_fast_table_check",
        "tidb_enable_global_index",
        "tidb_ddl_flashback_concurrency",
        "tidb_schema_cache_size",
        "ilmenite_ddl_memory_budget",
        "ilmenite_ddl_verify",
    ] {
        assert!(find(name).is_ok(), "{name}");
    }
    assert_eq!(find("no_such").map_err(|e| e.code).err(), Some(1193));
}

#[test]
fn global_changes_do_not_affect_existing_sessions() {
    let globals = Globals::new(&[("version", "8.0.36-x".into())]);
    let mut session = SessionVars::new(&globals);
    let (at, def) = find("TX_ISOLATION").unwrap();
    assert_eq!(def.name, "transaction_isolation");
    globals.set_local(at, "READ-COMMITTED");
    assert_eq!(session.isolation, Isolation::RepeatableRead);
    assert_eq!(
        &*session.get(&globals, "tx_isolation", Scope::Global).unwrap(),
        "READ-COMMITTED"
    );
    session.set(at, "SERIALIZABLE");
    assert_eq!(session.isolation, Isolation::Serializable);
    assert_eq!(SessionVars::new(&globals).isolation, Isolation::ReadCommitted);
    assert_eq!(
        session
            .get(&globals, "version", Scope::Session)
            .map_err(|e| e.code),
        Err(1238)
    );
    globals.load_stored([("autocommit", "OFF")]);
    let later = SessionVars::new(&globals);
    assert_eq!(
        (later.autocommit, later.isolation),
        (false, Isolation::RepeatableRead)
    );
    assert_eq!(&*globals.get("version"), "8.0.36-x");
}

#[test]
fn values_are_validated_and_clamped() {
    let normalize = |name: &str, value: SetValue| find(name).unwrap().1.normalize(&value);
    assert_eq!(normalize("autocommit", SetValue::Int(1)).unwrap().text, "ON");
    assert_eq!(
        normalize("autocommit", SetValue::Int(2))
            .map(|n| n.text)
            .map_err(|e| e.code),
        Err(1231)
    );
    let cut = normalize("tidb_ddl_reorg_batch_size", SetValue::Int(1)).unwrap();
    assert_eq!((cut.text.as_str(), cut.clamped), ("32", true));
    assert_eq!(
        normalize("tidb_ddl_reorg_worker_cnt", SetValue::Text("x".into()))
            .map(|n| n.text)
            .map_err(|e| e.code),
        Err(1232)
    );
    assert_eq!(
        normalize("tidb_ddl_reorg_max_write_speed", SetValue::Text("64MiB".into()))
            .unwrap()
            .text,
        "67108864"
    );
    assert_eq!(
        normalize("time_zone", SetValue::Text("+2:00".into()))
            .unwrap()
            .text,
        "+02:00"
    );
    assert_eq!(
        normalize("time_zone", SetValue::Text("Nowhere/X".into()))
            .map(|n| n.text)
            .map_err(|e| e.code),
        Err(1298)
    );
    assert_eq!(
        normalize("character_set_results", SetValue::Null).unwrap().text,
        ""
    );
    assert_eq!(
        normalize("ilmenite_ddl_verify", SetValue::Text("FULL".into()))
            .unwrap()
            .text,
        "full"
    );
    assert_eq!(
        normalize("tidb_service_scope", SetValue::Text("a b".into()))
            .map(|n| n.text)
            .map_err(|e| e.code),
        Err(1231)
    );
}
