//! The result of SHOW REPLICA STATUS, which has the columns of MySQL 8.4 in their order.

use ilmenite_session::rowset::{RowSet, text_column, uint_column};
use ilmenite_types::Datum;

use crate::options::TlsMode;
use crate::position::Position;
use crate::state::{ChannelConfig, ChannelError, Until};
use crate::status::{ReceiverState, Status};

/// The declared length of the text columns.
const TEXT_CHARS: i32 = 16_383;

enum Value {
    Text(String),
    Number(Option<u64>),
}

fn text(value: impl Into<String>) -> Value {
    Value::Text(value.into())
}

fn number(value: impl Into<u64>) -> Value {
    Value::Number(Some(value.into()))
}

fn yes_or_no(is_yes: bool) -> Value {
    text(if is_yes { "Yes" } else { "No" })
}

/// Builds the result, which has no row if there is no `status`. With `old_names`, the columns have the names
/// of SHOW SLAVE STATUS.
pub fn status_rows(status: Option<&Status>, old_names: bool) -> RowSet {
    let unconfigured = Status::default();
    let of = status.unwrap_or(&unconfigured);
    let mut values = position_columns(of);
    values.extend(remaining_columns(of));
    let columns = values.iter().map(|(name, value)| {
        let name = if old_names {
            old_name(name)
        } else {
            (*name).to_owned()
        };
        match value {
            Value::Text(_) => text_column(&name, TEXT_CHARS),
            Value::Number(_) => uint_column(&name),
        }
    });
    let mut result = RowSet::new(columns.collect());
    if status.is_some() {
        let datums = values.into_iter().map(|(_, value)| match value {
            Value::Text(text) => Datum::text(text),
            Value::Number(number) => number.map_or(Datum::Null, Datum::UInt),
        });
        result.rows.push(datums.collect());
    }
    result
}

fn old_name(name: &str) -> String {
    match name {
        "Get_Source_public_key" => "Get_master_public_key".into(),
        _ => name.replace("Source", "Master").replace("Replica_", "Slave_"),
    }
}

fn error_code(error: &Option<ChannelError>) -> Value {
    number(error.as_ref().map_or(0, |error| error.code))
}

fn error_message(error: &Option<ChannelError>) -> Value {
    text(error.as_ref().map_or("", |error| error.message.as_str()))
}

/// Formats the time of an error as MySQL does, in UTC.
fn error_time(error: &Option<ChannelError>) -> Value {
    let time = error
        .as_ref()
        .and_then(|it| jiff::Timestamp::from_second(it.unix_seconds).ok());
    text(time.map_or_else(String::new, |time| time.strftime("%y%m%d %H:%M:%S").to_string()))
}

fn tables(names: &[(String, String)]) -> Value {
    let names: Vec<String> = names
        .iter()
        .map(|(database, table)| format!("{database}.{table}"))
        .collect();
    text(names.join(","))
}

/// Returns the columns up to `Until_Log_Pos`.
fn position_columns(status: &Status) -> Vec<(&'static str, Value)> {
    let ChannelConfig {
        options,
        filter,
        until,
        ..
    } = &status.config;
    let (state, running) = match status.receiver {
        ReceiverState::Stopped => ("", "No"),
        ReceiverState::Connecting => ("Connecting to source", "Connecting"),
        ReceiverState::Running => ("Waiting for source to send event", "Yes"),
        ReceiverState::SpoolFull => (
            "Waiting for the replica SQL thread to free relay log space",
            "Yes",
        ),
    };
    let nowhere = Position::default();
    let (condition, target) = match until {
        None => ("None", &nowhere),
        Some(Until::BeforeGtids(_)) => ("SQL_BEFORE_GTIDS", &nowhere),
        Some(Until::Reached(target)) if target.has_gtids() => ("SQL_AFTER_GTIDS", &nowhere),
        Some(Until::Reached(target)) => ("Source", target),
    };
    vec![
        ("Replica_IO_State", text(state)),
        ("Source_Host", text(&options.host)),
        ("Source_User", text(&options.user)),
        ("Source_Port", number(options.port)),
        ("Connect_Retry", number(options.connect_retry_seconds)),
        ("Source_Log_File", text(&status.received.file)),
        ("Read_Source_Log_Pos", number(status.received.offset)),
        ("Relay_Log_File", text("")),
        ("Relay_Log_Pos", number(0u64)),
        ("Relay_Source_Log_File", text(&status.applied.file)),
        ("Replica_IO_Running", text(running)),
        ("Replica_SQL_Running", yes_or_no(status.applier_running)),
        ("Replicate_Do_DB", text(filter.do_databases.join(","))),
        ("Replicate_Ignore_DB", text(filter.ignore_databases.join(","))),
        ("Replicate_Do_Table", tables(&filter.do_tables)),
        ("Replicate_Ignore_Table", tables(&filter.ignore_tables)),
        ("Replicate_Wild_Do_Table", text(filter.wild_do_tables.join(","))),
        (
            "Replicate_Wild_Ignore_Table",
            text(filter.wild_ignore_tables.join(",")),
        ),
        ("Last_Errno", error_code(&status.applier_error)),
        ("Last_Error", error_message(&status.applier_error)),
        ("Skip_Counter", number(status.skips_next)),
        ("Exec_Source_Log_Pos", number(status.applied.offset)),
        ("Relay_Log_Space", number(status.spool_bytes)),
        ("Until_Condition", text(condition)),
        ("Until_Log_File", text(&target.file)),
        ("Until_Log_Pos", number(target.offset)),
    ]
}

fn remaining_columns(status: &Status) -> Vec<(&'static str, Value)> {
    let (options, source) = (&status.config.options, status.source.as_ref());
    let applier_state = match &status.wait_reason {
        _ if !status.applier_running => String::new(),
        Some(reason) => reason.clone(),
        None if status.spool_bytes > 0 => "Applying batch of row changes".into(),
        None => "Replica has read all relay log; waiting for more updates".into(),
    };
    vec![
        (
            "Source_SSL_Allowed",
            yes_or_no(options.tls.mode != TlsMode::Disabled),
        ),
        ("Source_SSL_CA_File", text(&options.tls.ca)),
        ("Source_SSL_CA_Path", text("")),
        ("Source_SSL_Cert", text(&options.tls.cert)),
        ("Source_SSL_Cipher", text("")),
        ("Source_SSL_Key", text(&options.tls.key)),
        ("Seconds_Behind_Source", Value::Number(status.lag_seconds)),
        (
            "Source_SSL_Verify_Server_Cert",
            yes_or_no(options.tls.mode == TlsMode::VerifyIdentity),
        ),
        ("Last_IO_Errno", error_code(&status.receiver_error)),
        ("Last_IO_Error", error_message(&status.receiver_error)),
        ("Last_SQL_Errno", error_code(&status.applier_error)),
        ("Last_SQL_Error", error_message(&status.applier_error)),
        ("Replicate_Ignore_Server_Ids", text("")),
        (
            "Source_Server_Id",
            number(source.map_or(0, |source| source.server_id)),
        ),
        (
            "Source_UUID",
            text(source.map_or("", |source| source.uuid.as_str())),
        ),
        ("Source_Info_File", text("")),
        ("SQL_Delay", number(0u64)),
        ("SQL_Remaining_Delay", Value::Number(None)),
        ("Replica_SQL_Running_State", text(applier_state)),
        ("Source_Retry_Count", number(options.retry_count)),
        ("Source_Bind", text("")),
        ("Last_IO_Error_Timestamp", error_time(&status.receiver_error)),
        ("Last_SQL_Error_Timestamp", error_time(&status.applier_error)),
        ("Source_SSL_Crl", text("")),
        ("Source_SSL_Crlpath", text("")),
        ("Retrieved_Gtid_Set", text(status.received.gtid_text())),
        ("Executed_Gtid_Set", text(status.applied.gtid_text())),
        ("Auto_Position", number(options.auto_position)),
        ("Replicate_Rewrite_DB", text("")),
        ("Channel_Name", text("")),
        ("Source_TLS_Version", text("")),
        ("Source_public_key_path", text("")),
        ("Get_Source_public_key", number(options.get_public_key)),
        ("Network_Namespace", text("")),
    ]
}
