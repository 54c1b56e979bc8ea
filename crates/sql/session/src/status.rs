//! The counters behind SHOW STATUS.
//!
//! Each session increments its own [`StatusCounters`], so that statements on different CPUs share no cache
//! line. The registry adds them up when the node's totals are read.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, code};

macro_rules! counters {
    (session { $($session:ident)* } node { $($node:ident)* }) => {
        /// A status variable that counts events. A variant has the variable's name, which is MySQL's name if
        /// MySQL has such a variable.
        #[allow(non_camel_case_types)]
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Counter {
            $($session,)*
            $($node,)*
        }

        impl Counter {
            /// All counters with their names.
            pub const ALL: &[(Counter, &str)] = &[
                $((Counter::$session, stringify!($session)),)*
                $((Counter::$node, stringify!($node)),)*
            ];

            /// Returns whether each session has its own value, in addition to the node's total.
            pub fn has_session_value(self) -> bool {
                !matches!(self, $(Counter::$node)|*)
            }
        }
    };
}

counters! {
    session {
        Bytes_received Bytes_sent Com_admin_commands Com_alter_db Com_alter_event Com_alter_function
        Com_alter_instance Com_alter_procedure Com_alter_table Com_alter_user Com_alter_user_default_role
        Com_analyze Com_backup Com_begin Com_call_procedure Com_change_db Com_check Com_checksum Com_commit
        Com_create_db Com_create_event Com_create_function Com_create_index Com_create_procedure
        Com_create_role Com_create_sequence Com_create_table Com_create_trigger Com_create_user
        Com_create_view Com_dealloc_sql Com_delete Com_do Com_drop_db Com_drop_event Com_drop_function
        Com_drop_index Com_drop_procedure Com_drop_role Com_drop_sequence Com_drop_table Com_drop_trigger
        Com_drop_user Com_drop_view Com_execute_sql Com_explain Com_export Com_flush Com_grant Com_grant_roles
        Com_import Com_insert Com_insert_select Com_kill Com_load Com_lock_tables Com_optimize Com_other
        Com_prepare_sql Com_recover Com_release_savepoint Com_rename_table Com_rename_user Com_repair
        Com_replace Com_replace_select Com_reset Com_revoke Com_revoke_all Com_revoke_roles Com_rollback
        Com_rollback_to_savepoint Com_savepoint Com_select Com_set_option Com_show_create_event
        Com_show_create_func Com_show_create_proc Com_show_create_table Com_show_create_trigger
        Com_show_databases Com_show_events Com_show_fields Com_show_function_status Com_show_grants
        Com_show_keys Com_show_other Com_show_procedure_status Com_show_processlist Com_show_status
        Com_show_table_status Com_show_tables Com_show_triggers Com_show_variables Com_show_warnings
        Com_shutdown Com_stmt_close Com_stmt_execute Com_stmt_fetch Com_stmt_prepare Com_stmt_reset
        Com_stmt_send_long_data Com_truncate Com_unlock_tables Com_update Ilmenite_errors_bug
        Ilmenite_errors_cancelled Ilmenite_errors_permanent Ilmenite_errors_resource Ilmenite_errors_transient
        Ilmenite_errors_user Innodb_deadlocks Innodb_rows_deleted Innodb_rows_inserted Innodb_rows_read
        Innodb_rows_updated Max_execution_time_exceeded Questions Rows_sent Slow_queries
    }
    node {
        Aborted_clients Aborted_connects Connection_errors_max_connections Connections Flush_commands
        Ilmenite_logins_refused Ilmenite_slow_log_dropped Ssl_accepts
    }
}

/// The counter for each class of the errors that clients receive.
pub const ERROR_COUNTERS: [(ErrorClass, Counter); 6] = [
    (ErrorClass::Bug, Counter::Ilmenite_errors_bug),
    (ErrorClass::Cancelled, Counter::Ilmenite_errors_cancelled),
    (ErrorClass::Permanent, Counter::Ilmenite_errors_permanent),
    (ErrorClass::Resource, Counter::Ilmenite_errors_resource),
    (ErrorClass::Transient, Counter::Ilmenite_errors_transient),
    (ErrorClass::User, Counter::Ilmenite_errors_user),
];

/// One value for each [`Counter`].
pub struct StatusCounters([AtomicU64; Counter::ALL.len()]);

impl Default for StatusCounters {
    fn default() -> Self {
        StatusCounters(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl StatusCounters {
    pub fn get(&self, counter: Counter) -> u64 {
        self.0[counter as usize].load(Relaxed)
    }

    pub fn add(&self, counter: Counter, amount: u64) {
        if amount > 0 {
            self.0[counter as usize].fetch_add(amount, Relaxed);
        }
    }

    pub fn increment(&self, counter: Counter) {
        self.add(counter, 1);
    }

    /// Counts an error that is sent to the client.
    pub fn count_error(&self, error: &Error) {
        if let Some((_, counter)) = ERROR_COUNTERS.iter().find(|(class, _)| *class == error.class()) {
            self.increment(*counter);
        }
        match error.code {
            // A deadlock of row locks was counted when it was detected, because it may not reach the client.
            code::deadlock if !error.is_row_lock_deadlock() && !error.is_signalled() => {
                self.increment(Counter::Innodb_deadlocks)
            }
            code::max_execution_time => self.increment(Counter::Max_execution_time_exceeded),
            _ => {}
        }
    }

    pub(crate) fn add_to(&self, totals: &StatusCounters) {
        for (counter, _) in Counter::ALL {
            totals.add(*counter, self.get(*counter));
        }
    }

    /// Adds the values to `totals` and resets them, without losing a concurrent increment.
    pub(crate) fn move_to(&self, totals: &StatusCounters) {
        for (counter, _) in Counter::ALL {
            totals.add(*counter, self.0[*counter as usize].swap(0, Relaxed));
        }
    }
}
