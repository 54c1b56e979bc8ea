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
        "Check the path, and that the server may read it.";
    database_exists(name) = 1007 b"HY000" User "Can't create database '{name}'; database exists",
        "Choose another name, or CREATE DATABASE IF NOT EXISTS.";
    drop_unknown_database(name) = 1008 b"HY000" User "Can't drop database '{name}'; database doesn't exist",
        "Check the name (SHOW DATABASES), or DROP DATABASE IF EXISTS.";
    disk_full(detail) = 1021 b"HY000" Resource "Disk full ({detail}); free some space, then try again",
        "Free disk space, or point the data or temporary directory elsewhere.";
    too_many_connections() = 1040 b"08004" Resource "Too many connections",
        "Close idle connections or raise max_connections.";
    db_access_denied(user, host, db) = 1044 b"42000" User "Access denied for user '{user}'@'{host}' to database '{db}'",
        "Have the user granted rights on the database.";
    account_gone(user, host) = 1045 b"28000" User "Access denied for user '{user}'@'{host}': the account was dropped or locked",
        "Connect as another user.";
    access_denied(user, host, using) = 1045 b"28000" User "Access denied for user '{user}'@'{host}' (using password: {using})",
        "Check user name and password.";
    no_database_selected() = 1046 b"3D000" User "No database selected",
        "USE a database, or write database.table.";
    unknown_command() = 1047 b"08S01" User "Unknown command",
        "The client sent a protocol command that is not served.";
    column_cannot_be_null(column) = 1048 b"23000" User "Column '{column}' cannot be null",
        "Give the column a value.";
    unknown_database(db) = 1049 b"42000" User "Unknown database '{db}'",
        "CREATE DATABASE, or check the spelling (SHOW DATABASES).";
    table_exists(table) = 1050 b"42S01" User "Table '{table}' already exists",
        "Choose another name, or CREATE TABLE IF NOT EXISTS.";
    unknown_table_drop(table) = 1051 b"42S02" User "Unknown table '{table}'",
        "Check the name (SHOW TABLES), or DROP TABLE IF EXISTS.";
    ambiguous_column(column, clause) = 1052 b"23000" User "Column '{column}' in {clause} is ambiguous",
        "Write table.column.";
    server_shutdown() = 1053 b"08S01" Transient "Server shutdown in progress",
        "Connect again in a moment, or to another node.";
    unknown_column(column, clause) = 1054 b"42S22" User "Unknown column '{column}' in '{clause}'",
        "Check the spelling (SHOW COLUMNS).";
    not_in_group_by(number, clause, column) = 1055 b"42000" User "Expression #{number} of {clause} is not in GROUP BY clause and contains nonaggregated column '{column}' which is not functionally dependent on columns in GROUP BY clause; this is incompatible with sql_mode=only_full_group_by",
        "Group by the column, aggregate it, or take ANY_VALUE(column).";
    wrong_group_field(expr) = 1056 b"42000" User "Can't group on '{expr}'",
        "Group by something that is not an aggregate.";
    identifier_too_long(name) = 1059 b"42000" User "Identifier name '{name}' is too long",
        "Names have at most 64 characters.";
    duplicate_column(column) = 1060 b"42S21" User "Duplicate column name '{column}'",
        "Name the columns differently.";
    duplicate_key_name(name) = 1061 b"42000" User "Duplicate key name '{name}'",
        "Choose another index name, or ADD INDEX IF NOT EXISTS.";
    duplicate_entry(entry, key) = 1062 b"23000" User "Duplicate entry '{entry}' for key '{key}'",
        "The unique key has that value already: change the row, or drop the key.";
    wrong_column_spec(column) = 1063 b"42000" User "Incorrect column specifier for column '{column}'",
        "The attribute does not fit the column's type.";
    syntax(near) = 1064 b"42000" User "You have an error in your SQL syntax; check the manual that corresponds to your MySQL server version for the right syntax to use {near}",
        "Correct the statement where the text points.";
    empty_query() = 1065 b"42000" User "Query was empty",
        "Send a statement.";
    not_unique_table(name) = 1066 b"42000" User "Not unique table/alias: '{name}'",
        "Give one of the two an alias.";
    invalid_default(column) = 1067 b"42000" User "Invalid default value for '{column}'",
        "Give a default the column's type can hold.";
    multiple_primary_key() = 1068 b"42000" User "Multiple primary key defined",
        "A table has one primary key.";
    too_many_keys(max) = 1069 b"42000" User "Too many keys specified; max {max} keys allowed",
        "Drop indexes that are not used.";
    too_many_key_parts(max) = 1070 b"42000" User "Too many key parts specified; max {max} parts allowed",
        "Index fewer columns.";
    key_too_long(max) = 1071 b"42000" User "Specified key was too long; max key length is {max} bytes",
        "Index a prefix: col(n).";
    key_column_missing(column) = 1072 b"42000" User "Key column '{column}' doesn't exist in table",
        "Check the spelling (SHOW COLUMNS).";
    column_too_long(column, max) = 1074 b"42000" User "Column length too big for column '{column}' (max = {max}); use BLOB or TEXT instead",
        "Use TEXT or BLOB.";
    wrong_auto_key() = 1075 b"42000" User "Incorrect table definition; there can be only one auto column and it must be defined as a key",
        "Have one AUTO_INCREMENT column, and a key on it.";
    wrong_field_terminators() = 1083 b"42000" User "Field separator argument is not what is expected; check the manual",
        "Give one character to enclose and one to escape with.";
    wrong_sub_key() = 1089 b"HY000" User "Incorrect prefix key; the used key part isn't a string, the used length is longer than the key part, or the storage engine doesn't support unique prefix keys",
        "Give a prefix length shorter than the column.";
    cant_remove_all_columns() = 1090 b"42000" User "You can't delete all columns with ALTER TABLE; use DROP TABLE instead",
        "DROP TABLE.";
    cant_drop(name) = 1091 b"42000" User "Can't DROP '{name}'; check that column/key exists",
        "Check the name (SHOW CREATE TABLE).";
    no_such_thread(id) = 1094 b"HY000" User "Unknown thread id: {id}",
        "SHOW PROCESSLIST names those that exist.";
    kill_denied(id) = 1095 b"HY000" User "You are not owner of thread {id}",
        "Only its user or an administrator may end it.";
    no_tables_used() = 1096 b"HY000" User "No tables used",
        "Name a table, or write what to select.";
    too_big_set(column) = 1097 b"HY000" User "Too many strings for column {column} and SET",
        "A SET has at most 64 members.";
    table_not_locked_for_write(table) = 1099 b"HY000" User "Table '{table}' was locked with a READ lock and can't be updated",
        "LOCK TABLES … WRITE, or UNLOCK TABLES.";
    table_not_locked(table) = 1100 b"HY000" User "Table '{table}' was not locked with LOCK TABLES",
        "Name it in LOCK TABLES, too, or UNLOCK TABLES.";
    blob_cant_have_default(column) = 1101 b"42000" User "BLOB, TEXT, GEOMETRY or JSON column '{column}' can't have a default value",
        "Leave the default out.";
    wrong_db_name(name) = 1102 b"42000" User "Incorrect database name '{name}'",
        "Choose a name of 1 to 64 characters without a trailing space.";
    wrong_table_name(name) = 1103 b"42000" User "Incorrect table name '{name}'",
        "Choose a name of 1 to 64 characters without a trailing space.";
    too_many_rows_to_join() = 1104 b"42000" User "The SELECT would examine more than MAX_JOIN_SIZE rows; check your WHERE and use SET SQL_BIG_SELECTS=1 or SET MAX_JOIN_SIZE=# if the SELECT is okay",
        "Add conditions, or lift the limit.";
    long_data_too_long() = 1105 b"HY000" Permanent "Parameter of prepared statement which is set through mysql_send_long_data() is longer than 'max_allowed_packet' bytes",
        "Send less, or raise max_allowed_packet.";
    client_certificates_unchecked() = 1105 b"HY000" Permanent "This server checks no client certificates, so nobody could log in to an account that requires one",
        "Start the server with --tls-ca, or REQUIRE SSL.";
    unknown(message) = 1105 b"HY000" Permanent "{message}",
        "The text says what happened.";
    unknown_table(table, clause) = 1109 b"42S02" User "Unknown table '{table}' in {clause}",
        "Name the table in FROM.";
    field_specified_twice(column) = 1110 b"42000" User "Column '{column}' specified twice",
        "Name it once.";
    invalid_group_func() = 1111 b"HY000" User "Invalid use of group function",
        "Aggregates belong in the select list, HAVING or ORDER BY.";
    table_must_have_columns() = 1113 b"42000" User "A table must have at least 1 column",
        "Define a column.";
    unknown_charset(charset) = 1115 b"42000" User "Unknown character set: '{charset}'",
        "SHOW CHARACTER SET names those there are.";
    too_many_columns() = 1117 b"HY000" User "Too many columns",
        "A table has at most 1017 columns.";
    row_too_big(max) = 1118 b"42000" User "Row size too large. The maximum row size for the used table type, not counting BLOBs, is {max}. This includes storage overhead, check the manual. You have to change some columns to TEXT or BLOBs",
        "Use TEXT or BLOB.";
    column_count_mismatch(row) = 1136 b"21S01" User "Column count doesn't match value count at row {row}",
        "Give as many values as columns.";
    invalid_use_of_null() = 1138 b"22004" User "Invalid use of NULL value",
        "Change the NULL values first.";
    mix_of_group_func(number, clause, column) = 1140 b"42000" User "In aggregated query without GROUP BY, expression #{number} of {clause} contains nonaggregated column '{column}'; this is incompatible with sql_mode=only_full_group_by",
        "Add GROUP BY, or aggregate the column.";
    no_such_grant(user, host) = 1141 b"42000" User "There is no such grant defined for user '{user}' on host '{host}'",
        "SHOW GRANTS names those there are.";
    table_access_denied(command, user, host, table) = 1142 b"42000" User "{command} command denied to user '{user}'@'{host}' for table '{table}'",
        "Have the right granted.";
    column_access_denied(command, user, host, column, table) = 1143 b"42000" User "{command} command denied to user '{user}'@'{host}' for column '{column}' in table '{table}'",
        "Have the right granted.";
    illegal_grant() = 1144 b"42000" User "Illegal GRANT/REVOKE command; please consult the manual to see which privileges can be used",
        "Grant what the level can have: SHOW PRIVILEGES.";
    no_such_table(db, table) = 1146 b"42S02" User "Table '{db}.{table}' doesn't exist",
        "Check the spelling (SHOW TABLES).";
    no_such_table_grant(user, host, table) = 1147 b"42000" User "There is no such grant defined for user '{user}' on host '{host}' on table '{table}'",
        "SHOW GRANTS names those there are.";
    packet_too_large() = 1153 b"08S01" User "Got a packet bigger than 'max_allowed_packet' bytes",
        "Send less at once or raise max_allowed_packet.";
    packets_out_of_order() = 1156 b"08S01" User "Got packets out of order",
        "The connection is broken: open another.";
    wrong_column_name(name) = 1166 b"42000" User "Incorrect column name '{name}'",
        "Choose a name of 1 to 64 characters without a trailing space.";
    wrong_key_column(column) = 1167 b"42000" User "The used storage engine can't index column '{column}'",
        "Index another column.";
    blob_key_without_length(column) = 1170 b"42000" User "BLOB/TEXT column '{column}' used in key specification without a key length",
        "Index a prefix: col(n).";
    primary_cant_have_null() = 1171 b"42000" User "All parts of a PRIMARY KEY must be NOT NULL; if you need NULL in a key, use UNIQUE instead",
        "Declare the columns NOT NULL, or use UNIQUE.";
    too_many_rows() = 1172 b"42000" User "Result consisted of more than one row",
        "Add LIMIT 1, or a condition that only one row meets.";
    unsafe_update() = 1175 b"HY000" User "You are using safe update mode and you tried to update a table without a WHERE that uses a KEY column. ",
        "Name rows by a key, add LIMIT, or SET sql_safe_updates = 0.";
    key_does_not_exist(key, table) = 1176 b"42000" User "Key '{key}' doesn't exist in table '{table}'",
        "SHOW INDEX names those there are.";
    init_connect_failed(id, user, host, detail) = 1184 b"08S01" User "Aborting connection {id} to db: 'unconnected' user: '{user}' host: '{host}' (init_connect: {detail})",
        "An administrator corrects init_connect; it is not run for administrators.";
    lock_or_active_transaction() = 1192 b"HY000" User "Can't execute the given command because you have active locked tables or an active transaction",
        "UNLOCK TABLES, or COMMIT, first.";
    unknown_system_variable(name) = 1193 b"HY000" User "Unknown system variable '{name}'",
        "SHOW VARIABLES names those there are.";
    temporary_table_lost(table) = 1194 b"HY000" Permanent "Temporary table '{table}' has lost its rows: its node was away too long",
        "DROP TEMPORARY TABLE, and make it again.";
    too_many_user_connections(user) = 1203 b"42000" Resource "User {user} already has more than 'max_user_connections' active connections",
        "Close idle connections or raise max_user_connections.";
    ddl_outlasted(job) = 1205 b"HY000" Transient "Lock wait timeout exceeded; the change is made, but transactions go on by what was there before: job {job} waits for them",
        "A note: information_schema.ddl_blockers names them.";
    lock_wait_timeout() = 1205 b"HY000" Transient "Lock wait timeout exceeded; try restarting transaction",
        "Run the transaction again.";
    wrong_arguments(function) = 1210 b"HY000" User "Incorrect arguments to {function}",
        "Check the arguments.";
    deadlock() = 1213 b"40001" Transient "Deadlock found when trying to get lock; try restarting transaction",
        "Run the transaction again.";
    cannot_add_foreign_key() = 1215 b"HY000" User "Cannot add foreign key constraint",
        "Temporary tables have none.";
    wrong_usage(left, right) = 1221 b"HY000" User "Incorrect usage of {left} and {right}",
        "The two do not go together.";
    different_column_counts() = 1222 b"21000" User "The used SELECT statements have a different number of columns",
        "Select as many columns on both sides.";
    cant_update_with_read_lock() = 1223 b"HY000" User "Can't execute the query because you have a conflicting read lock",
        "UNLOCK TABLES first.";
    specific_access_denied(privilege) = 1227 b"42000" User "Access denied; you need (at least one of) the {privilege} privilege(s) for this operation",
        "Have the privilege granted.";
    local_variable(name) = 1228 b"HY000" User "Variable '{name}' is a SESSION variable and can't be used with SET GLOBAL",
        "SET SESSION.";
    global_variable(name) = 1229 b"HY000" User "Variable '{name}' is a GLOBAL variable and should be set with SET GLOBAL",
        "SET GLOBAL.";
    wrong_value_for_variable(name, value) = 1231 b"42000" User "Variable '{name}' can't be set to the value of '{value}'",
        "The text or the documentation says which values are allowed.";
    variable_refused(name, value, detail) = 1231 b"42000" User "Variable '{name}' can't be set to the value of '{value}': {detail}",
        "The text says what is wrong with it.";
    wrong_type_for_variable(name) = 1232 b"42000" User "Incorrect argument type to variable '{name}'",
        "Give a value of the variable's type.";
    not_supported_yet(what) = 1235 b"42000" User "This version of Ilmenite doesn't yet support '{what}'",
        "Write it another way.";
    array_outside_index() = 1235 b"42000" User "This version of Ilmenite doesn't yet support 'Use of CAST( .. AS .. ARRAY) outside of functional index in CREATE(non-SELECT)/ALTER TABLE or in general expressions'",
        "Index the array, and ask for its elements by MEMBER OF, JSON_CONTAINS or JSON_OVERLAPS.";
    wrong_variable_scope(name, kind) = 1238 b"HY000" User "Variable '{name}' is a {kind} variable",
        "It cannot be set like that.";
    session_variable_read_only(name) = 1238 b"HY000" User "SESSION variable '{name}' is read-only. Use SET GLOBAL to assign the value",
        "SET GLOBAL.";
    wrong_foreign_key(name, reason) = 1239 b"42000" User "Incorrect foreign key definition for '{name}': {reason}",
        "Name as many columns of the other table as refer to them.";
    operand_columns(count) = 1241 b"21000" User "Operand should contain {count} column(s)",
        "Compare rows of the same width.";
    subquery_more_than_one_row() = 1242 b"21000" User "Subquery returns more than 1 row",
        "Add LIMIT 1, or use IN.";
    unknown_statement_handler(name, command) = 1243 b"HY000" User "Unknown prepared statement handler ({name}) given to {command}",
        "PREPARE it first.";
    derived_must_have_alias() = 1248 b"42000" User "Every derived table must have its own alias",
        "Give the subquery in FROM an alias.";
    client_too_old_for_plugin() = 1251 b"08004" User "Client does not support authentication protocol requested by server; consider upgrading MySQL client",
        "Use a newer client, or an account with mysql_native_password.";
    collation_charset_mismatch(collation, charset) = 1253 b"42000" User "COLLATION '{collation}' is not valid for CHARACTER SET '{charset}'",
        "Choose a collation of that character set (SHOW COLLATION).";
    zlib_too_big(max) = 1256 b"HY000" User "Uncompressed data size too large; the maximum size is {max} (probably, length of uncompressed data was corrupted)",
        "A warning: the value is NULL. Raise max_allowed_packet if the data is right.";
    zlib_buffer_too_small() = 1258 b"HY000" User "ZLIB: Not enough room in the output buffer (probably, length of uncompressed data was corrupted)",
        "A warning: the value is NULL. Uncompress what COMPRESS() gave, whole.";
    zlib_data_corrupted() = 1259 b"HY000" User "ZLIB: Input data corrupted",
        "A warning: the value is NULL. Uncompress what COMPRESS() gave, whole.";
    cut_value_group_concat(row) = 1260 b"HY000" User "Row {row} was cut by GROUP_CONCAT()",
        "Raise group_concat_max_len.";
    too_few_records(row) = 1261 b"01000" User "Row {row} doesn't contain data for all columns",
        "Name the columns the file has.";
    too_many_records(row) = 1262 b"01000" User "Row {row} was truncated; it contained more data than there were input columns",
        "Name all columns the file has; read the others into variables.";
    null_to_not_null(column, row) = 1263 b"22004" User "Column set to default value; NULL supplied to NOT NULL column '{column}' at row {row}",
        "Correct the file, or read the field into a variable and SET the column.";
    out_of_range(column, row) = 1264 b"22003" User "Out of range value for column '{column}' at row {row}",
        "Store a smaller value or widen the column.";
    data_truncated(column, row) = 1265 b"01000" User "Data truncated for column '{column}' at row {row}",
        "Store a value the column can hold.";
    other_engine(engine, table) = 1266 b"HY000" User "Using storage engine {engine} for table '{table}'",
        "A warning. Leave ENGINE out.";
    illegal_mix_2(left, right, operation) = 1267 b"HY000" User "Illegal mix of collations {left} and {right} for operation '{operation}'",
        "Add COLLATE to one side.";
    cannot_revoke_all() = 1269 b"HY000" User "Can't revoke all privileges for one or more of the requested users",
        "Check which accounts there are.";
    illegal_mix_3(first, second, third, operation) = 1270 b"HY000" User "Illegal mix of collations {first}, {second}, {third} for operation '{operation}'",
        "Add COLLATE to one of them.";
    illegal_mix(operation) = 1271 b"HY000" User "Illegal mix of collations for operation '{operation}'",
        "Add COLLATE to one of them.";
    unknown_collation(collation) = 1273 b"HY000" User "Unknown collation: '{collation}'",
        "SHOW COLLATION names those there are.";
    wrong_index_name(name) = 1280 b"42000" User "Incorrect index name '{name}'",
        "Choose a name of 1 to 64 characters other than PRIMARY.";
    unknown_engine(engine) = 1286 b"42000" User "Unknown storage engine '{engine}'",
        "Leave ENGINE out.";
    non_updatable_table(table, statement) = 1288 b"HY000" User "The target table {table} of the {statement} is not updatable",
        "Name the table below it.";
    read_only_server(option) = 1290 b"HY000" User "The MySQL server is running with the --{option} option so it cannot execute this statement",
        "Wait until it is switched off (SET GLOBAL read_only = OFF), or write elsewhere.";
    duplicated_value_in_type(column, value, kind) = 1291 b"HY000" User "Column '{column}' has duplicated value '{value}' in {kind}",
        "Name each member once.";
    truncated_wrong_value(kind, value) = 1292 b"22007" User "Truncated incorrect {kind} value: '{value}'",
        "Give a value of that type.";
    incorrect_time(kind, value) = 1292 b"22007" User "Incorrect {kind} value: '{value}'",
        "Give a value of that type.";
    incorrect_time_for_column(kind, value, column, row) = 1292 b"22007" User "Incorrect {kind} value: '{value}' for column '{column}' at row {row}",
        "Give a value of that type.";
    invalid_on_update(column) = 1294 b"HY000" User "Invalid ON UPDATE clause for '{column}' column",
        "Only DATETIME and TIMESTAMP columns can have it, with CURRENT_TIMESTAMP of the same precision.";
    unsupported_in_prepare() = 1295 b"HY000" User "This command is not supported in the prepared statement protocol yet",
        "Send it as text.";
    unknown_time_zone(zone) = 1298 b"HY000" User "Unknown or incorrect time zone: '{zone}'",
        "Use an IANA name, an offset like +02:00, or SYSTEM.";
    invalid_character_string(charset, value) = 1300 b"HY000" User "Invalid {charset} character string: '{value}'",
        "Send text in the connection's character set.";
    allowed_packet_overflowed(function, bytes) = 1301 b"HY000" User "Result of {function}() was larger than max_allowed_packet ({bytes}) - truncated",
        "Ask for less, or raise max_allowed_packet.";
    does_not_exist(kind, name) = 1305 b"42000" User "{kind} {name} does not exist",
        "Check the spelling.";
    query_interrupted() = 1317 b"70100" Cancelled "Query execution was interrupted",
        "Somebody ended it (KILL, a timeout, a shutdown).";
    ddl_job_detached(id) = 1317 b"70100" Cancelled "Query execution was interrupted; DDL job {id} goes on in the background",
        "ADMIN SHOW DDL JOBS shows it; ADMIN CANCEL DDL JOBS ends it.";
    no_data() = 1329 b"02000" User "No data - zero rows fetched, selected, or processed",
        "Nothing was found; the variables keep their values.";
    view_no_explain() = 1345 b"HY000" User "EXPLAIN/SHOW can not be issued; lacking privileges for underlying table",
        "A plan shows what views are made of: it needs SHOW VIEW on them, and SELECT on their tables.";
    wrong_object(name, kind) = 1347 b"HY000" User "'{name}' is not {kind}",
        "Name an object of that kind.";
    column_not_updatable(column) = 1348 b"HY000" User "Column '{column}' is not updatable",
        "It is computed: change what it is computed from.";
    view_select_clause(clause) = 1350 b"HY000" User "View's SELECT contains a '{clause}' clause",
        "Leave the clause out.";
    view_select_variable() = 1351 b"HY000" User "View's SELECT contains a variable or parameter",
        "Write the value itself.";
    view_select_temporary(table) = 1352 b"HY000" User "View's SELECT refers to a temporary table '{table}'",
        "Read a table that other sessions see too.";
    view_wrong_list() = 1353 b"HY000" User "In definition of view, derived table or common table expression, SELECT list and column names list have different column counts",
        "Name as many columns as there are.";
    view_no_merge() = 1354 b"HY000" User "View merge algorithm can't be used here for now (assumed undefined algorithm)",
        "A warning. Leave ALGORITHM out.";
    view_invalid(view) = 1356 b"HY000" User "View '{view}' references invalid table(s) or column(s) or function(s) or definer/invoker of view lack rights to use them",
        "SHOW CREATE VIEW says what it reads; CREATE OR REPLACE VIEW defines it anew.";
    no_such_trigger() = 1360 b"HY000" User "Trigger does not exist",
        "There are no triggers.";
    no_default_for_field(column) = 1364 b"HY000" User "Field '{column}' doesn't have a default value",
        "Give the column a value.";
    division_by_zero() = 1365 b"22012" User "Division by 0",
        "Guard with NULLIF(divisor, 0).";
    incorrect_value_for_column(kind, value, column, row) = 1366 b"HY000" User "Incorrect {kind} value: '{value}' for column '{column}' at row {row}",
        "Store a value of the column's type and character set.";
    illegal_value_for_type(kind, value) = 1367 b"22007" User "Illegal {kind} '{value}' value found during parsing",
        "Give a value of that type.";
    view_check_not_updatable(view) = 1368 b"HY000" User "CHECK OPTION on non-updatable view '{view}'",
        "Leave WITH CHECK OPTION out.";
    view_check_failed(view) = 1369 b"HY000" User "CHECK OPTION failed '{view}'",
        "The view would not show the row: write it to the table below.";
    too_many_placeholders() = 1390 b"HY000" User "Prepared statement contains too many placeholders",
        "At most 65535 to a statement.";
    key_part_zero(column) = 1391 b"HY000" User "Key part '{column}' length cannot be 0",
        "Give a length of at least 1.";
    view_multiple_update(view) = 1393 b"HY000" User "Can not modify more than one base table through a join view '{view}'",
        "Change one table at a time.";
    view_join_without_fields(view) = 1394 b"HY000" User "Can not insert into join view '{view}' without fields list",
        "Name the columns, of one of its tables.";
    view_join_delete(view) = 1395 b"HY000" User "Can not delete from join view '{view}'",
        "Delete from the table below.";
    cannot_user(operation, user) = 1396 b"HY000" User "Operation {operation} failed for {user}",
        "Check which accounts there are (SELECT user, host FROM mysql.user).";
    last_administrator(operation, user) = 1396 b"HY000" User "Operation {operation} failed for {user}: nobody would be left to administer accounts",
        "Give another account all privileges WITH GRANT OPTION first.";
    data_too_long(column, row) = 1406 b"22001" User "Data too long for column '{column}' at row {row}",
        "Shorten the value or widen the column.";
    text_too_long(length, max) = 1406 b"22001" User "Data too long: {length} characters where {max} are allowed",
        "Shorten the value.";
    load_fixed_to_variable() = 1409 b"HY000" User "Can't load value from file with fixed size rows to variable",
        "Name columns only, or say what fields are terminated by.";
    cannot_create_with_grant() = 1410 b"42000" User "You are not allowed to create a user with GRANT",
        "CREATE USER first.";
    wrong_value_for_function(kind, value, function) = 1411 b"HY000" User "Incorrect {kind} value: '{value}' for function {function}",
        "Give a value of that type.";
    table_changed() = 1412 b"HY000" User "Table definition has changed, please retry transaction",
        "Begin the transaction anew: what it reads is older than the change.";
    no_open_cursor(id) = 1421 b"HY000" User "The statement ({id}) has no open cursor.",
        "Execute it with a cursor first; one is closed when its last row has been fetched.";
    no_default_for_view_field(view) = 1423 b"HY000" User "Field of view '{view}' underlying table doesn't have a default value",
        "Insert into the table below, or give its column a default.";
    too_big_scale(scale, column, max) = 1425 b"42000" User "Too big scale {scale} specified for column '{column}'. Maximum is {max}.",
        "Give a smaller scale.";
    too_big_precision(precision, column, max) = 1426 b"42000" User "Too-big precision {precision} specified for '{column}'. Maximum is {max}.",
        "Give a smaller precision.";
    m_bigger_than_d(column) = 1427 b"42000" User "For float(M,D), double(M,D) or decimal(M,D), M must be >= D (column '{column}').",
        "Give M >= D.";
    stack_overrun() = 1436 b"HY000" User "Thread stack overrun: the statement nests too deep",
        "Write it with less nesting.";
    too_big_display_width(column, max) = 1439 b"42000" User "Display width out of range for column '{column}' (max = {max})",
        "Give a smaller width.";
    datetime_field_overflow(field) = 1441 b"22008" User "Datetime function: {field} field overflow",
        "Give a smaller interval.";
    no_such_definer(user, host) = 1449 b"HY000" User "The user specified as a definer ('{user}'@'{host}') does not exist",
        "Create the account, or the view anew with another definer.";
    view_changes_schema(from, to) = 1450 b"HY000" User "Changing schema from '{from}' to '{to}' is not allowed.",
        "Drop the view, and create it in the other database.";
    row_is_referenced(constraint) = 1451 b"23000" User "Cannot delete or update a parent row: a foreign key constraint fails ({constraint})",
        "Delete or change the rows that refer to it first.";
    no_referenced_row(constraint) = 1452 b"23000" User "Cannot add or update a child row: a foreign key constraint fails ({constraint})",
        "Insert the row that is referred to first.";
    too_many_prepared(max) = 1461 b"42000" Resource "Can't create more than max_prepared_stmt_count statements (current value: {max})",
        "Close statements that are not used.";
    too_many_cursors(max, place) = 1461 b"42000" Resource "Can't have more than {max} open cursors with large results on one {place}",
        "Fetch the rows of others to their end, or close or reset their statements.";
    view_recursive(view) = 1462 b"HY000" User "'{view}' contains view recursion",
        "CREATE OR REPLACE one of the views, so that it reads something else.";
    autoinc_read_failed() = 1467 b"HY000" User "Failed to read auto-increment value from storage engine",
        "The column's type has no greater number left: give it a larger type (ALTER TABLE … MODIFY).";
    user_name_too_long(user) = 1470 b"HY000" User "String '{user}' is too long for user name (should be no longer than 32)",
        "Choose a shorter name.";
    not_insertable(table, statement) = 1471 b"HY000" User "The target table {table} of the {statement} is not insertable-into",
        "Name the table below it.";
    too_deeply_nested() = 1473 b"HY000" User "Too high level of nesting for select",
        "Write it with less nesting: more than 63 queries cannot stand within each other.";
    partition_values_missing(kind, how) = 1479 b"HY000" User "Syntax error: {kind} PARTITIONING requires definition of VALUES {how} for each partition",
        "Give every partition its values.";
    partition_values_of_other_kind(kind, how) = 1480 b"HY000" User "Only {kind} PARTITIONING can use VALUES {how} in partition definition",
        "Use the values that fit the kind of partitioning.";
    partition_maxvalue_not_last() = 1481 b"HY000" User "MAXVALUE can only be used in last partition definition",
        "Move the partition to the end.";
    partition_count_differs() = 1484 b"HY000" User "Wrong number of partitions defined, mismatch with previous setting",
        "Leave PARTITIONS n out, or define so many.";
    partition_function_varies() = 1486 b"HY000" User "Constant, random or timezone-dependent expressions in (sub)partitioning function are not allowed",
        "Use columns, and of a TIMESTAMP its UNIX_TIMESTAMP().";
    partition_field_missing() = 1488 b"HY000" User "Field in list of fields for partition function not found in table",
        "Name columns of the table.";
    partition_function_type(what) = 1491 b"HY000" User "The {what} function returns the wrong type",
        "Use an expression that gives an integer.";
    partitions_must_be_defined(kind) = 1492 b"HY000" User "For {kind} partitions each partition must be defined",
        "Define them: (PARTITION p0 VALUES …, …).";
    partition_ranges_not_increasing() = 1493 b"HY000" User "VALUES LESS THAN value must be strictly increasing for each partition",
        "Order the partitions by their ends.";
    partition_value_twice() = 1495 b"HY000" User "Multiple definition of same constant in list partitioning",
        "Name each value once.";
    too_many_partitions() = 1499 b"HY000" User "Too many partitions (including subpartitions) were defined",
        "There are 8192 at most.";
    partition_by_blob() = 1502 b"HY000" User "A BLOB field is not allowed in partition function",
        "Use another column.";
    key_without_partition_columns(what) = 1503 b"HY000" User "A {what} must include all columns in the table's partitioning function (prefixed columns are not considered).",
        "Add the columns to the key, or divide the table by others.";
    no_partitions(what) = 1504 b"HY000" User "Number of {what} = 0 is not an allowed value",
        "Ask for one at least.";
    not_partitioned() = 1505 b"HY000" User "Partition management on a not partitioned table is not possible",
        "See SHOW CREATE TABLE; CREATE the table with PARTITION BY.";
    foreign_key_and_partitions() = 1506 b"HY000" User "Foreign keys are not yet supported in conjunction with partitioning",
        "Leave one of the two out.";
    partition_list_wrong(what) = 1507 b"HY000" User "Error in list of partitions to {what}",
        "See SHOW CREATE TABLE for the names.";
    cannot_drop_all_partitions() = 1508 b"HY000" User "Cannot remove all partitions, use DROP TABLE instead",
        "Leave one, or DROP TABLE.";
    only_on_hash_and_key(what) = 1509 b"HY000" User "{what} PARTITION can only be used on HASH/KEY partitions",
        "DROP PARTITION or REORGANIZE PARTITION takes those with values.";
    reorganize_changes_number() = 1510 b"HY000" User "REORGANIZE PARTITION can only be used to reorganize partitions not to change their numbers",
        "ADD PARTITION or COALESCE PARTITION changes how many there are.";
    reorganize_needs_names() = 1511 b"HY000" User "REORGANIZE PARTITION without parameters can only be used on auto-partitioned tables using HASH PARTITIONs",
        "Name the partitions, and what is to become of them.";
    only_on_range_and_list(what) = 1512 b"HY000" User "{what} PARTITION can only be used on RANGE/LIST partitions",
        "TRUNCATE PARTITION takes the rows alone.";
    no_partition_to_add() = 1514 b"HY000" User "At least one partition must be added",
        "Say how many, or name them.";
    no_partition_to_coalesce() = 1515 b"HY000" User "At least one partition must be coalesced",
        "Say how many less there are to be.";
    reorganizes_too_many() = 1516 b"HY000" User "More partitions to reorganize than there are partitions",
        "Name each once.";
    duplicate_partition(name) = 1517 b"HY000" User "Duplicate partition name {name}",
        "Name each partition differently.";
    reorganized_not_consecutive() = 1519 b"HY000" User "When reorganizing a set of partitions they must be in consecutive order",
        "Name those in between, too.";
    reorganize_changes_range() = 1520 b"HY000" User "Reorganize of range partitions cannot change total ranges except for last partition where it can extend the range",
        "End the new partitions where the old ones end.";
    plugin_not_loaded(name) = 1524 b"HY000" User "Plugin '{name}' is not loaded",
        "Use mysql_native_password or caching_sha2_password.";
    wrong_value(kind, value) = 1525 b"HY000" User "Incorrect {kind} value: '{value}'",
        "Give a value of that type.";
    no_partition_for(value) = 1526 b"HY000" User "Table has no partition for value {value}",
        "Add a partition that takes it.";
    unknown_event(name) = 1539 b"HY000" User "Unknown event '{name}'",
        "There are no events.";
    foreign_key_needs_index(index) = 1553 b"HY000" User "Cannot drop index '{index}': needed in a foreign key constraint",
        "Drop the foreign key first, or add another index that begins with its columns.";
    partitioned_temporary() = 1562 b"HY000" User "Cannot create temporary table with partitions",
        "Leave one of the two out.";
    partition_constant_out_of_domain() = 1563 b"HY000" User "Partition constant is out of partition function domain",
        "Use a value that the function can have.";
    partition_function_not_allowed() = 1564 b"HY000" User "This partition function is not allowed",
        "The manual lists those that are.";
    null_in_less_than() = 1566 b"HY000" User "Not allowed to use NULL value in VALUES LESS THAN",
        "NULL is in the first partition in any case.";
    cant_change_tx() = 1568 b"25001" User "Transaction characteristics can't be changed while a transaction is in progress",
        "COMMIT first.";
    wrong_param_count(function) = 1582 b"42000" User "Incorrect parameter count in the call to native function '{function}'",
        "Check the function's arguments.";
    wrong_native_parameters(function) = 1583 b"42000" User "Incorrect parameters in the call to native function '{function}'",
        "Give the function what its page in MySQL's manual says.";
    option_ignored(option) = 1618 b"HY000" User "<{option}> option ignored",
        "A warning: it changes nothing here. Leave it out.";
    table_comment_too_long(name, max) = 1628 b"HY000" User "Comment for table '{name}' is too long (max = {max})",
        "Shorten it.";
    field_comment_too_long(name, max) = 1629 b"HY000" User "Comment for field '{name}' is too long (max = {max})",
        "Shorten it.";
    unknown_locale(name) = 1649 b"HY000" User "Unknown locale: '{name}'",
        "Take a name that the manual lists, such as en_US or de_DE.";
    duplicate_partition_field(name) = 1652 b"HY000" User "Duplicate partition field name '{name}'",
        "Name each column once.";
    partition_columns_differ() = 1653 b"HY000" User "Inconsistency in usage of column lists for partitioning",
        "Give as many values as there are columns.";
    partition_value_type() = 1654 b"HY000" User "Partition column values of incorrect type",
        "Use values of the column's type.";
    partition_values_several(kind) = 1657 b"HY000" User "Cannot have more than one value for this type of {kind} partitioning",
        "Use RANGE COLUMNS or LIST COLUMNS.";
    partition_field_type(name) = 1659 b"HY000" User "Field '{name}' is of a not allowed type for this type of partitioning",
        "Use KEY, the COLUMNS form, or a function of the column.";
    unsafe_system_function() = 1674 b"HY000" User "Statement is unsafe because it uses a system function that may return a different value on the replica.",
        "Add the column without the default, set its values by UPDATE, then SET DEFAULT.";
    index_comment_too_long(name, max) = 1688 b"HY000" User "Comment for index '{name}' is too long (max = {max})",
        "Shorten it.";
    value_out_of_range(kind, expr) = 1690 b"22003" User "{kind} value is out of range in '{expr}'",
        "Compute in DECIMAL or DOUBLE: CAST an operand.";
    partition_value_not_integer(name) = 1697 b"HY000" User "VALUES value for partition '{name}' must have type INT",
        "Write an integer.";
    truncate_referenced(constraint) = 1701 b"42000" User "Cannot truncate a table referenced in a foreign key constraint ({constraint})",
        "DELETE its rows, or drop the foreign key first.";
    moved_under_two_names(first, second) = 1706 b"HY000" User "Primary key/partition key update is not allowed since the table is updated both as '{first}' and '{second}'",
        "Change the key under one name only.";
    exchange_of_other(what) = 1731 b"HY000" User "Non matching attribute '{what}' between partition and table",
        "Make both alike first.";
    exchange_with_partitioned(name) = 1732 b"HY000" User "Table to exchange with partition is partitioned: '{name}'",
        "EXCHANGE takes one partition and one table without any.";
    exchange_with_temporary(name) = 1733 b"HY000" User "Table to exchange with partition is temporary: '{name}'",
        "Exchange it with a table that stays.";
    unknown_partition(name, table) = 1735 b"HY000" User "Unknown partition '{name}' in table '{table}'",
        "See SHOW CREATE TABLE.";
    exchange_of_different() = 1736 b"HY000" User "Tables have different definitions",
        "Make the table by CREATE TABLE … LIKE and ALTER TABLE … REMOVE PARTITIONING.";
    exchange_of_misfit() = 1737 b"HY000" User "Found a row that does not match the partition",
        "Only rows that belong to the partition may come into it.";
    exchange_with_foreign_keys(name) = 1740 b"HY000" User "Table to exchange with partition has foreign key references: '{name}'",
        "Drop the foreign keys first.";
    partition_clause_without_partitions() = 1747 b"HY000" User "PARTITION () clause on non partitioned table",
        "Leave the clause out.";
    row_outside_partitions() = 1748 b"HY000" User "Found a row not matching the given partition set",
        "Name the partition the row belongs to, or none.";
    unknown_explain_format(name) = 1791 b"HY000" User "Unknown EXPLAIN format name: '{name}'",
        "Use traditional, brief, tree or json.";
    read_only_transaction() = 1792 b"25006" User "Cannot execute statement in a READ ONLY transaction.",
        "Start the transaction READ WRITE.";
    unknown_alter_algorithm(name) = 1800 b"HY000" User "Unknown ALGORITHM '{name}'",
        "Use DEFAULT, INSTANT, INPLACE or COPY.";
    unknown_alter_lock(name) = 1801 b"HY000" User "Unknown LOCK type '{name}'",
        "Use DEFAULT, NONE, SHARED or EXCLUSIVE.";
    invalid_year_length() = 1818 b"HY000" User "Supports only YEAR or YEAR(4) column.",
        "Write YEAR.";
    must_change_password() = 1820 b"HY000" User "You must reset your password using ALTER USER statement before executing this statement.",
        "ALTER USER USER() IDENTIFIED BY 'new password'.";
    foreign_key_no_parent_index(name, table) = 1822 b"HY000" User "Failed to add the foreign key constraint. Missing index for constraint '{name}' in the referenced table '{table}'",
        "Add an index that begins with the columns referred to, in their order.";
    foreign_key_no_parent(table) = 1824 b"HY000" User "Failed to open the referenced table '{table}'",
        "Create the table referred to first, or SET foreign_key_checks = 0.";
    duplicate_foreign_key(name) = 1826 b"HY000" User "Duplicate foreign key constraint name '{name}'",
        "Choose another name: they are unique within a database.";
    password_format() = 1827 b"HY000" User "The password hash doesn't have the expected format. Check if the correct password algorithm is being used with the PASSWORD() function.",
        "Give the hash as mysql.user shows it.";
    foreign_key_needs_column(column, name) = 1828 b"HY000" User "Cannot drop column '{column}': needed in a foreign key constraint '{name}'",
        "Drop the foreign key first.";
    foreign_key_needs_parent_column(column, name, table) = 1829 b"HY000" User "Cannot drop column '{column}': needed in a foreign key constraint '{name}' of table '{table}'",
        "Drop the foreign key first.";
    foreign_key_not_null(column, name) = 1830 b"HY000" User "Column '{column}' cannot be NOT NULL: needed in a foreign key constraint '{name}' SET NULL",
        "Let the column be NULL, or choose another action.";
    duplicate_index(name, table) = 1831 b"HY000" User "Duplicate index '{name}' defined on the table '{table}'. This is deprecated and will be disallowed in a future release.",
        "Drop one of the two: each write pays for both.";
    malformed_packet() = 1835 b"HY000" User "Malformed communication packet.",
        "The client sent what the protocol does not allow: check its version.";
    alter_not_supported(what, instead) = 1845 b"0A000" User "{what} is not supported for this operation. Try {instead}.",
        "Use what the text names.";
    alter_not_supported_reason(what, reason, instead) = 1846 b"0A000" User "{what} is not supported. Reason: {reason}. Try {instead}.",
        "Use what the text names.";
    password_expired() = 1862 b"HY000" User "Your password has expired. To log in you must change it using a client that supports expired passwords.",
        "Log in with such a client (mysql --connect-expired-password), or have an administrator set a new password.";
    row_in_wrong_partition() = 1863 b"HY000" User "Found a row in wrong partition",
        "Such as an EXCHANGE without validation leaves: PARTITION BY puts all rows where they belong.";
    aes_invalid_iv(function, bytes) = 1882 b"HY000" User "The initialization vector supplied to {function} is too short. Must be at least {bytes} bytes long",
        "Give RANDOM_BYTES(16), and keep it with the encrypted value.";
    foreign_key_depth(depth) = 3008 b"HY000" User "Foreign key cascade delete/update exceeds max depth of {depth}.",
        "Delete from the tables at the end of the chain first.";
    invalid_field_size(column) = 3013 b"HY000" User "Invalid size for column '{column}'.",
        "Give a size of at least 1.";
    invalid_argument_for_logarithm() = 3020 b"2201E" User "Invalid argument for logarithm",
        "A warning, the result is NULL. Check the argument.";
    max_execution_time() = 3024 b"HY000" Cancelled "Query execution was interrupted, maximum statement execution time exceeded",
        "Raise max_execution_time, or ask for less.";
    aggregate_in_order_alone(number) = 3029 b"HY000" User "Expression #{number} of ORDER BY contains aggregate function and applies to the result of a non-aggregated query",
        "Leave it out: one row has no order. Or GROUP BY something.";
    lock_name_wrong(name) = 3057 b"42000" User "Incorrect user-level lock name '{name}'.",
        "A lock's name has 1 to 64 characters.";
    incorrect_type_for_argument(argument, function) = 3064 b"HY000" User "Incorrect type for argument {argument} in function {function}.",
        "CAST it to CHAR.";
    order_by_not_in_select(number, clause, column, reason) = 3065 b"HY000" User "Expression #{number} of {clause} is not in SELECT list, references column '{column}' which is not in SELECT list; this is incompatible with {reason}",
        "Select the column too.";
    generated_function_not_allowed(column) = 3102 b"HY000" User "Expression of generated column '{column}' contains a disallowed function.",
        "Compute the value from columns of the row, by functions whose results never change.";
    value_for_generated_column(column, table) = 3105 b"HY000" User "The value specified for generated column '{column}' in table '{table}' is not allowed.",
        "Leave the column out, or write DEFAULT.";
    unsupported_on_generated_column(what) = 3106 b"HY000" User "'{what}' is not supported for generated columns.",
        "Drop the column and add it anew.";
    generated_column_not_prior() = 3107 b"HY000" User "Generated column can refer only to generated columns defined prior to it.",
        "Define the column behind those that it reads.";
    column_has_generated_dependency(column) = 3108 b"HY000" User "Column '{column}' has a generated column dependency.",
        "Drop the generated column first.";
    generated_reads_auto_increment(column) = 3109 b"HY000" User "Generated column '{column}' cannot refer to auto-increment column.",
        "Compute the value where it is read.";
    invalid_json_text(detail, position, column) = 3140 b"22032" User "Invalid JSON text: \"{detail}\" at position {position} in value for column '{column}'.",
        "Store valid JSON.";
    invalid_json_text_in_param(argument, function, detail, position) = 3141 b"22032" User "Invalid JSON text in argument {argument} to function {function}: \"{detail}\" at position {position}.",
        "Give valid JSON.";
    invalid_json_path(position) = 3143 b"42000" User "Invalid JSON path expression. The error is around character position {position}.",
        "Correct the path.";
    invalid_json_charset(charset) = 3144 b"22032" User "Cannot create a JSON value from a string with CHARACTER SET '{charset}'.",
        "CONVERT(value USING utf8mb4).";
    invalid_type_for_json(argument, function) = 3146 b"22032" User "Invalid data type for JSON data in argument {argument} to function {function}; a JSON string or JSON type is required.",
        "Give a string or JSON.";
    invalid_json_path_wildcard() = 3149 b"42000" User "In this situation, path expressions may not contain the * and ** tokens or an array range.",
        "Name one place.";
    json_used_as_key(column) = 3152 b"42000" User "JSON column '{column}' supports indexing only via generated columns on a specified JSON path.",
        "Index a generated column.";
    json_path_is_root() = 3153 b"42000" User "The path expression '$' is not allowed in this context.",
        "Name a member of the document.";
    json_bad_one_or_all(function) = 3154 b"42000" User "The oneOrAll argument to {function} may take these values: 'one' or 'all'.",
        "Write 'one' or 'all'.";
    invalid_json_value_for_cast(target, column, row) = 3156 b"22018" User "Invalid JSON value for CAST to {target} from column {column} at row {row}",
        "Give the column another type, or say what comes ON ERROR.";
    json_null_key() = 3158 b"22032" User "JSON documents may not contain NULL member names.",
        "Give every member a name.";
    secure_transport_required() = 3159 b"HY000" User "Connections using insecure transport are prohibited while --require_secure_transport=ON.",
        "Connect with TLS.";
    no_such_user(user) = 3162 b"HY000" User "Authorization ID {user} does not exist.",
        "Create the account first.";
    user_already_exists(user) = 3163 b"HY000" User "Authorization ID {user} already exists.",
        "A note: nothing was changed.";
    json_path_is_no_cell() = 3165 b"42000" User "A path expression is not a path to a cell in an array.",
        "End the path with the place in an array, such as `$[0]`.";
    bit_operands_of_other_lengths() = 3513 b"HY000" User "Binary operands of bitwise operators must be of equal length",
        "Pad the shorter one, or CAST both to UNSIGNED.";
    aggregate_bit_operands_too_long() = 3514 b"HY000" User "Aggregate bitwise functions cannot accept arguments longer than 511 bytes; consider using the SUBSTRING() function",
        "Take a part of the string, or CAST it to UNSIGNED.";
    primary_cant_be_invisible() = 3522 b"HY000" User "A primary key index cannot be invisible",
        "Leave INVISIBLE out.";
    unknown_authorization(name) = 3523 b"HY000" User "Unknown authorization ID {name}",
        "CREATE ROLE, or CREATE USER, first.";
    role_not_granted(role, user) = 3530 b"HY000" User "{role} is not granted to {user}",
        "SHOW GRANTS names the roles there are; GRANT the role first.";
    cannot_rename_role() = 3532 b"HY000" User "Renaming of a role identifier is forbidden",
        "CREATE ROLE anew, or REVOKE the role from all who have it.";
    unresolved_table_lock(table) = 3568 b"HY000" User "Unresolved table name `{table}` in locking clause.",
        "Name a table as FROM names it, by its alias where it has one.";
    lock_nowait() = 3572 b"HY000" Transient "Statement aborted because lock(s) could not be acquired immediately and NOWAIT is set.",
        "Try again, or wait for the lock.";
    cte_without_union(cte) = 3573 b"HY000" User "Recursive Common Table Expression '{cte}' should contain a UNION",
        "Begin with a query that does not read it, and add UNION ALL.";
    cte_without_seed(cte) = 3574 b"HY000" User "Recursive Common Table Expression '{cte}' should have one or more non-recursive query blocks followed by one or more recursive ones",
        "Put the queries that do not read it first.";
    cte_aggregates(cte) = 3575 b"HY000" User "Recursive Common Table Expression '{cte}' can contain neither aggregation nor window functions in recursive query block",
        "Aggregate over its rows in the query that uses it.";
    cte_is_optional(cte) = 3576 b"HY000" User "In recursive query block of Recursive Common Table Expression '{cte}', the recursive table must neither be in the right argument of a LEFT JOIN, nor be forced to be non-first with join order hints",
        "Put it on the left side.";
    cte_read_twice(cte) = 3577 b"HY000" User "In recursive query block of Recursive Common Table Expression '{cte}', the recursive table must be referenced only once, and not in any subquery",
        "Name it once, in FROM.";
    window_unknown(window) = 3579 b"HY000" User "Window name '{window}' is not defined.",
        "Define it in the WINDOW clause.";
    window_circularity() = 3580 b"HY000" User "There is a circularity in the window dependency graph.",
        "Let each window name only such as do not name it.";
    window_inherits_partition() = 3581 b"HY000" User "A window which depends on another cannot define partitioning.",
        "Write PARTITION BY in the window that is named.";
    window_inherits_frame(window) = 3582 b"HY000" User "Window '{window}' has a frame definition, so cannot be referenced by another window.",
        "Name it without parentheses (OVER w), or write the frame in the window that names it.";
    window_inherits_order(window, parent) = 3583 b"HY000" User "Window '{window}' cannot inherit '{parent}' since both contain an ORDER BY clause.",
        "Write ORDER BY in one of them.";
    window_frame_start(window) = 3584 b"HY000" User "Window '{window}': frame start cannot be UNBOUNDED FOLLOWING.",
        "Let the frame begin before it ends.";
    window_frame_end(window) = 3585 b"HY000" User "Window '{window}': frame end cannot be UNBOUNDED PRECEDING.",
        "Let the frame begin before it ends.";
    window_frame_illegal(window) = 3586 b"HY000" User "Window '{window}': frame start or end is negative, NULL or of non-integral type",
        "Give a number of rows, and let the frame begin before it ends.";
    window_range_order(window) = 3587 b"HY000" User "Window '{window}' with RANGE N PRECEDING/FOLLOWING frame requires exactly one ORDER BY expression, of numeric or temporal type",
        "Order by one number or time, or ask for ROWS.";
    window_range_of_time(window) = 3588 b"HY000" User "Window '{window}' with RANGE frame has ORDER BY expression of datetime type. Only INTERVAL bound value allowed.",
        "Write INTERVAL n DAY, or another unit.";
    window_range_of_numbers(window) = 3589 b"HY000" User "Window '{window}' with RANGE frame has ORDER BY expression of numeric type, INTERVAL bound value not allowed.",
        "Write the number alone.";
    window_bound_not_constant(window) = 3590 b"HY000" User "Window '{window}' has a non-constant frame bound.",
        "Give a number.";
    window_defined_twice(window) = 3591 b"HY000" User "Window '{window}' is defined twice.",
        "Give one of them another name.";
    window_order_by_position(window) = 3592 b"HY000" User "Window '{window}': ORDER BY or PARTITION BY uses legacy position indication which is not supported, use expression.",
        "Name the column.";
    window_function_misplaced(function) = 3593 b"HY000" User "You cannot use the window function '{function}' in this context.'",
        "Compute it in a derived table, and use its column.";
    window_alias_misplaced(alias) = 3594 b"HY000" User "You cannot use the alias '{alias}' of an expression containing a window function in this context.'",
        "Compute it in a derived table, and use its column.";
    nested_window_function(window) = 3595 b"HY000" User "You cannot nest a window function in the specification of window '{window}'.",
        "Compute it in a derived table, and use its column.";
    window_rows_interval(window) = 3596 b"HY000" User "Window '{window}': INTERVAL can only be used with RANGE frames.",
        "Ask for RANGE, or give a number of rows.";
    not_in_grouping(number) = 3602 b"HY000" User "Argument #{number} of GROUPING function is not in GROUP BY",
        "Name columns as GROUP BY does.";
    mandatory_role(role) = 3628 b"HY000" User "The role {role} is a mandatory role and can't be revoked or dropped. The restriction can be lifted by excluding the role identifier from the global variable mandatory_roles.",
        "SET GLOBAL mandatory_roles without it.";
    cte_without_end(iterations) = 3636 b"HY000" User "Recursive query aborted after {iterations} iterations. Try increasing @@cte_max_recursion_depth to a larger value.",
        "Give the recursive query a condition that ends it, or SET cte_max_recursion_depth.";
    missing_json_table_value(column) = 3665 b"22035" User "Missing value for JSON_TABLE column '{column}'",
        "Say what comes ON EMPTY, or correct the path.";
    wrong_json_table_value(column) = 3666 b"2203F" User "Can't store an array or an object in the scalar JSON_TABLE column '{column}'",
        "Give the column the type JSON, or correct its path.";
    table_function_must_have_alias() = 3667 b"42000" User "Every table function must have an alias",
        "Write AS name behind it.";
    json_table_value_out_of_range(column) = 3669 b"22003" User "Value is out of range for JSON_TABLE's column '{column}'",
        "Give the column a larger type, or say what comes ON ERROR.";
    regexp_illegal_argument() = 3685 b"HY000" User "Illegal argument to a regular expression.",
        "A pattern is not empty.";
    regexp_index_out_of_bounds() = 3686 b"HY000" User "Index out of bounds in regular expression search.",
        "Give a position within the text, and groups that the pattern has.";
    regexp_syntax(detail) = 3688 b"HY000" User "Syntax error in regular expression: {detail}.",
        "Correct the pattern.";
    regexp_mismatched_parenthesis() = 3691 b"HY000" User "Mismatched parenthesis in regular expression.",
        "Correct the pattern.";
    regexp_unclosed_bracket() = 3696 b"HY000" User "The regular expression contains an unclosed bracket expression.",
        "Correct the pattern.";
    regexp_time_out() = 3699 b"HY000" User "Timeout exceeded in regular expression match.",
        "Patterns without look-around, atomic groups and references back have no limit.";
    regexp_too_big() = 3700 b"HY000" User "The regular expression pattern exceeds limits on size or complexity.",
        "Repeat less often by `{n,m}`.";
    table_referenced(table, name, child) = 3730 b"HY000" User "Cannot drop table '{table}' referenced by a foreign key constraint '{name}' on table '{child}'.",
        "Drop the foreign key, or the table that has it, first.";
    foreign_key_column_missing(column, name, table) = 3734 b"HY000" User "Failed to add the foreign key constraint. Missing column '{column}' for constraint '{name}' in the referenced table '{table}'",
        "Check the spelling (SHOW COLUMNS).";
    table_without_primary_key() = 3750 b"HY000" User "Unable to create or change a table without a primary key, when the system variable 'sql_require_primary_key' is set. Add a primary key to the table or unset this variable to avoid this message. Note that tables without a primary key can cause performance problems in row-based replication, so please consult your DBA before changing this setting.",
        "Add a primary key.";
    truncated_for_index(index, row) = 3751 b"01000" User "Data truncated for functional index '{index}' at row {row}",
        "Write what the index's type can hold, or drop the index.";
    out_of_range_for_index(index, row) = 3752 b"22003" User "Value is out of range for functional index '{index}' at row {row}",
        "Write what the index's type can hold, or drop the index.";
    index_on_json_expression() = 3753 b"42000" User "Cannot create a functional index on a function that returns a JSON or GEOMETRY value.",
        "CAST the value to what it is compared with.";
    primary_key_on_expression() = 3756 b"HY000" User "The primary key cannot be a functional index",
        "Use a STORED column, or a unique index.";
    index_on_long_expression() = 3757 b"HY000" User "Cannot create a functional index on an expression that returns a BLOB or TEXT. Please consider using CAST.",
        "CAST(… AS CHAR(n)), and ask for the same.";
    index_function_not_allowed(index) = 3758 b"HY000" User "Expression of functional index '{index}' contains a disallowed function.",
        "Compute the value from columns of the row, by functions whose results never change.";
    index_expression_is_column() = 3762 b"HY000" User "Functional index on a column is not supported. Consider using a regular index instead.",
        "Leave out the inner parentheses.";
    generated_calls(column, function) = 3763 b"HY000" User "Expression of generated column '{column}' contains a disallowed function: {function}.",
        "Compute the value from columns of the row, by functions whose results never change.";
    default_function_not_allowed(column) = 3769 b"HY000" User "Default value expression of column '{column}' contains a disallowed function.",
        "Use no subquery.";
    default_calls(column, function) = 3770 b"HY000" User "Default value expression of column '{column}' contains a disallowed function: {function}.",
        "Give the value with each row.";
    expression_reads_variable(column) = 3772 b"HY000" User "Default value expression of column '{column}' cannot refer user or system variables.",
        "Write the value itself.";
    foreign_key_incompatible(column, ref_column, name) = 3780 b"HY000" User "Referencing column '{column}' and referenced column '{ref_column}' in foreign key constraint '{name}' are incompatible.",
        "Give both the same type, signedness and collation.";
    check_is_no_condition(name) = 3812 b"HY000" User "An expression of non-boolean type specified to a check constraint '{name}'.",
        "Compare the value with something.";
    column_check_reads_others(name) = 3813 b"HY000" User "Column check constraint '{name}' references other column.",
        "Write the constraint behind the columns, as one of the table.";
    check_calls(name, function) = 3814 b"HY000" User "An expression of a check constraint '{name}' contains disallowed function: {function}.",
        "Compute the condition from columns of the row, by functions whose results never change.";
    check_function_not_allowed(name) = 3815 b"HY000" User "An expression of a check constraint '{name}' contains disallowed function.",
        "Compute the condition from columns of the row.";
    check_reads_variable(name) = 3816 b"HY000" User "An expression of a check constraint '{name}' cannot refer to a user or system variable.",
        "Write the value itself.";
    check_reads_auto_increment(name) = 3818 b"HY000" User "Check constraint '{name}' cannot refer to an auto-increment column.",
        "Automatic values need no check.";
    check_violated(name) = 3819 b"HY000" User "Check constraint '{name}' is violated.",
        "Correct the row, or DROP CHECK.";
    check_column_missing(name, column) = 3820 b"HY000" User "Check constraint '{name}' refers to non-existing column '{column}'.",
        "Check the column's name.";
    check_missing(name) = 3821 b"HY000" User "Check constraint '{name}' is not found in the table.",
        "SHOW CREATE TABLE names those there are.";
    duplicate_check_name(name) = 3822 b"HY000" User "Duplicate check constraint name '{name}'.",
        "Choose another name.";
    column_has_index_dependency(column) = 3837 b"HY000" User "Column '{column}' has a functional index dependency and cannot be dropped or renamed.",
        "Drop the index first.";
    wrong_json_type(argument, function, wanted) = 3853 b"22032" User "Invalid JSON type in argument {argument} to function {function}; an {wanted} is required.",
        "Give such a value.";
    column_of_partitions(name) = 3855 b"HY000" User "Column '{name}' has a partitioning function dependency and cannot be dropped or renamed.",
        "Divide the table by another column first.";
    regexp_invalid_group_name() = 3887 b"HY000" User "A capture group has an invalid name.",
        "A dollar sign of a replacement has a backslash before it.";
    invalid_json_for_index(index) = 3903 b"22018" User "Invalid JSON value for CAST for functional index '{index}'.",
        "Write what the index's type can hold, or drop the index.";
    json_out_of_range_for_index(index) = 3904 b"22003" User "Out of range JSON value for CAST for functional index '{index}'.",
        "Write what the index's type can hold, or drop the index.";
    too_long_for_index(index) = 3907 b"22001" User "Data too long for functional index '{index}'.",
        "Write a shorter text, or index longer ones.";
    index_part_is_no_scalar(index) = 3908 b"HY000" User "Cannot store an array or an object in a scalar key part of the index '{index}'.",
        "Write arrays of plain values, or drop the index.";
    dynamic_privilege_not_registered(name) = 3929 b"HY000" User "Dynamic privilege '{name}' is not registered with the server.",
        "SHOW PRIVILEGES names those there are.";
    constraint_missing(name) = 3940 b"HY000" User "Constraint '{name}' does not exist.",
        "SHOW CREATE TABLE names those there are.";
    local_infile_disabled() = 3948 b"42000" User "Loading local data is disabled; this must be enabled on both the client and server sides",
        "Start the client with --local-infile=1.";
    account_blocked(user, host, days, left, failures) = 3955 b"HY000" User "Access denied for user '{user}'@'{host}'. Account is blocked for {days} day(s) ({left} day(s) remaining) due to {failures} consecutive failed logins.",
        "Wait, or have an administrator say ALTER USER ... ACCOUNT UNLOCK.";
    column_has_check_dependency(name, column) = 3959 b"HY000" User "Check constraint '{name}' uses column '{column}', hence column cannot be dropped or renamed.",
        "Drop the constraint first.";
    missing_json_value(function) = 3966 b"22035" User "No value was found by '{function}' on the specified path.",
        "Say what comes ON EMPTY, or correct the path.";
    multiple_json_values(function) = 3967 b"22034" User "More than one value was found by '{function}' on the specified path.",
        "Correct the path, or have JSON returned by JSON_EXTRACT.";
    invalid_user_attribute() = 3982 b"HY000" User "The user attribute must be a valid JSON object",
        "Write an object, with quotes around its names.";
    role_granted_to_itself(user, role) = 4027 b"HY000" User "User account {user} is directly or indirectly granted to the role {role}. The GRANT would create a loop",
        "REVOKE the other grant first.";
    sequence_run_out(sequence) = 4135 b"HY000" User "Sequence '{sequence}' has run out",
        "ALTER SEQUENCE: raise MAXVALUE, or let it CYCLE.";
    sequence_options_conflict(sequence) = 4136 b"HY000" User "Sequence '{sequence}' values are conflicting",
        "START lies between MINVALUE and MAXVALUE, and INCREMENT is not 0.";
    unknown_sequence(sequence) = 4139 b"42S02" User "Unknown SEQUENCE: '{sequence}'",
        "Check the name (SHOW TABLES).";
    too_many_windows(most) = 4177 b"HY000" User "Too many windows in SELECT. Maximum allowed is {most}",
        "Let window functions share their windows.";
    not_on_temporary_table(what) = 8006 b"HY000" User "`{what}` is unsupported on temporary tables.",
        "Define the table anew.";
    entry_too_large(what, bytes, limit) = 8025 b"HY000" User "entry too large: {what} has {bytes} bytes, the limit is {limit}; write fewer rows in one transaction, or smaller values",
        "Split the statement or its transaction, or store smaller values.";
    lease_lost() = 8027 b"HY000" Transient "Information schema is out of date: this node has lost its lease, and others may have gone on without it",
        "Run the transaction again, on another node if this one stays cut off from the store.";
    schema_changed() = 8028 b"HY000" Transient "Information schema is changed during the execution of the statement(for example, table definition may be updated by other DDL ran in parallel). If you see this error often, try increasing `tidb_max_delta_schema_count`. [try again later]",
        "Run the transaction again.";
    hint_ignored(hint) = 8061 b"HY000" User "Optimizer hint {hint} is not supported by Ilmenite and is ignored",
        "A warning. Leave it out.";
    backup_failed(detail) = 8124 b"HY000" Permanent "Backup failed: {detail}",
        "What was written is gone again; mend what it says, and run BACKUP anew.";
    export_failed(detail) = 8124 b"HY000" Permanent "Export failed: {detail}",
        "Without its SHA256SUMS an export is not whole; mend what it says, and run EXPORT anew.";
    restore_failed(detail) = 8125 b"HY000" Permanent "Restore failed: {detail}",
        "Nothing was restored; mend what it says, and run RESTORE anew.";
    variable_without_effect(name) = 8144 b"HY000" User "setting {name} has no effect in Ilmenite",
        "A warning: the value is kept, for whoever asks for it. Leave the setting out.";
    import_format_unsupported(format) = 8157 b"HY000" User "The FORMAT '{format}' is not supported",
        "IMPORT INTO reads, and EXPORT writes, 'csv', 'sql' and 'parquet'.";
    import_invalid_uri(reason) = 8158 b"HY000" User "The URI of the data source is invalid. Reason: {reason}",
        "Write it as file:///directory/name or s3://bucket/prefix/name; '*' and '[ ]' may stand in the name.";
    import_cannot_read(reason) = 8160 b"HY000" User "Failed to read source files. Reason: {reason}",
        "See that the files are there and readable, and stay as they are until the import has ended.";
    import_lost_nanoseconds() = 8160 b"HY000" User "Times were cut to microseconds",
        "A warning: no column holds nanoseconds.";
    import_records_skipped(count) = 8160 b"HY000" User "{count} records were left out",
        "A warning: those behind it say why, of the first ones.";
    import_option_unknown(name) = 8163 b"HY000" User "Unknown option {name}",
        "See what follows WITH.";
    import_option_value(name) = 8164 b"HY000" User "Invalid option value for {name}",
        "Give the option another value.";
    import_option_twice(name) = 8165 b"HY000" User "Option {name} specified more than once",
        "Say it once.";
    import_option_unsupported(name, of) = 8166 b"HY000" User "Unsupported option {name} for {of}",
        "Leave it out.";
    import_rows_conflicted(count, fate) = 8167 b"HY000" User "{count} rows were {fate} ones with the same unique key",
        "A warning: on_duplicate_key has asked for it.";
    import_conflicts_chained(table) = 8167 b"HY000" User "A row that is left out for one unique key keeps others out by another, in table '{table}'",
        "Which rows stay would depend on their order: use LOAD DATA … IGNORE, or on_duplicate_key = 'replace'.";
    import_job_not_found(id) = 8170 b"HY000" User "Job ID {id} doesn't exist",
        "SHOW IMPORT JOBS names those there are.";
    import_precheck_failed(reason) = 8173 b"HY000" User "PreCheck failed: {reason}",
        "Mend what it says, and run IMPORT INTO anew.";
    query_memory_exceeded(conn) = 8175 b"HY000" Resource "Your query has been cancelled due to exceeding the allowed memory limit for a single SQL query. Please try narrowing your query scope or increase the tidb_mem_quota_query limit and try again.[conn={conn}]",
        "Narrow the query or raise tidb_mem_quota_query, which holds up to half of the server's --memory-limit.";
    server_memory_exceeded(conn) = 8175 b"HY000" Resource "Your query has been cancelled: the server has reached its memory limit, and this query held much of it. Please try narrowing your query scope, or start the server with a higher --memory-limit.[conn={conn}]",
        "Narrow the query, run it when less is going on, or give the server more memory (--memory-limit).";
    unsupported_ddl(what) = 8200 b"HY000" User "Unsupported {what}",
        "Do it another way.";
    ddl_job_cancelled() = 8214 b"HY000" Cancelled "Cancelled DDL job",
        "Somebody cancelled it; run the statement again if it is still wanted.";
    data_inconsistent(table, index, detail) = 8223 b"HY000" Permanent "data inconsistency in table: {table}, index: {index}, {detail}",
        "Keep the evidence, then drop the index and add it again.";
    ddl_job_not_found(id) = 8224 b"HY000" User "DDL Job:{id} not found",
        "ADMIN SHOW DDL JOBS names those there are.";
    cancel_finished_job(id) = 8225 b"HY000" User "This job:{id} is finished, so can't be cancelled",
        "Nothing to do: the job has ended.";
    cannot_cancel_job(id) = 8226 b"HY000" User "This job:{id} is almost finished, can't be cancelled now",
        "Wait for its end, then undo it with another statement.";
    ingest_env(detail) = 8256 b"HY000" Resource "Check ingest environment failed: {detail}",
        "Give the sort directory space and rights.";
    cannot_pause_job(id, reason) = 8260 b"HY000" User "Job [{id}] can't be paused: {reason}",
        "Only a job that is running or queued can be paused.";
    cannot_resume_job(id, reason) = 8261 b"HY000" User "Job [{id}] can't be resumed: {reason}",
        "Only a paused job can be resumed.";
    job_paused(id) = 8262 b"HY000" User "Job [{id}] has already been paused",
        "ADMIN RESUME DDL JOBS continues it.";
    cannot_alter_job(id, reason) = 8265 b"HY000" User "Job [{id}] can't be altered: {reason}",
        "Only a running ADD INDEX takes new settings.";
    cannot_undo_job(id, reason) = 8290 b"HY000" User "Job [{id}] can't be undone: {reason}",
        "Run the statement that does the opposite.";
    ddl_postponed(id) = 8291 b"HY000" User "Job [{id}] is built and verified, and not visible before ADMIN COMPLETE DDL JOBS {id}",
        "A note of ilmenite_ddl_postpone_publish; ADMIN CANCEL DDL JOBS drops what was built.";
    no_dropped_table(what) = 8292 b"HY000" User "Can't find dropped or truncated table {what}",
        "It is kept for ilmenite_ddl_undo_hours, and no longer than the store has room.";
    foreign_key_not_recovered(name) = 8293 b"HY000" User "Foreign key '{name}' is not recovered with its table",
        "A note: ALTER TABLE … ADD FOREIGN KEY checks the rows and adds it again.";
    constraint_not_restored(name, reason) = 8294 b"HY000" User "The column is restored without constraint '{name}': {reason}",
        "Correct the rows inserted since the drop, then add the constraint again.";
    gc_too_early(start, safe_point) = 9006 b"HY000" Permanent "GC life time is shorter than transaction duration, transaction starts at {start}, GC safe point is {safe_point}",
        "Run the transaction again, in less time.";
    write_conflict(start, conflict) = 9007 b"HY000" Transient "Write conflict, txnStartTS={start}, conflictCommitTS={conflict} [try again later]",
        "Run the transaction again.";
}
