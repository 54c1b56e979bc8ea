//! The table of all error codes, each with its SQLSTATE, class, message and advice for the user. A code for
//! which MySQL has several messages has one row per message.

use std::fmt::Display;

use ilmenite_base::ErrorClass;

use crate::Error;

/// One row of the error table.
#[derive(Debug, Clone, Copy)]
pub struct CodeInfo {
    pub code: u16,
    pub sqlstate: [u8; 5],
    pub class: ErrorClass,
    /// The message template, with `{name}` placeholders for its arguments.
    pub message: &'static str,
    /// Advice that tells the user how to resolve the error. It is published in the error reference.
    pub way_out: &'static str,
}

macro_rules! codes {
    ($($name:ident($($arg:ident),*) = $code:literal $state:literal $class:ident $text:literal, $way_out:literal;)*) => {
        /// All errors, sorted by code.
        pub const CODES: &[CodeInfo] = &[$(CodeInfo {
            code: $code,
            sqlstate: *$state,
            class: ErrorClass::$class,
            message: $text,
            way_out: $way_out,
        }),*];

        /// The error codes as constants, named after their constructors.
        #[allow(non_upper_case_globals)]
        pub mod code {
            $(pub const $name: u16 = $code;)*
        }

        impl Error {
            $(
                #[doc = concat!(stringify!($code), ": `", $text, "`. ", $way_out)]
                pub fn $name($($arg: impl Display),*) -> Self {
                    Error {
                        code: $code,
                        sqlstate: *$state,
                        message: format!($text $(, $arg = $arg)*),
                        class: ErrorClass::$class,
                    }
                }
            )*
        }
    };
}

codes! {
    cannot_stat(file, errno) = 13 b"HY000" User "Can't get stat of '{file}' (OS errno {errno})",
        "Check that the path exists and that the server has permission to read it.";
    database_exists(name) = 1007 b"HY000" User "Can't create database '{name}'; database exists",
        "Choose another name, or use CREATE DATABASE IF NOT EXISTS.";
    drop_unknown_database(name) = 1008 b"HY000" User "Can't drop database '{name}'; database doesn't exist",
        "Check the name with SHOW DATABASES, or use DROP DATABASE IF EXISTS.";
    disk_full(detail) = 1021 b"HY000" Resource "Disk full ({detail}); free some space, then try again",
        "Free disk space, or move the data or temporary directory to another disk.";
    too_many_connections() = 1040 b"08004" Resource "Too many connections",
        "Close idle connections or raise max_connections.";
    db_access_denied(user, host, db) = 1044 b"42000" User "Access denied for user '{user}'@'{host}' to database '{db}'",
        "Ask an administrator to grant the user privileges on the database.";
    account_gone(user, host) = 1045 b"28000" User "Access denied for user '{user}'@'{host}': the account was dropped or locked",
        "Connect as another user.";
    access_denied(user, host, using) = 1045 b"28000" User "Access denied for user '{user}'@'{host}' (using password: {using})",
        "Check the user name and password.";
    no_database_selected() = 1046 b"3D000" User "No database selected",
        "Select a database with USE, or qualify the table name as database.table.";
    unknown_command() = 1047 b"08S01" User "Unknown command",
        "The client sent a protocol command that the server does not support.";
    column_cannot_be_null(column) = 1048 b"23000" User "Column '{column}' cannot be null",
        "Give the column a value.";
    unknown_database(db) = 1049 b"42000" User "Unknown database '{db}'",
        "Check the name with SHOW DATABASES, or create the database.";
    table_exists(table) = 1050 b"42S01" User "Table '{table}' already exists",
        "Choose another name, or use CREATE TABLE IF NOT EXISTS.";
    unknown_table_drop(table) = 1051 b"42S02" User "Unknown table '{table}'",
        "Check the name with SHOW TABLES, or use DROP TABLE IF EXISTS.";
    ambiguous_column(column, clause) = 1052 b"23000" User "Column '{column}' in {clause} is ambiguous",
        "Qualify the column name as table.column.";
    server_shutdown() = 1053 b"08S01" Transient "Server shutdown in progress",
        "Reconnect later, or connect to another node.";
    unknown_column(column, clause) = 1054 b"42S22" User "Unknown column '{column}' in '{clause}'",
        "Check the spelling (SHOW COLUMNS).";
    not_in_group_by(number, clause, column) = 1055 b"42000" User "Expression #{number} of {clause} is not in GROUP BY clause and contains nonaggregated column '{column}' which is not functionally dependent on columns in GROUP BY clause; this is incompatible with sql_mode=only_full_group_by",
        "Add the column to GROUP BY, aggregate it, or use ANY_VALUE(column).";
    wrong_group_field(expr) = 1056 b"42000" User "Can't group on '{expr}'",
        "Remove the aggregate function from GROUP BY.";
    identifier_too_long(name) = 1059 b"42000" User "Identifier name '{name}' is too long",
        "Use a name of at most 64 characters.";
    duplicate_column(column) = 1060 b"42S21" User "Duplicate column name '{column}'",
        "Give each column a unique name.";
    duplicate_key_name(name) = 1061 b"42000" User "Duplicate key name '{name}'",
        "Choose another index name, or use ADD INDEX IF NOT EXISTS.";
    duplicate_entry(entry, key) = 1062 b"23000" User "Duplicate entry '{entry}' for key '{key}'",
        "Another row already has this value in the unique key. Change the value, or drop the key.";
    wrong_column_spec(column) = 1063 b"42000" User "Incorrect column specifier for column '{column}'",
        "Remove the attribute that is not valid for the column's type, or change the type.";
    syntax(near) = 1064 b"42000" User "You have an error in your SQL syntax; check the manual that corresponds to your MySQL server version for the right syntax to use {near}",
        "Correct the statement at the position that the message shows.";
    empty_query() = 1065 b"42000" User "Query was empty",
        "Send a non-empty statement.";
    not_unique_table(name) = 1066 b"42000" User "Not unique table/alias: '{name}'",
        "Give each table in the statement a unique alias.";
    invalid_default(column) = 1067 b"42000" User "Invalid default value for '{column}'",
        "Specify a default value that is valid for the column's type.";
    multiple_primary_key() = 1068 b"42000" User "Multiple primary key defined",
        "Define only one primary key for the table.";
    too_many_keys(max) = 1069 b"42000" User "Too many keys specified; max {max} keys allowed",
        "Drop indexes that are not used.";
    too_many_key_parts(max) = 1070 b"42000" User "Too many key parts specified; max {max} parts allowed",
        "Index fewer columns.";
    key_too_long(max) = 1071 b"42000" User "Specified key was too long; max key length is {max} bytes",
        "Index only a prefix of the column, as in col(n).";
    key_column_missing(column) = 1072 b"42000" User "Key column '{column}' doesn't exist in table",
        "Check the spelling (SHOW COLUMNS).";
    column_too_long(column, max) = 1074 b"42000" User "Column length too big for column '{column}' (max = {max}); use BLOB or TEXT instead",
        "Use TEXT or BLOB.";
    wrong_auto_key() = 1075 b"42000" User "Incorrect table definition; there can be only one auto column and it must be defined as a key",
        "Define at most one AUTO_INCREMENT column, and index that column.";
    wrong_field_terminators() = 1083 b"42000" User "Field separator argument is not what is expected; check the manual",
        "Specify a single character for ENCLOSED BY and for ESCAPED BY.";
    wrong_sub_key() = 1089 b"HY000" User "Incorrect prefix key; the used key part isn't a string, the used length is longer than the key part, or the storage engine doesn't support unique prefix keys",
        "Use a prefix only on a string column, and make it shorter than the column.";
    cant_remove_all_columns() = 1090 b"42000" User "You can't delete all columns with ALTER TABLE; use DROP TABLE instead",
        "Use DROP TABLE.";
    cant_drop(name) = 1091 b"42000" User "Can't DROP '{name}'; check that column/key exists",
        "Check the name (SHOW CREATE TABLE).";
    no_such_thread(id) = 1094 b"HY000" User "Unknown thread id: {id}",
        "List the connection IDs with SHOW PROCESSLIST.";
    kill_denied(id) = 1095 b"HY000" User "You are not owner of thread {id}",
        "Only the connection's own user or an administrator can kill it.";
    no_tables_used() = 1096 b"HY000" User "No tables used",
        "Add a FROM clause, or select expressions instead of an asterisk.";
    too_big_set(column) = 1097 b"HY000" User "Too many strings for column {column} and SET",
        "Define at most 64 members for a SET column.";
    table_not_locked_for_write(table) = 1099 b"HY000" User "Table '{table}' was locked with a READ lock and can't be updated",
        "Lock the table with LOCK TABLES … WRITE, or run UNLOCK TABLES.";
    table_not_locked(table) = 1100 b"HY000" User "Table '{table}' was not locked with LOCK TABLES",
        "Include the table in LOCK TABLES, or run UNLOCK TABLES.";
    blob_cant_have_default(column) = 1101 b"42000" User "BLOB, TEXT, GEOMETRY or JSON column '{column}' can't have a default value",
        "Remove the default value.";
    wrong_db_name(name) = 1102 b"42000" User "Incorrect database name '{name}'",
        "Choose a name of 1 to 64 characters without a trailing space.";
    wrong_table_name(name) = 1103 b"42000" User "Incorrect table name '{name}'",
        "Choose a name of 1 to 64 characters without a trailing space.";
    too_many_rows_to_join() = 1104 b"42000" User "The SELECT would examine more than MAX_JOIN_SIZE rows; check your WHERE and use SET SQL_BIG_SELECTS=1 or SET MAX_JOIN_SIZE=# if the SELECT is okay",
        "Make the WHERE clause more selective, or raise max_join_size.";
    long_data_too_long() = 1105 b"HY000" Permanent "Parameter of prepared statement which is set through mysql_send_long_data() is longer than 'max_allowed_packet' bytes",
        "Send a smaller value, or raise max_allowed_packet.";
    client_certificates_unchecked() = 1105 b"HY000" Permanent "Cannot require a client certificate for the account: this server is not configured to verify client certificates",
        "Start the server with --tls-ca, or use REQUIRE SSL instead.";
    unknown(message) = 1105 b"HY000" Permanent "{message}",
        "See the message for the cause.";
    unknown_table(table, clause) = 1109 b"42S02" User "Unknown table '{table}' in {clause}",
        "Add the table to the FROM clause, or correct its name.";
    field_specified_twice(column) = 1110 b"42000" User "Column '{column}' specified twice",
        "List the column only once.";
    invalid_group_func() = 1111 b"HY000" User "Invalid use of group function",
        "Use aggregate functions only in the select list, HAVING or ORDER BY.";
    table_must_have_columns() = 1113 b"42000" User "A table must have at least 1 column",
        "Define at least one column.";
    unknown_charset(charset) = 1115 b"42000" User "Unknown character set: '{charset}'",
        "List the supported character sets with SHOW CHARACTER SET.";
    too_many_columns() = 1117 b"HY000" User "Too many columns",
        "Define at most 1017 columns in a table.";
    row_too_big(max) = 1118 b"42000" User "Row size too large. The maximum row size for the used table type, not counting BLOBs, is {max}. This includes storage overhead, check the manual. You have to change some columns to TEXT or BLOBs",
        "Use TEXT or BLOB.";
    column_count_mismatch(row) = 1136 b"21S01" User "Column count doesn't match value count at row {row}",
        "Supply exactly one value for each column.";
    invalid_use_of_null() = 1138 b"22004" User "Invalid use of NULL value",
        "Replace the existing NULL values first.";
    mix_of_group_func(number, clause, column) = 1140 b"42000" User "In aggregated query without GROUP BY, expression #{number} of {clause} contains nonaggregated column '{column}'; this is incompatible with sql_mode=only_full_group_by",
        "Add GROUP BY, or aggregate the column.";
    no_such_grant(user, host) = 1141 b"42000" User "There is no such grant defined for user '{user}' on host '{host}'",
        "List the account's privileges with SHOW GRANTS.";
    table_access_denied(command, user, host, table) = 1142 b"42000" User "{command} command denied to user '{user}'@'{host}' for table '{table}'",
        "Ask an administrator to grant the privilege.";
    column_access_denied(command, user, host, column, table) = 1143 b"42000" User "{command} command denied to user '{user}'@'{host}' for column '{column}' in table '{table}'",
        "Ask an administrator to grant the privilege.";
    illegal_grant() = 1144 b"42000" User "Illegal GRANT/REVOKE command; please consult the manual to see which privileges can be used",
        "Use only privileges that apply at this level (see SHOW PRIVILEGES).";
    no_such_table(db, table) = 1146 b"42S02" User "Table '{db}.{table}' doesn't exist",
        "Check the spelling (SHOW TABLES).";
    no_such_table_grant(user, host, table) = 1147 b"42000" User "There is no such grant defined for user '{user}' on host '{host}' on table '{table}'",
        "List the account's privileges with SHOW GRANTS.";
    packet_too_large() = 1153 b"08S01" User "Got a packet bigger than 'max_allowed_packet' bytes",
        "Send a smaller statement, or raise max_allowed_packet.";
    packets_out_of_order() = 1156 b"08S01" User "Got packets out of order",
        "The connection is no longer usable. Reconnect.";
    wrong_column_name(name) = 1166 b"42000" User "Incorrect column name '{name}'",
        "Choose a name of 1 to 64 characters without a trailing space.";
    wrong_key_column(column) = 1167 b"42000" User "The used storage engine can't index column '{column}'",
        "Index another column.";
    blob_key_without_length(column) = 1170 b"42000" User "BLOB/TEXT column '{column}' used in key specification without a key length",
        "Index only a prefix of the column, as in col(n).";
    primary_cant_have_null() = 1171 b"42000" User "All parts of a PRIMARY KEY must be NOT NULL; if you need NULL in a key, use UNIQUE instead",
        "Declare the columns NOT NULL, or use UNIQUE.";
    too_many_rows() = 1172 b"42000" User "Result consisted of more than one row",
        "Add LIMIT 1, or a condition that matches only one row.";
    unsafe_update() = 1175 b"HY000" User "You are using safe update mode and you tried to update a table without a WHERE that uses a KEY column. ",
        "Filter on an indexed column, add LIMIT, or run SET sql_safe_updates = 0.";
    key_does_not_exist(key, table) = 1176 b"42000" User "Key '{key}' doesn't exist in table '{table}'",
        "List the table's indexes with SHOW INDEX.";
    init_connect_failed(id, user, host, detail) = 1184 b"08S01" User "Aborting connection {id} to db: 'unconnected' user: '{user}' host: '{host}' (init_connect: {detail})",
        "Ask an administrator to correct init_connect. Administrators can still connect, because it does not run for them.";
    lock_or_active_transaction() = 1192 b"HY000" User "Can't execute the given command because you have active locked tables or an active transaction",
        "Run UNLOCK TABLES or COMMIT first.";
    unknown_system_variable(name) = 1193 b"HY000" User "Unknown system variable '{name}'",
        "List the system variables with SHOW VARIABLES.";
    temporary_table_lost(table) = 1194 b"HY000" Permanent "The rows of temporary table '{table}' were deleted because this node was unreachable for too long",
        "Drop the temporary table and create it again.";
    too_many_user_connections(user) = 1203 b"42000" Resource "User {user} already has more than 'max_user_connections' active connections",
        "Close idle connections or raise max_user_connections.";
    ddl_outlasted(job) = 1205 b"HY000" Transient "Lock wait timeout exceeded; the schema change has taken effect, but job {job} is still waiting for transactions that use the previous schema",
        "This is only a note. information_schema.ddl_blockers lists the blocking transactions.";
    lock_wait_timeout() = 1205 b"HY000" Transient "Lock wait timeout exceeded; try restarting transaction",
        "Retry the transaction.";
    wrong_arguments(function) = 1210 b"HY000" User "Incorrect arguments to {function}",
        "Check the arguments.";
    deadlock() = 1213 b"40001" Transient "Deadlock found when trying to get lock; try restarting transaction",
        "Retry the transaction.";
    cannot_add_foreign_key() = 1215 b"HY000" User "Cannot add foreign key constraint",
        "Temporary tables do not support foreign keys. Remove the constraint.";
    wrong_usage(left, right) = 1221 b"HY000" User "Incorrect usage of {left} and {right}",
        "Remove one of the two clauses or options that the message names, because they cannot be combined.";
    different_column_counts() = 1222 b"21000" User "The used SELECT statements have a different number of columns",
        "Select the same number of columns in each query.";
    cant_update_with_read_lock() = 1223 b"HY000" User "Can't execute the query because you have a conflicting read lock",
        "Run UNLOCK TABLES first.";
    specific_access_denied(privilege) = 1227 b"42000" User "Access denied; you need (at least one of) the {privilege} privilege(s) for this operation",
        "Ask an administrator to grant the privilege.";
    local_variable(name) = 1228 b"HY000" User "Variable '{name}' is a SESSION variable and can't be used with SET GLOBAL",
        "Use SET SESSION.";
    global_variable(name) = 1229 b"HY000" User "Variable '{name}' is a GLOBAL variable and should be set with SET GLOBAL",
        "Use SET GLOBAL.";
    wrong_value_for_variable(name, value) = 1231 b"42000" User "Variable '{name}' can't be set to the value of '{value}'",
        "See the variable's documentation for the allowed values.";
    variable_refused(name, value, detail) = 1231 b"42000" User "Variable '{name}' can't be set to the value of '{value}': {detail}",
        "Correct the value as the message describes.";
    wrong_type_for_variable(name) = 1232 b"42000" User "Incorrect argument type to variable '{name}'",
        "Specify a value of the variable's type.";
    not_supported_yet(what) = 1235 b"42000" User "This version of Ilmenite doesn't yet support '{what}'",
        "Rewrite the statement without the unsupported feature.";
    array_outside_index() = 1235 b"42000" User "This version of Ilmenite doesn't yet support 'Use of CAST( .. AS .. ARRAY) outside of functional index in CREATE(non-SELECT)/ALTER TABLE or in general expressions'",
        "Use the cast only to define a multi-valued index. Query the array with MEMBER OF, JSON_CONTAINS or JSON_OVERLAPS.";
    wrong_variable_scope(name, kind) = 1238 b"HY000" User "Variable '{name}' is a {kind} variable",
        "Use the scope that the message names. A read-only variable cannot be set.";
    session_variable_read_only(name) = 1238 b"HY000" User "SESSION variable '{name}' is read-only. Use SET GLOBAL to assign the value",
        "Use SET GLOBAL.";
    wrong_foreign_key(name, reason) = 1239 b"42000" User "Incorrect foreign key definition for '{name}': {reason}",
        "List the same number of referencing and referenced columns.";
    operand_columns(count) = 1241 b"21000" User "Operand should contain {count} column(s)",
        "Use operands with the same number of columns.";
    subquery_more_than_one_row() = 1242 b"21000" User "Subquery returns more than 1 row",
        "Add LIMIT 1, or use IN.";
    unknown_statement_handler(name, command) = 1243 b"HY000" User "Unknown prepared statement handler ({name}) given to {command}",
        "Prepare the statement first.";
    derived_must_have_alias() = 1248 b"42000" User "Every derived table must have its own alias",
        "Give the subquery in FROM an alias.";
    client_too_old_for_plugin() = 1251 b"08004" User "Client does not support authentication protocol requested by server; consider upgrading MySQL client",
        "Use a newer client, or an account with mysql_native_password.";
    collation_charset_mismatch(collation, charset) = 1253 b"42000" User "COLLATION '{collation}' is not valid for CHARACTER SET '{charset}'",
        "Choose a collation of that character set (SHOW COLLATION).";
    zlib_too_big(max) = 1256 b"HY000" User "Uncompressed data size too large; the maximum size is {max} (probably, length of uncompressed data was corrupted)",
        "This is a warning, and the result is NULL. If the data is not corrupt, raise max_allowed_packet.";
    zlib_buffer_too_small() = 1258 b"HY000" User "ZLIB: Not enough room in the output buffer (probably, length of uncompressed data was corrupted)",
        "This is a warning, and the result is NULL. Pass the complete, unmodified output of COMPRESS().";
    zlib_data_corrupted() = 1259 b"HY000" User "ZLIB: Input data corrupted",
        "This is a warning, and the result is NULL. Pass the complete, unmodified output of COMPRESS().";
    cut_value_group_concat(row) = 1260 b"HY000" User "Row {row} was cut by GROUP_CONCAT()",
        "Raise group_concat_max_len.";
    too_few_records(row) = 1261 b"01000" User "Row {row} doesn't contain data for all columns",
        "List only the columns that the file contains.";
    too_many_records(row) = 1262 b"01000" User "Row {row} was truncated; it contained more data than there were input columns",
        "List a column for every field in the file, and read unwanted fields into user variables.";
    null_to_not_null(column, row) = 1263 b"22004" User "Column set to default value; NULL supplied to NOT NULL column '{column}' at row {row}",
        "Correct the file, or read the field into a variable and SET the column.";
    out_of_range(column, row) = 1264 b"22003" User "Out of range value for column '{column}' at row {row}",
        "Store a smaller value or widen the column.";
    data_truncated(column, row) = 1265 b"01000" User "Data truncated for column '{column}' at row {row}",
        "Store a value the column can hold.";
    other_engine(engine, table) = 1266 b"HY000" User "Using storage engine {engine} for table '{table}'",
        "This is a warning. Omit the ENGINE option to avoid it.";
    illegal_mix_2(left, right, operation) = 1267 b"HY000" User "Illegal mix of collations {left} and {right} for operation '{operation}'",
        "Add a COLLATE clause to one operand.";
    cannot_revoke_all() = 1269 b"HY000" User "Can't revoke all privileges for one or more of the requested users",
        "Check that all the accounts exist.";
    illegal_mix_3(first, second, third, operation) = 1270 b"HY000" User "Illegal mix of collations {first}, {second}, {third} for operation '{operation}'",
        "Add a COLLATE clause to one operand.";
    illegal_mix(operation) = 1271 b"HY000" User "Illegal mix of collations for operation '{operation}'",
        "Add a COLLATE clause to one operand.";
    unknown_collation(collation) = 1273 b"HY000" User "Unknown collation: '{collation}'",
        "List the supported collations with SHOW COLLATION.";
    wrong_index_name(name) = 1280 b"42000" User "Incorrect index name '{name}'",
        "Choose a name of 1 to 64 characters other than PRIMARY.";
    unknown_engine(engine) = 1286 b"42000" User "Unknown storage engine '{engine}'",
        "Omit the ENGINE option.";
    non_updatable_table(table, statement) = 1288 b"HY000" User "The target table {table} of the {statement} is not updatable",
        "Write to the underlying base table instead.";
    read_only_server(option) = 1290 b"HY000" User "The MySQL server is running with the --{option} option so it cannot execute this statement",
        "Turn off read-only mode (SET GLOBAL read_only = OFF), or write to another server.";
    duplicated_value_in_type(column, value, kind) = 1291 b"HY000" User "Column '{column}' has duplicated value '{value}' in {kind}",
        "List each member only once.";
    truncated_wrong_value(kind, value) = 1292 b"22007" User "Truncated incorrect {kind} value: '{value}'",
        "Specify a valid value of that type.";
    incorrect_time(kind, value) = 1292 b"22007" User "Incorrect {kind} value: '{value}'",
        "Specify a valid value of that type.";
    incorrect_time_for_column(kind, value, column, row) = 1292 b"22007" User "Incorrect {kind} value: '{value}' for column '{column}' at row {row}",
        "Specify a valid value of that type.";
    invalid_on_update(column) = 1294 b"HY000" User "Invalid ON UPDATE clause for '{column}' column",
        "Use ON UPDATE only on DATETIME and TIMESTAMP columns, with a CURRENT_TIMESTAMP of the column's precision.";
    unsupported_in_prepare() = 1295 b"HY000" User "This command is not supported in the prepared statement protocol yet",
        "Run the statement directly, without preparing it.";
    unknown_time_zone(zone) = 1298 b"HY000" User "Unknown or incorrect time zone: '{zone}'",
        "Use an IANA name, an offset like +02:00, or SYSTEM.";
    invalid_character_string(charset, value) = 1300 b"HY000" User "Invalid {charset} character string: '{value}'",
        "Send text in the connection's character set.";
    allowed_packet_overflowed(function, bytes) = 1301 b"HY000" User "Result of {function}() was larger than max_allowed_packet ({bytes}) - truncated",
        "Produce a smaller result, or raise max_allowed_packet.";
    does_not_exist(kind, name) = 1305 b"42000" User "{kind} {name} does not exist",
        "Check the spelling.";
    query_interrupted() = 1317 b"70100" Cancelled "Query execution was interrupted",
        "The statement was stopped by KILL, a timeout or a shutdown. Run it again if needed.";
    ddl_job_detached(id) = 1317 b"70100" Cancelled "Query execution was interrupted; DDL job {id} continues in the background",
        "Monitor the job with ADMIN SHOW DDL JOBS, or cancel it with ADMIN CANCEL DDL JOBS.";
    no_data() = 1329 b"02000" User "No data - zero rows fetched, selected, or processed",
        "The query returned no rows, so the target variables are unchanged.";
    view_no_explain() = 1345 b"HY000" User "EXPLAIN/SHOW can not be issued; lacking privileges for underlying table",
        "A plan reveals view definitions, so it requires SHOW VIEW on the views and SELECT on their tables.";
    wrong_object(name, kind) = 1347 b"HY000" User "'{name}' is not {kind}",
        "Specify an object of the kind that the message names.";
    column_not_updatable(column) = 1348 b"HY000" User "Column '{column}' is not updatable",
        "The column is computed from an expression. Update the underlying columns instead.";
    view_select_clause(clause) = 1350 b"HY000" User "View's SELECT contains a '{clause}' clause",
        "Remove the clause.";
    view_select_variable() = 1351 b"HY000" User "View's SELECT contains a variable or parameter",
        "Use a literal value instead.";
    view_select_temporary(table) = 1352 b"HY000" User "View's SELECT refers to a temporary table '{table}'",
        "Define the view on non-temporary tables only.";
    view_wrong_list() = 1353 b"HY000" User "In definition of view, derived table or common table expression, SELECT list and column names list have different column counts",
        "List exactly one name for each column of the SELECT.";
    view_no_merge() = 1354 b"HY000" User "View merge algorithm can't be used here for now (assumed undefined algorithm)",
        "This is a warning. Omit the ALGORITHM clause to avoid it.";
    view_invalid(view) = 1356 b"HY000" User "View '{view}' references invalid table(s) or column(s) or function(s) or definer/invoker of view lack rights to use them",
        "Inspect the definition with SHOW CREATE VIEW, and correct it with CREATE OR REPLACE VIEW.";
    no_such_trigger() = 1360 b"HY000" User "Trigger does not exist",
        "Ilmenite does not support triggers.";
    no_default_for_field(column) = 1364 b"HY000" User "Field '{column}' doesn't have a default value",
        "Give the column a value.";
    division_by_zero() = 1365 b"22012" User "Division by 0",
        "Divide by NULLIF(divisor, 0) to get NULL instead.";
    incorrect_value_for_column(kind, value, column, row) = 1366 b"HY000" User "Incorrect {kind} value: '{value}' for column '{column}' at row {row}",
        "Store a value of the column's type and character set.";
    illegal_value_for_type(kind, value) = 1367 b"22007" User "Illegal {kind} '{value}' value found during parsing",
        "Specify a valid value of that type.";
    view_check_not_updatable(view) = 1368 b"HY000" User "CHECK OPTION on non-updatable view '{view}'",
        "Remove WITH CHECK OPTION.";
    view_check_failed(view) = 1369 b"HY000" User "CHECK OPTION failed '{view}'",
        "The row does not satisfy the view's WHERE clause. Correct the row, or write it to the base table.";
    too_many_placeholders() = 1390 b"HY000" User "Prepared statement contains too many placeholders",
        "Use at most 65535 placeholders in a statement.";
    key_part_zero(column) = 1391 b"HY000" User "Key part '{column}' length cannot be 0",
        "Specify a prefix length of at least 1.";
    view_multiple_update(view) = 1393 b"HY000" User "Can not modify more than one base table through a join view '{view}'",
        "Modify one base table per statement.";
    view_join_without_fields(view) = 1394 b"HY000" User "Can not insert into join view '{view}' without fields list",
        "Add a column list whose columns all belong to one base table.";
    view_join_delete(view) = 1395 b"HY000" User "Can not delete from join view '{view}'",
        "Delete from the base table instead.";
    cannot_user(operation, user) = 1396 b"HY000" User "Operation {operation} failed for {user}",
        "Check whether the account exists (SELECT user, host FROM mysql.user).";
    last_administrator(operation, user) = 1396 b"HY000" User "Operation {operation} failed for {user}: no administrator account would remain",
        "Give another account all privileges WITH GRANT OPTION first.";
    data_too_long(column, row) = 1406 b"22001" User "Data too long for column '{column}' at row {row}",
        "Shorten the value or widen the column.";
    text_too_long(length, max) = 1406 b"22001" User "Data too long: {length} characters, but the maximum is {max}",
        "Shorten the value.";
    load_fixed_to_variable() = 1409 b"HY000" User "Can't load value from file with fixed size rows to variable",
        "Load the fields into columns only, or specify FIELDS TERMINATED BY.";
    cannot_create_with_grant() = 1410 b"42000" User "You are not allowed to create a user with GRANT",
        "Create the account with CREATE USER first.";
    wrong_value_for_function(kind, value, function) = 1411 b"HY000" User "Incorrect {kind} value: '{value}' for function {function}",
        "Specify a valid value of that type.";
    table_changed() = 1412 b"HY000" User "Table definition has changed, please retry transaction",
        "Restart the transaction, because its snapshot is older than the schema change.";
    no_open_cursor(id) = 1421 b"HY000" User "The statement ({id}) has no open cursor.",
        "Execute the statement with a cursor first. A cursor closes after its last row is fetched.";
    no_default_for_view_field(view) = 1423 b"HY000" User "Field of view '{view}' underlying table doesn't have a default value",
        "Insert into the base table, or give the base table's column a default value.";
    too_big_scale(scale, column, max) = 1425 b"42000" User "Too big scale {scale} specified for column '{column}'. Maximum is {max}.",
        "Specify a smaller scale.";
    too_big_precision(precision, column, max) = 1426 b"42000" User "Too-big precision {precision} specified for '{column}'. Maximum is {max}.",
        "Specify a smaller precision.";
    m_bigger_than_d(column) = 1427 b"42000" User "For float(M,D), double(M,D) or decimal(M,D), M must be >= D (column '{column}').",
        "Specify a precision M that is at least the scale D.";
    stack_overrun() = 1436 b"HY000" User "Thread stack overrun: the statement is nested too deeply",
        "Reduce the nesting of expressions or subqueries.";
    too_big_display_width(column, max) = 1439 b"42000" User "Display width out of range for column '{column}' (max = {max})",
        "Specify a smaller display width.";
    datetime_field_overflow(field) = 1441 b"22008" User "Datetime function: {field} field overflow",
        "Use a smaller interval.";
    no_such_definer(user, host) = 1449 b"HY000" User "The user specified as a definer ('{user}'@'{host}') does not exist",
        "Create the account, or recreate the view with another definer.";
    view_changes_schema(from, to) = 1450 b"HY000" User "Changing schema from '{from}' to '{to}' is not allowed.",
        "Drop the view, and create it in the other database.";
    row_is_referenced(constraint) = 1451 b"23000" User "Cannot delete or update a parent row: a foreign key constraint fails ({constraint})",
        "Delete or update the referencing child rows first.";
    no_referenced_row(constraint) = 1452 b"23000" User "Cannot add or update a child row: a foreign key constraint fails ({constraint})",
        "Insert the referenced parent row first.";
    too_many_prepared(max) = 1461 b"42000" Resource "Can't create more than max_prepared_stmt_count statements (current value: {max})",
        "Close unused prepared statements.";
    too_many_cursors(max, place) = 1461 b"42000" Resource "Can't have more than {max} open cursors with large results on one {place}",
        "Fetch the remaining rows of other cursors, or close or reset their statements.";
    view_recursive(view) = 1462 b"HY000" User "'{view}' contains view recursion",
        "Break the cycle by redefining one of the views with CREATE OR REPLACE VIEW.";
    autoinc_read_failed() = 1467 b"HY000" User "Failed to read auto-increment value from storage engine",
        "The AUTO_INCREMENT column has reached its type's maximum. Widen it with ALTER TABLE … MODIFY.";
    user_name_too_long(user) = 1470 b"HY000" User "String '{user}' is too long for user name (should be no longer than 32)",
        "Choose a shorter name.";
    not_insertable(table, statement) = 1471 b"HY000" User "The target table {table} of the {statement} is not insertable-into",
        "Write to the underlying base table instead.";
    too_deeply_nested() = 1473 b"HY000" User "Too high level of nesting for select",
        "Nest queries at most 63 levels deep.";
    partition_values_missing(kind, how) = 1479 b"HY000" User "Syntax error: {kind} PARTITIONING requires definition of VALUES {how} for each partition",
        "Add a VALUES clause to every partition.";
    partition_values_of_other_kind(kind, how) = 1480 b"HY000" User "Only {kind} PARTITIONING can use VALUES {how} in partition definition",
        "Use VALUES LESS THAN with RANGE partitioning and VALUES IN with LIST partitioning.";
    partition_maxvalue_not_last() = 1481 b"HY000" User "MAXVALUE can only be used in last partition definition",
        "Move the partition with MAXVALUE to the end of the partition list.";
    partition_count_differs() = 1484 b"HY000" User "Wrong number of partitions defined, mismatch with previous setting",
        "Omit PARTITIONS n, or define exactly n partitions.";
    partition_function_varies() = 1486 b"HY000" User "Constant, random or timezone-dependent expressions in (sub)partitioning function are not allowed",
        "Use a deterministic expression over columns. Wrap a TIMESTAMP column in UNIX_TIMESTAMP().";
    partition_field_missing() = 1488 b"HY000" User "Field in list of fields for partition function not found in table",
        "Partition by columns that exist in the table.";
    partition_function_type(what) = 1491 b"HY000" User "The {what} function returns the wrong type",
        "Use an expression that returns an integer.";
    partitions_must_be_defined(kind) = 1492 b"HY000" User "For {kind} partitions each partition must be defined",
        "List the partitions, as in (PARTITION p0 VALUES …, …).";
    partition_ranges_not_increasing() = 1493 b"HY000" User "VALUES LESS THAN value must be strictly increasing for each partition",
        "List the partitions in ascending order of their upper bounds.";
    partition_value_twice() = 1495 b"HY000" User "Multiple definition of same constant in list partitioning",
        "List each value only once.";
    too_many_partitions() = 1499 b"HY000" User "Too many partitions (including subpartitions) were defined",
        "Define at most 8192 partitions.";
    partition_by_blob() = 1502 b"HY000" User "A BLOB field is not allowed in partition function",
        "Use another column.";
    key_without_partition_columns(what) = 1503 b"HY000" User "A {what} must include all columns in the table's partitioning function (prefixed columns are not considered).",
        "Add the partitioning columns to the key, or partition by columns that the key contains.";
    no_partitions(what) = 1504 b"HY000" User "Number of {what} = 0 is not an allowed value",
        "Specify a number of at least 1.";
    not_partitioned() = 1505 b"HY000" User "Partition management on a not partitioned table is not possible",
        "Check the table with SHOW CREATE TABLE, and partition it with PARTITION BY first.";
    foreign_key_and_partitions() = 1506 b"HY000" User "Foreign keys are not yet supported in conjunction with partitioning",
        "These features cannot be combined. Remove one of them.";
    partition_list_wrong(what) = 1507 b"HY000" User "Error in list of partitions to {what}",
        "Check the partition names with SHOW CREATE TABLE.";
    cannot_drop_all_partitions() = 1508 b"HY000" User "Cannot remove all partitions, use DROP TABLE instead",
        "Keep at least one partition, or use DROP TABLE.";
    only_on_hash_and_key(what) = 1509 b"HY000" User "{what} PARTITION can only be used on HASH/KEY partitions",
        "For RANGE and LIST partitions, use DROP PARTITION or REORGANIZE PARTITION.";
    reorganize_changes_number() = 1510 b"HY000" User "REORGANIZE PARTITION can only be used to reorganize partitions not to change their numbers",
        "Change the number of partitions with ADD PARTITION or COALESCE PARTITION.";
    reorganize_needs_names() = 1511 b"HY000" User "REORGANIZE PARTITION without parameters can only be used on auto-partitioned tables using HASH PARTITIONs",
        "List the partitions to reorganize, and define their replacements with INTO.";
    only_on_range_and_list(what) = 1512 b"HY000" User "{what} PARTITION can only be used on RANGE/LIST partitions",
        "To delete only the partition's rows, use TRUNCATE PARTITION.";
    no_partition_to_add() = 1514 b"HY000" User "At least one partition must be added",
        "Specify how many partitions to add, or define them.";
    no_partition_to_coalesce() = 1515 b"HY000" User "At least one partition must be coalesced",
        "Specify how many partitions to remove.";
    reorganizes_too_many() = 1516 b"HY000" User "More partitions to reorganize than there are partitions",
        "List each partition only once.";
    duplicate_partition(name) = 1517 b"HY000" User "Duplicate partition name {name}",
        "Give each partition a unique name.";
    reorganized_not_consecutive() = 1519 b"HY000" User "When reorganizing a set of partitions they must be in consecutive order",
        "Also list the partitions that are between the listed ones.";
    reorganize_changes_range() = 1520 b"HY000" User "Reorganize of range partitions cannot change total ranges except for last partition where it can extend the range",
        "Give the last new partition the same upper bound as the last partition it replaces.";
    plugin_not_loaded(name) = 1524 b"HY000" User "Plugin '{name}' is not loaded",
        "Use mysql_native_password or caching_sha2_password.";
    wrong_value(kind, value) = 1525 b"HY000" User "Incorrect {kind} value: '{value}'",
        "Specify a valid value of that type.";
    no_partition_for(value) = 1526 b"HY000" User "Table has no partition for value {value}",
        "Add a partition that covers the value.";
    unknown_event(name) = 1539 b"HY000" User "Unknown event '{name}'",
        "Ilmenite does not support scheduled events.";
    foreign_key_needs_index(index) = 1553 b"HY000" User "Cannot drop index '{index}': needed in a foreign key constraint",
        "Drop the foreign key first, or add another index that begins with its columns.";
    partitioned_temporary() = 1562 b"HY000" User "Cannot create temporary table with partitions",
        "These features cannot be combined. Remove one of them.";
    partition_constant_out_of_domain() = 1563 b"HY000" User "Partition constant is out of partition function domain",
        "Use a value that the partitioning function can return.";
    partition_function_not_allowed() = 1564 b"HY000" User "This partition function is not allowed",
        "Use a function that the MySQL manual allows in partitioning expressions.";
    null_in_less_than() = 1566 b"HY000" User "Not allowed to use NULL value in VALUES LESS THAN",
        "Use a non-NULL bound. Rows with NULL always go into the first partition.";
    cant_change_tx() = 1568 b"25001" User "Transaction characteristics can't be changed while a transaction is in progress",
        "Commit or roll back the transaction first.";
    wrong_param_count(function) = 1582 b"42000" User "Incorrect parameter count in the call to native function '{function}'",
        "Check the function's arguments.";
    wrong_native_parameters(function) = 1583 b"42000" User "Incorrect parameters in the call to native function '{function}'",
        "Pass the arguments that the MySQL manual specifies for the function.";
    option_ignored(option) = 1618 b"HY000" User "<{option}> option ignored",
        "This is a warning: the option has no effect. Omit it.";
    table_comment_too_long(name, max) = 1628 b"HY000" User "Comment for table '{name}' is too long (max = {max})",
        "Shorten the comment.";
    field_comment_too_long(name, max) = 1629 b"HY000" User "Comment for field '{name}' is too long (max = {max})",
        "Shorten the comment.";
    unknown_locale(name) = 1649 b"HY000" User "Unknown locale: '{name}'",
        "Use a locale that the MySQL manual lists, such as en_US or de_DE.";
    duplicate_partition_field(name) = 1652 b"HY000" User "Duplicate partition field name '{name}'",
        "List each column only once.";
    partition_columns_differ() = 1653 b"HY000" User "Inconsistency in usage of column lists for partitioning",
        "Specify one value for each partitioning column.";
    partition_value_type() = 1654 b"HY000" User "Partition column values of incorrect type",
        "Use values of the column's type.";
    partition_values_several(kind) = 1657 b"HY000" User "Cannot have more than one value for this type of {kind} partitioning",
        "Use RANGE COLUMNS or LIST COLUMNS.";
    partition_field_type(name) = 1659 b"HY000" User "Field '{name}' is of a not allowed type for this type of partitioning",
        "Use KEY, RANGE COLUMNS or LIST COLUMNS partitioning, or an integer function of the column.";
    unsafe_system_function() = 1674 b"HY000" User "Statement is unsafe because it uses a system function that may return a different value on the replica.",
        "Add the column without the default, fill it with UPDATE, then use ALTER COLUMN … SET DEFAULT.";
    index_comment_too_long(name, max) = 1688 b"HY000" User "Comment for index '{name}' is too long (max = {max})",
        "Shorten the comment.";
    value_out_of_range(kind, expr) = 1690 b"22003" User "{kind} value is out of range in '{expr}'",
        "Cast an operand to DECIMAL or DOUBLE to compute with a larger range.";
    partition_value_not_integer(name) = 1697 b"HY000" User "VALUES value for partition '{name}' must have type INT",
        "Specify an integer value.";
    truncate_referenced(constraint) = 1701 b"42000" User "Cannot truncate a table referenced in a foreign key constraint ({constraint})",
        "Use DELETE instead, or drop the foreign key first.";
    moved_under_two_names(first, second) = 1706 b"HY000" User "Primary key/partition key update is not allowed since the table is updated both as '{first}' and '{second}'",
        "Update the table through only one of its aliases.";
    exchange_of_other(what) = 1731 b"HY000" User "Non matching attribute '{what}' between partition and table",
        "Make the attribute the same in the partition and the table first.";
    exchange_with_partitioned(name) = 1732 b"HY000" User "Table to exchange with partition is partitioned: '{name}'",
        "Exchange the partition with a non-partitioned table.";
    exchange_with_temporary(name) = 1733 b"HY000" User "Table to exchange with partition is temporary: '{name}'",
        "Exchange the partition with a non-temporary table.";
    unknown_partition(name, table) = 1735 b"HY000" User "Unknown partition '{name}' in table '{table}'",
        "Check the partition names with SHOW CREATE TABLE.";
    exchange_of_different() = 1736 b"HY000" User "Tables have different definitions",
        "Create a matching table with CREATE TABLE … LIKE and ALTER TABLE … REMOVE PARTITIONING.";
    exchange_of_misfit() = 1737 b"HY000" User "Found a row that does not match the partition",
        "Remove the rows that do not belong in the partition before exchanging it.";
    exchange_with_foreign_keys(name) = 1740 b"HY000" User "Table to exchange with partition has foreign key references: '{name}'",
        "Drop the foreign keys first.";
    partition_clause_without_partitions() = 1747 b"HY000" User "PARTITION () clause on non partitioned table",
        "Remove the clause.";
    row_outside_partitions() = 1748 b"HY000" User "Found a row not matching the given partition set",
        "List the partition that the row belongs to, or omit the PARTITION clause.";
    unknown_explain_format(name) = 1791 b"HY000" User "Unknown EXPLAIN format name: '{name}'",
        "Use traditional, brief, tree or json.";
    read_only_transaction() = 1792 b"25006" User "Cannot execute statement in a READ ONLY transaction.",
        "Use START TRANSACTION READ WRITE.";
    unknown_alter_algorithm(name) = 1800 b"HY000" User "Unknown ALGORITHM '{name}'",
        "Use DEFAULT, INSTANT, INPLACE or COPY.";
    unknown_alter_lock(name) = 1801 b"HY000" User "Unknown LOCK type '{name}'",
        "Use DEFAULT, NONE, SHARED or EXCLUSIVE.";
    invalid_year_length() = 1818 b"HY000" User "Supports only YEAR or YEAR(4) column.",
        "Declare the column as YEAR.";
    must_change_password() = 1820 b"HY000" User "You must reset your password using ALTER USER statement before executing this statement.",
        "Run ALTER USER USER() IDENTIFIED BY 'new password'.";
    foreign_key_no_parent_index(name, table) = 1822 b"HY000" User "Failed to add the foreign key constraint. Missing index for constraint '{name}' in the referenced table '{table}'",
        "Add an index to the parent table that begins with the referenced columns, in the same order.";
    foreign_key_no_parent(table) = 1824 b"HY000" User "Failed to open the referenced table '{table}'",
        "Create the referenced table first, or run SET foreign_key_checks = 0.";
    duplicate_foreign_key(name) = 1826 b"HY000" User "Duplicate foreign key constraint name '{name}'",
        "Choose another name. Foreign key names must be unique within a database.";
    password_format() = 1827 b"HY000" User "The password hash doesn't have the expected format. Check if the correct password algorithm is being used with the PASSWORD() function.",
        "Specify the hash in the format that mysql.user shows.";
    foreign_key_needs_column(column, name) = 1828 b"HY000" User "Cannot drop column '{column}': needed in a foreign key constraint '{name}'",
        "Drop the foreign key first.";
    foreign_key_needs_parent_column(column, name, table) = 1829 b"HY000" User "Cannot drop column '{column}': needed in a foreign key constraint '{name}' of table '{table}'",
        "Drop the foreign key first.";
    foreign_key_not_null(column, name) = 1830 b"HY000" User "Column '{column}' cannot be NOT NULL: needed in a foreign key constraint '{name}' SET NULL",
        "Make the column nullable, or choose another referential action.";
    duplicate_index(name, table) = 1831 b"HY000" User "Duplicate index '{name}' defined on the table '{table}'. This is deprecated and will be disallowed in a future release.",
        "Drop one of the two indexes, because every write has to maintain both.";
    malformed_packet() = 1835 b"HY000" User "Malformed communication packet.",
        "The client sent a packet that violates the protocol. Check the client's version.";
    alter_not_supported(what, instead) = 1845 b"0A000" User "{what} is not supported for this operation. Try {instead}.",
        "Use the alternative that the message suggests.";
    alter_not_supported_reason(what, reason, instead) = 1846 b"0A000" User "{what} is not supported. Reason: {reason}. Try {instead}.",
        "Use the alternative that the message suggests.";
    password_expired() = 1862 b"HY000" User "Your password has expired. To log in you must change it using a client that supports expired passwords.",
        "Log in with mysql --connect-expired-password or a similar client, or ask an administrator to set a new password.";
    row_in_wrong_partition() = 1863 b"HY000" User "Found a row in wrong partition",
        "EXCHANGE PARTITION … WITHOUT VALIDATION can leave such rows. ALTER TABLE … PARTITION BY moves every row to its correct partition.";
    aes_invalid_iv(function, bytes) = 1882 b"HY000" User "The initialization vector supplied to {function} is too short. Must be at least {bytes} bytes long",
        "Pass RANDOM_BYTES(16) as the initialization vector, and store it with the encrypted value.";
    foreign_key_depth(depth) = 3008 b"HY000" User "Foreign key cascade delete/update exceeds max depth of {depth}.",
        "Delete from the tables at the end of the foreign key chain first.";
    invalid_field_size(column) = 3013 b"HY000" User "Invalid size for column '{column}'.",
        "Specify a size of at least 1.";
    invalid_argument_for_logarithm() = 3020 b"2201E" User "Invalid argument for logarithm",
        "This is a warning, and the result is NULL. Check the argument.";
    max_execution_time() = 3024 b"HY000" Cancelled "Query execution was interrupted, maximum statement execution time exceeded",
        "Raise max_execution_time, or make the query read less data.";
    aggregate_in_order_alone(number) = 3029 b"HY000" User "Expression #{number} of ORDER BY contains aggregate function and applies to the result of a non-aggregated query",
        "Remove the aggregate function from ORDER BY, or add a GROUP BY clause.";
    lock_name_wrong(name) = 3057 b"42000" User "Incorrect user-level lock name '{name}'.",
        "Use a lock name of 1 to 64 characters.";
    incorrect_type_for_argument(argument, function) = 3064 b"HY000" User "Incorrect type for argument {argument} in function {function}.",
        "Cast the argument to CHAR.";
    order_by_not_in_select(number, clause, column, reason) = 3065 b"HY000" User "Expression #{number} of {clause} is not in SELECT list, references column '{column}' which is not in SELECT list; this is incompatible with {reason}",
        "Add the column to the select list.";
    generated_function_not_allowed(column) = 3102 b"HY000" User "Expression of generated column '{column}' contains a disallowed function.",
        "Use only deterministic functions and columns of the same row.";
    value_for_generated_column(column, table) = 3105 b"HY000" User "The value specified for generated column '{column}' in table '{table}' is not allowed.",
        "Omit the column, or specify DEFAULT as its value.";
    unsupported_on_generated_column(what) = 3106 b"HY000" User "'{what}' is not supported for generated columns.",
        "Drop the column and add it again.";
    generated_column_not_prior() = 3107 b"HY000" User "Generated column can refer only to generated columns defined prior to it.",
        "Define the column after the generated columns that it references.";
    column_has_generated_dependency(column) = 3108 b"HY000" User "Column '{column}' has a generated column dependency.",
        "Drop the generated column first.";
    generated_reads_auto_increment(column) = 3109 b"HY000" User "Generated column '{column}' cannot refer to auto-increment column.",
        "Compute the value in queries instead.";
    invalid_json_text(detail, position, column) = 3140 b"22032" User "Invalid JSON text: \"{detail}\" at position {position} in value for column '{column}'.",
        "Store valid JSON.";
    invalid_json_text_in_param(argument, function, detail, position) = 3141 b"22032" User "Invalid JSON text in argument {argument} to function {function}: \"{detail}\" at position {position}.",
        "Pass valid JSON.";
    invalid_json_path(position) = 3143 b"42000" User "Invalid JSON path expression. The error is around character position {position}.",
        "Correct the path.";
    invalid_json_charset(charset) = 3144 b"22032" User "Cannot create a JSON value from a string with CHARACTER SET '{charset}'.",
        "Convert the string with CONVERT(value USING utf8mb4).";
    invalid_type_for_json(argument, function) = 3146 b"22032" User "Invalid data type for JSON data in argument {argument} to function {function}; a JSON string or JSON type is required.",
        "Pass a string or a JSON value.";
    invalid_json_path_wildcard() = 3149 b"42000" User "In this situation, path expressions may not contain the * and ** tokens or an array range.",
        "Use a path that identifies a single value.";
    json_used_as_key(column) = 3152 b"42000" User "JSON column '{column}' supports indexing only via generated columns on a specified JSON path.",
        "Index a generated column.";
    json_path_is_root() = 3153 b"42000" User "The path expression '$' is not allowed in this context.",
        "Use a path to a member or element inside the document.";
    json_bad_one_or_all(function) = 3154 b"42000" User "The oneOrAll argument to {function} may take these values: 'one' or 'all'.",
        "Pass 'one' or 'all'.";
    invalid_json_value_for_cast(target, column, row) = 3156 b"22018" User "Invalid JSON value for CAST to {target} from column {column} at row {row}",
        "Use another target type, or add an ON ERROR clause.";
    json_null_key() = 3158 b"22032" User "JSON documents may not contain NULL member names.",
        "Give every member a non-NULL name.";
    secure_transport_required() = 3159 b"HY000" User "Connections using insecure transport are prohibited while --require_secure_transport=ON.",
        "Connect with TLS.";
    no_such_user(user) = 3162 b"HY000" User "Authorization ID {user} does not exist.",
        "Create the account first.";
    user_already_exists(user) = 3163 b"HY000" User "Authorization ID {user} already exists.",
        "This is only a note. The existing account was not changed.";
    json_path_is_no_cell() = 3165 b"42000" User "A path expression is not a path to a cell in an array.",
        "End the path with an array index, such as `$[0]`.";
    bit_operands_of_other_lengths() = 3513 b"HY000" User "Binary operands of bitwise operators must be of equal length",
        "Pad the shorter operand, or cast both operands to UNSIGNED.";
    aggregate_bit_operands_too_long() = 3514 b"HY000" User "Aggregate bitwise functions cannot accept arguments longer than 511 bytes; consider using the SUBSTRING() function",
        "Use a substring, or cast the argument to UNSIGNED.";
    primary_cant_be_invisible() = 3522 b"HY000" User "A primary key index cannot be invisible",
        "Remove INVISIBLE.";
    unknown_authorization(name) = 3523 b"HY000" User "Unknown authorization ID {name}",
        "Create the role or user first.";
    role_not_granted(role, user) = 3530 b"HY000" User "{role} is not granted to {user}",
        "Grant the role first. SHOW GRANTS lists the roles that the account has.";
    cannot_rename_role() = 3532 b"HY000" User "Renaming of a role identifier is forbidden",
        "Create a role with the new name, or first revoke the role from every account that has it.";
    unresolved_table_lock(table) = 3568 b"HY000" User "Unresolved table name `{table}` in locking clause.",
        "Use a table name from the FROM clause, or the table's alias if it has one.";
    lock_nowait() = 3572 b"HY000" Transient "Statement aborted because lock(s) could not be acquired immediately and NOWAIT is set.",
        "Retry later, or omit NOWAIT to wait for the lock.";
    cte_without_union(cte) = 3573 b"HY000" User "Recursive Common Table Expression '{cte}' should contain a UNION",
        "Start the CTE with a non-recursive query, followed by UNION ALL and the recursive query.";
    cte_without_seed(cte) = 3574 b"HY000" User "Recursive Common Table Expression '{cte}' should have one or more non-recursive query blocks followed by one or more recursive ones",
        "Put the non-recursive query blocks first.";
    cte_aggregates(cte) = 3575 b"HY000" User "Recursive Common Table Expression '{cte}' can contain neither aggregation nor window functions in recursive query block",
        "Move the aggregation or window function to the query that reads the CTE.";
    cte_is_optional(cte) = 3576 b"HY000" User "In recursive query block of Recursive Common Table Expression '{cte}', the recursive table must neither be in the right argument of a LEFT JOIN, nor be forced to be non-first with join order hints",
        "Put the recursive table on the left side of the join.";
    cte_read_twice(cte) = 3577 b"HY000" User "In recursive query block of Recursive Common Table Expression '{cte}', the recursive table must be referenced only once, and not in any subquery",
        "Reference the recursive table only once, directly in the FROM clause.";
    window_unknown(window) = 3579 b"HY000" User "Window name '{window}' is not defined.",
        "Define the window in the WINDOW clause.";
    window_circularity() = 3580 b"HY000" User "There is a circularity in the window dependency graph.",
        "Remove the circular reference between the window definitions.";
    window_inherits_partition() = 3581 b"HY000" User "A window which depends on another cannot define partitioning.",
        "Move PARTITION BY to the referenced window.";
    window_inherits_frame(window) = 3582 b"HY000" User "Window '{window}' has a frame definition, so cannot be referenced by another window.",
        "Reference the window without parentheses (OVER w), or move the frame to the referencing window.";
    window_inherits_order(window, parent) = 3583 b"HY000" User "Window '{window}' cannot inherit '{parent}' since both contain an ORDER BY clause.",
        "Specify ORDER BY in only one of the two windows.";
    window_frame_start(window) = 3584 b"HY000" User "Window '{window}': frame start cannot be UNBOUNDED FOLLOWING.",
        "Specify a frame whose start is not after its end.";
    window_frame_end(window) = 3585 b"HY000" User "Window '{window}': frame end cannot be UNBOUNDED PRECEDING.",
        "Specify a frame whose start is not after its end.";
    window_frame_illegal(window) = 3586 b"HY000" User "Window '{window}': frame start or end is negative, NULL or of non-integral type",
        "Use non-negative integer offsets, and a frame whose start is not after its end.";
    window_range_order(window) = 3587 b"HY000" User "Window '{window}' with RANGE N PRECEDING/FOLLOWING frame requires exactly one ORDER BY expression, of numeric or temporal type",
        "Order by a single numeric or temporal expression, or use a ROWS frame.";
    window_range_of_time(window) = 3588 b"HY000" User "Window '{window}' with RANGE frame has ORDER BY expression of datetime type. Only INTERVAL bound value allowed.",
        "Specify the bound as an interval, such as INTERVAL 1 DAY.";
    window_range_of_numbers(window) = 3589 b"HY000" User "Window '{window}' with RANGE frame has ORDER BY expression of numeric type, INTERVAL bound value not allowed.",
        "Specify the bound as a number, without INTERVAL.";
    window_bound_not_constant(window) = 3590 b"HY000" User "Window '{window}' has a non-constant frame bound.",
        "Use a constant as the frame bound.";
    window_defined_twice(window) = 3591 b"HY000" User "Window '{window}' is defined twice.",
        "Give each window a unique name.";
    window_order_by_position(window) = 3592 b"HY000" User "Window '{window}': ORDER BY or PARTITION BY uses legacy position indication which is not supported, use expression.",
        "Use the column name or expression instead of its position.";
    window_function_misplaced(function) = 3593 b"HY000" User "You cannot use the window function '{function}' in this context.'",
        "Compute the window function in a derived table, and reference the resulting column.";
    window_alias_misplaced(alias) = 3594 b"HY000" User "You cannot use the alias '{alias}' of an expression containing a window function in this context.'",
        "Compute the window function in a derived table, and reference the resulting column.";
    nested_window_function(window) = 3595 b"HY000" User "You cannot nest a window function in the specification of window '{window}'.",
        "Compute the window function in a derived table, and reference the resulting column.";
    window_rows_interval(window) = 3596 b"HY000" User "Window '{window}': INTERVAL can only be used with RANGE frames.",
        "Use a RANGE frame, or specify the bound as a number of rows.";
    not_in_grouping(number) = 3602 b"HY000" User "Argument #{number} of GROUPING function is not in GROUP BY",
        "Pass only expressions that appear in GROUP BY.";
    mandatory_role(role) = 3628 b"HY000" User "The role {role} is a mandatory role and can't be revoked or dropped. The restriction can be lifted by excluding the role identifier from the global variable mandatory_roles.",
        "Remove the role from the global variable mandatory_roles first.";
    cte_without_end(iterations) = 3636 b"HY000" User "Recursive query aborted after {iterations} iterations. Try increasing @@cte_max_recursion_depth to a larger value.",
        "Add a termination condition to the recursive query, or raise cte_max_recursion_depth.";
    missing_json_table_value(column) = 3665 b"22035" User "Missing value for JSON_TABLE column '{column}'",
        "Specify NULL ON EMPTY or DEFAULT … ON EMPTY, or correct the path.";
    wrong_json_table_value(column) = 3666 b"2203F" User "Can't store an array or an object in the scalar JSON_TABLE column '{column}'",
        "Declare the column as JSON, or correct its path.";
    table_function_must_have_alias() = 3667 b"42000" User "Every table function must have an alias",
        "Add an alias (AS name) after the table function.";
    json_table_value_out_of_range(column) = 3669 b"22003" User "Value is out of range for JSON_TABLE's column '{column}'",
        "Declare the column with a larger type, or add an ON ERROR clause.";
    regexp_illegal_argument() = 3685 b"HY000" User "Illegal argument to a regular expression.",
        "Specify a non-empty pattern.";
    regexp_index_out_of_bounds() = 3686 b"HY000" User "Index out of bounds in regular expression search.",
        "Specify a position within the string, and refer only to capture groups that the pattern defines.";
    regexp_syntax(detail) = 3688 b"HY000" User "Syntax error in regular expression: {detail}.",
        "Correct the pattern.";
    regexp_mismatched_parenthesis() = 3691 b"HY000" User "Mismatched parenthesis in regular expression.",
        "Correct the pattern.";
    regexp_unclosed_bracket() = 3696 b"HY000" User "The regular expression contains an unclosed bracket expression.",
        "Correct the pattern.";
    regexp_time_out() = 3699 b"HY000" User "Timeout exceeded in regular expression match.",
        "Rewrite the pattern without look-around, atomic groups or backreferences. The limit applies only to patterns that use them.";
    regexp_too_big() = 3700 b"HY000" User "The regular expression pattern exceeds limits on size or complexity.",
        "Use smaller repetition counts in `{n,m}`.";
    table_referenced(table, name, child) = 3730 b"HY000" User "Cannot drop table '{table}' referenced by a foreign key constraint '{name}' on table '{child}'.",
        "Drop the foreign key or the child table first.";
    foreign_key_column_missing(column, name, table) = 3734 b"HY000" User "Failed to add the foreign key constraint. Missing column '{column}' for constraint '{name}' in the referenced table '{table}'",
        "Check the spelling (SHOW COLUMNS).";
    table_without_primary_key() = 3750 b"HY000" User "Unable to create or change a table without a primary key, when the system variable 'sql_require_primary_key' is set. Add a primary key to the table or unset this variable to avoid this message. Note that tables without a primary key can cause performance problems in row-based replication, so please consult your DBA before changing this setting.",
        "Add a primary key.";
    truncated_for_index(index, row) = 3751 b"01000" User "Data truncated for functional index '{index}' at row {row}",
        "Store a value that fits the type of the indexed expression, or drop the index.";
    out_of_range_for_index(index, row) = 3752 b"22003" User "Value is out of range for functional index '{index}' at row {row}",
        "Store a value that fits the type of the indexed expression, or drop the index.";
    index_on_json_expression() = 3753 b"42000" User "Cannot create a functional index on a function that returns a JSON or GEOMETRY value.",
        "Cast the expression to the scalar type that queries compare it with.";
    primary_key_on_expression() = 3756 b"HY000" User "The primary key cannot be a functional index",
        "Use a STORED generated column as the primary key, or create a unique index instead.";
    index_on_long_expression() = 3757 b"HY000" User "Cannot create a functional index on an expression that returns a BLOB or TEXT. Please consider using CAST.",
        "Index CAST(… AS CHAR(n)), and use the same expression in queries.";
    index_function_not_allowed(index) = 3758 b"HY000" User "Expression of functional index '{index}' contains a disallowed function.",
        "Use only deterministic functions and columns of the same row.";
    index_expression_is_column() = 3762 b"HY000" User "Functional index on a column is not supported. Consider using a regular index instead.",
        "Remove the inner parentheses around the column.";
    generated_calls(column, function) = 3763 b"HY000" User "Expression of generated column '{column}' contains a disallowed function: {function}.",
        "Use only deterministic functions and columns of the same row.";
    default_function_not_allowed(column) = 3769 b"HY000" User "Default value expression of column '{column}' contains a disallowed function.",
        "Remove the subquery from the default expression.";
    default_calls(column, function) = 3770 b"HY000" User "Default value expression of column '{column}' contains a disallowed function: {function}.",
        "Remove the function from the default expression, and supply the value in each INSERT.";
    expression_reads_variable(column) = 3772 b"HY000" User "Default value expression of column '{column}' cannot refer user or system variables.",
        "Use a literal value instead.";
    foreign_key_incompatible(column, ref_column, name) = 3780 b"HY000" User "Referencing column '{column}' and referenced column '{ref_column}' in foreign key constraint '{name}' are incompatible.",
        "Give both columns the same type, signedness and collation.";
    check_is_no_condition(name) = 3812 b"HY000" User "An expression of non-boolean type specified to a check constraint '{name}'.",
        "Use a boolean expression, such as a comparison.";
    column_check_reads_others(name) = 3813 b"HY000" User "Column check constraint '{name}' references other column.",
        "Define it as a table constraint, after the column definitions.";
    check_calls(name, function) = 3814 b"HY000" User "An expression of a check constraint '{name}' contains disallowed function: {function}.",
        "Use only deterministic functions and columns of the same row.";
    check_function_not_allowed(name) = 3815 b"HY000" User "An expression of a check constraint '{name}' contains disallowed function.",
        "Use only columns of the same row in the condition.";
    check_reads_variable(name) = 3816 b"HY000" User "An expression of a check constraint '{name}' cannot refer to a user or system variable.",
        "Use a literal value instead.";
    check_reads_auto_increment(name) = 3818 b"HY000" User "Check constraint '{name}' cannot refer to an auto-increment column.",
        "Remove the AUTO_INCREMENT column from the constraint.";
    check_violated(name) = 3819 b"HY000" User "Check constraint '{name}' is violated.",
        "Correct the row, or drop the constraint with ALTER TABLE … DROP CHECK.";
    check_column_missing(name, column) = 3820 b"HY000" User "Check constraint '{name}' refers to non-existing column '{column}'.",
        "Check the column's name.";
    check_missing(name) = 3821 b"HY000" User "Check constraint '{name}' is not found in the table.",
        "List the table's constraints with SHOW CREATE TABLE.";
    duplicate_check_name(name) = 3822 b"HY000" User "Duplicate check constraint name '{name}'.",
        "Choose another name.";
    column_has_index_dependency(column) = 3837 b"HY000" User "Column '{column}' has a functional index dependency and cannot be dropped or renamed.",
        "Drop the index first.";
    wrong_json_type(argument, function, wanted) = 3853 b"22032" User "Invalid JSON type in argument {argument} to function {function}; an {wanted} is required.",
        "Pass a JSON value of the required type.";
    column_of_partitions(name) = 3855 b"HY000" User "Column '{name}' has a partitioning function dependency and cannot be dropped or renamed.",
        "Repartition the table by another column first.";
    regexp_invalid_group_name() = 3887 b"HY000" User "A capture group has an invalid name.",
        "Escape a literal dollar sign in the replacement string with a backslash.";
    invalid_json_for_index(index) = 3903 b"22018" User "Invalid JSON value for CAST for functional index '{index}'.",
        "Store a value that fits the type of the indexed expression, or drop the index.";
    json_out_of_range_for_index(index) = 3904 b"22003" User "Out of range JSON value for CAST for functional index '{index}'.",
        "Store a value that fits the type of the indexed expression, or drop the index.";
    too_long_for_index(index) = 3907 b"22001" User "Data too long for functional index '{index}'.",
        "Store a shorter string, or recreate the index with a longer type.";
    index_part_is_no_scalar(index) = 3908 b"HY000" User "Cannot store an array or an object in a scalar key part of the index '{index}'.",
        "Store only arrays of scalar values, or drop the index.";
    dynamic_privilege_not_registered(name) = 3929 b"HY000" User "Dynamic privilege '{name}' is not registered with the server.",
        "List the supported privileges with SHOW PRIVILEGES.";
    constraint_missing(name) = 3940 b"HY000" User "Constraint '{name}' does not exist.",
        "List the table's constraints with SHOW CREATE TABLE.";
    local_infile_disabled() = 3948 b"42000" User "Loading local data is disabled; this must be enabled on both the client and server sides",
        "Start the client with --local-infile=1.";
    account_blocked(user, host, days, left, failures) = 3955 b"HY000" User "Access denied for user '{user}'@'{host}'. Account is blocked for {days} day(s) ({left} day(s) remaining) due to {failures} consecutive failed logins.",
        "Wait until the block expires, or ask an administrator to run ALTER USER ... ACCOUNT UNLOCK.";
    column_has_check_dependency(name, column) = 3959 b"HY000" User "Check constraint '{name}' uses column '{column}', hence column cannot be dropped or renamed.",
        "Drop the constraint first.";
    missing_json_value(function) = 3966 b"22035" User "No value was found by '{function}' on the specified path.",
        "Specify NULL ON EMPTY or DEFAULT … ON EMPTY, or correct the path.";
    multiple_json_values(function) = 3967 b"22034" User "More than one value was found by '{function}' on the specified path.",
        "Correct the path, or use JSON_EXTRACT to return all the values as JSON.";
    invalid_user_attribute() = 3982 b"HY000" User "The user attribute must be a valid JSON object",
        "Specify a JSON object with double-quoted member names.";
    role_granted_to_itself(user, role) = 4027 b"HY000" User "User account {user} is directly or indirectly granted to the role {role}. The GRANT would create a loop",
        "Revoke the grant in the opposite direction first.";
    sequence_run_out(sequence) = 4135 b"HY000" User "Sequence '{sequence}' has run out",
        "Use ALTER SEQUENCE to raise MAXVALUE or to enable CYCLE.";
    sequence_options_conflict(sequence) = 4136 b"HY000" User "Sequence '{sequence}' values are conflicting",
        "START must be between MINVALUE and MAXVALUE, and INCREMENT must not be 0.";
    unknown_sequence(sequence) = 4139 b"42S02" User "Unknown SEQUENCE: '{sequence}'",
        "Check the name (SHOW TABLES).";
    too_many_windows(most) = 4177 b"HY000" User "Too many windows in SELECT. Maximum allowed is {most}",
        "Define named windows and share them between window functions.";
    not_on_temporary_table(what) = 8006 b"HY000" User "`{what}` is unsupported on temporary tables.",
        "Drop the temporary table and create it again with the new definition.";
    entry_too_large(what, bytes, limit) = 8025 b"HY000" User "entry too large: {what} has {bytes} bytes, the limit is {limit}; write fewer rows in one transaction, or smaller values",
        "Split the statement or its transaction, or store smaller values.";
    lease_lost() = 8027 b"HY000" Transient "Information schema is out of date: this node has lost its lease, and other nodes may have changed the schema since",
        "Retry the transaction. Use another node if this node still cannot reach the store.";
    schema_changed() = 8028 b"HY000" Transient "Information schema is changed during the execution of the statement(for example, table definition may be updated by other DDL ran in parallel). If you see this error often, try increasing `tidb_max_delta_schema_count`. [try again later]",
        "Retry the transaction.";
    hint_ignored(hint) = 8061 b"HY000" User "Optimizer hint {hint} is not supported by Ilmenite and is ignored",
        "This is a warning. Remove the hint to avoid it.";
    backup_failed(detail) = 8124 b"HY000" Permanent "Backup failed: {detail}",
        "The partial backup was deleted. Fix the reported problem and run BACKUP again.";
    export_failed(detail) = 8124 b"HY000" Permanent "Export failed: {detail}",
        "An export without a SHA256SUMS file is incomplete. Fix the reported problem and run EXPORT again.";
    restore_failed(detail) = 8125 b"HY000" Permanent "Restore failed: {detail}",
        "Nothing was restored. Fix the reported problem and run RESTORE again.";
    variable_without_effect(name) = 8144 b"HY000" User "setting {name} has no effect in Ilmenite",
        "This is a warning. The value is stored and can be read back, but is otherwise ignored. You can omit the setting.";
    import_format_unsupported(format) = 8157 b"HY000" User "The FORMAT '{format}' is not supported",
        "IMPORT INTO and EXPORT support the formats 'csv', 'sql' and 'parquet'.";
    import_invalid_uri(reason) = 8158 b"HY000" User "The URI of the data source is invalid. Reason: {reason}",
        "Use file:///directory/name or s3://bucket/prefix/name. The name may contain the wildcards `*` and `[ ]`.";
    import_cannot_read(reason) = 8160 b"HY000" User "Failed to read source files. Reason: {reason}",
        "Make sure that the files exist, are readable, and do not change until the import finishes.";
    import_lost_nanoseconds() = 8160 b"HY000" User "Time values were truncated to microsecond precision",
        "This is a warning. No column type can store nanoseconds.";
    import_records_skipped(count) = 8160 b"HY000" User "{count} records were skipped",
        "This is a warning. The warnings that follow it give the reasons for the first skipped records.";
    import_option_unknown(name) = 8163 b"HY000" User "Unknown option {name}",
        "Check the option names in the WITH clause.";
    import_option_value(name) = 8164 b"HY000" User "Invalid option value for {name}",
        "Specify a valid value for the option.";
    import_option_twice(name) = 8165 b"HY000" User "Option {name} specified more than once",
        "Specify the option only once.";
    import_option_unsupported(name, of) = 8166 b"HY000" User "Unsupported option {name} for {of}",
        "Remove the option.";
    import_rows_conflicted(count, fate) = 8167 b"HY000" User "{count} rows were {fate} ones with the same unique key",
        "This is a warning. The duplicates were handled as the on_duplicate_key option specifies.";
    import_conflicts_chained(table) = 8167 b"HY000" User "Cannot resolve duplicates in table '{table}': a row that is skipped as a duplicate on one unique key would also exclude other rows on another unique key",
        "The result would depend on the order of the rows. Use LOAD DATA … IGNORE, or on_duplicate_key = 'replace'.";
    import_job_not_found(id) = 8170 b"HY000" User "Job ID {id} doesn't exist",
        "List the import jobs with SHOW IMPORT JOBS.";
    import_precheck_failed(reason) = 8173 b"HY000" User "PreCheck failed: {reason}",
        "Fix the reported problem and run IMPORT INTO again.";
    query_memory_exceeded(conn) = 8175 b"HY000" Resource "Your query has been cancelled due to exceeding the allowed memory limit for a single SQL query. Please try narrowing your query scope or increase the tidb_mem_quota_query limit and try again.[conn={conn}]",
        "Narrow the query or raise tidb_mem_quota_query. The quota is capped at half of the server's --memory-limit.";
    server_memory_exceeded(conn) = 8175 b"HY000" Resource "Your query has been cancelled: the server has reached its memory limit, and this query was using a large share of it. Please try narrowing your query scope, or start the server with a higher --memory-limit.[conn={conn}]",
        "Narrow the query, run it when the server is less busy, or raise --memory-limit.";
    unsupported_ddl(what) = 8200 b"HY000" User "Unsupported {what}",
        "Make the schema change without the unsupported operation.";
    ddl_job_cancelled() = 8214 b"HY000" Cancelled "Cancelled DDL job",
        "The job was cancelled. Run the statement again if the change is still needed.";
    data_inconsistent(table, index, detail) = 8223 b"HY000" Permanent "data inconsistency in table: {table}, index: {index}, {detail}",
        "Save the error details for a bug report, then drop the index and add it again.";
    ddl_job_not_found(id) = 8224 b"HY000" User "DDL Job:{id} not found",
        "List the jobs with ADMIN SHOW DDL JOBS.";
    cancel_finished_job(id) = 8225 b"HY000" User "This job:{id} is finished, so can't be cancelled",
        "The job has already finished, so there is nothing to cancel.";
    cannot_cancel_job(id) = 8226 b"HY000" User "This job:{id} is almost finished, can't be cancelled now",
        "Wait for the job to finish, then reverse the change with another statement.";
    ingest_env(detail) = 8256 b"HY000" Resource "Check ingest environment failed: {detail}",
        "Make sure that the sort directory is writable and has enough free space.";
    cannot_pause_job(id, reason) = 8260 b"HY000" User "Job [{id}] can't be paused: {reason}",
        "Only a job that is running or queued can be paused.";
    cannot_resume_job(id, reason) = 8261 b"HY000" User "Job [{id}] can't be resumed: {reason}",
        "Only a paused job can be resumed.";
    job_paused(id) = 8262 b"HY000" User "Job [{id}] has already been paused",
        "Resume the job with ADMIN RESUME DDL JOBS.";
    cannot_alter_job(id, reason) = 8265 b"HY000" User "Job [{id}] can't be altered: {reason}",
        "See the reason in the message, and check the job's type and state with ADMIN SHOW DDL JOBS.";
    cannot_undo_job(id, reason) = 8290 b"HY000" User "Job [{id}] can't be undone: {reason}",
        "Reverse the change manually with another statement.";
    ddl_postponed(id) = 8291 b"HY000" User "Job [{id}] has built and verified its indexes; run ADMIN COMPLETE DDL JOBS {id} to make them visible",
        "This note appears when ilmenite_ddl_postpone_publish is on. To discard the indexes, run ADMIN CANCEL DDL JOBS.";
    no_dropped_table(what) = 8292 b"HY000" User "Can't find dropped or truncated table {what}",
        "A dropped table is retained for ilmenite_ddl_undo_hours, or less if the store runs low on space.";
    foreign_key_not_recovered(name) = 8293 b"HY000" User "Foreign key '{name}' was not recovered with its table",
        "This is only a note. Add the key again with ALTER TABLE … ADD FOREIGN KEY, which validates the rows.";
    constraint_not_restored(name, reason) = 8294 b"HY000" User "The column was restored without constraint '{name}': {reason}",
        "Correct the rows inserted since the drop of the column, then add the constraint again.";
    gc_too_early(start, safe_point) = 9006 b"HY000" Permanent "GC life time is shorter than transaction duration, transaction starts at {start}, GC safe point is {safe_point}",
        "Retry the transaction, and keep it shorter than the GC life time.";
    write_conflict(start, conflict) = 9007 b"HY000" Transient "Write conflict, txnStartTS={start}, conflictCommitTS={conflict} [try again later]",
        "Retry the transaction.";
}
