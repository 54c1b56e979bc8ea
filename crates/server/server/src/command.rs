//! The command codes of the MySQL protocol, and the status variable that counts each command.

use ilmenite_session::Counter;

pub(crate) const QUIT: u8 = 0x01;
pub(crate) const INIT_DB: u8 = 0x02;
pub(crate) const QUERY: u8 = 0x03;
pub(crate) const FIELD_LIST: u8 = 0x04;
pub(crate) const REFRESH: u8 = 0x07;
pub(crate) const SHUTDOWN: u8 = 0x08;
pub(crate) const STATISTICS: u8 = 0x09;
pub(crate) const PROCESS_INFO: u8 = 0x0a;
pub(crate) const PROCESS_KILL: u8 = 0x0c;
pub(crate) const DEBUG: u8 = 0x0d;
pub(crate) const PING: u8 = 0x0e;
pub(crate) const CHANGE_USER: u8 = 0x11;
pub(crate) const BINLOG_DUMP: u8 = 0x12;
pub(crate) const REGISTER_REPLICA: u8 = 0x15;
pub(crate) const STMT_PREPARE: u8 = 0x16;
pub(crate) const STMT_EXECUTE: u8 = 0x17;
pub(crate) const STMT_SEND_LONG_DATA: u8 = 0x18;
pub(crate) const STMT_CLOSE: u8 = 0x19;
pub(crate) const STMT_RESET: u8 = 0x1a;
pub(crate) const SET_OPTION: u8 = 0x1b;
pub(crate) const STMT_FETCH: u8 = 0x1c;
pub(crate) const BINLOG_DUMP_GTID: u8 = 0x1e;
pub(crate) const RESET_CONNECTION: u8 = 0x1f;

// The flags of `COM_REFRESH` that select state which the server has.
const REFRESH_LOGS: u8 = 2;
const REFRESH_HOSTS: u8 = 8;
const REFRESH_STATUS: u8 = 16;

/// Returns the counter of a command. A command that runs SQL text has none, because each of its statements is
/// counted.
pub(crate) fn counter(command: u8) -> Option<Counter> {
    Some(match command {
        INIT_DB => Counter::Com_change_db,
        FIELD_LIST => Counter::Com_show_fields,
        STATISTICS => Counter::Com_show_status,
        DEBUG | PING | CHANGE_USER | RESET_CONNECTION | BINLOG_DUMP | BINLOG_DUMP_GTID => {
            Counter::Com_admin_commands
        }
        STMT_PREPARE => Counter::Com_stmt_prepare,
        STMT_EXECUTE => Counter::Com_stmt_execute,
        STMT_SEND_LONG_DATA => Counter::Com_stmt_send_long_data,
        STMT_CLOSE => Counter::Com_stmt_close,
        STMT_RESET => Counter::Com_stmt_reset,
        SET_OPTION => Counter::Com_set_option,
        STMT_FETCH => Counter::Com_stmt_fetch,
        _ => return None,
    })
}

/// Returns the SQL statement that an administrative command stands for.
pub(crate) fn equivalent_statement(command: u8, payload: &[u8]) -> Option<String> {
    Some(match (command, payload) {
        (REFRESH, [flags, ..]) => {
            let target = |flag: u8, name| if flags & flag == 0 { "" } else { name };
            let (logs, hosts, status) = (
                target(REFRESH_LOGS, ", LOGS"),
                target(REFRESH_HOSTS, ", HOSTS"),
                target(REFRESH_STATUS, ", STATUS"),
            );
            format!("FLUSH PRIVILEGES{logs}{hosts}{status}")
        }
        (SHUTDOWN, _) => "SHUTDOWN".to_owned(),
        (PROCESS_INFO, _) => "SHOW PROCESSLIST".to_owned(),
        (PROCESS_KILL, _) => format!("KILL {}", u32::from_le_bytes(*payload.first_chunk()?)),
        _ => return None,
    })
}
