//! MySQL's errors with codes below 1400.

codes! {
    cannot_stat(file, errno) = 13 b"HY000" User "Can't get stat of '{file}' (OS errno {errno})";
    too_many_search_words(place, limit) = 191 b"HY000" User "Too many words in a full-text {place}; the limit is {limit}",
        "Shorten the phrase or the search string.";
    search_nested_too_deeply() = 209 b"HY000" User "Too many nested sub-expressions in a full-text search",
        "Use at most 32 levels of parentheses in the search string.";
    database_exists(name) = 1007 b"HY000" User "Can't create database '{name}'; database exists";
    drop_unknown_database(name) = 1008 b"HY000" User "Can't drop database '{name}'; database doesn't exist";
    disk_full(detail) = 1021 b"HY000" Resource "Disk full ({detail}); free some space, then try again",
        "Free disk space, or move the data or temporary directory to another disk.";
    replica_row_mismatch(table, detail) = 1032 b"HY000" Permanent "Cannot apply a row change to table '{table}': {detail}",
        "The replica's rows differ from the source's. Copy the table again, or skip the transaction, and then run START REPLICA.";
    too_many_connections() = 1040 b"08004" Resource "Too many connections",
        "Close idle connections or raise max_connections.";
    db_access_denied(user, host, db) = 1044 b"42000" User "Access denied for user '{user}'@'{host}' to database '{db}'";
    account_gone(user, host) = 1045 b"28000" User "Access denied for user '{user}'@'{host}': the account was dropped or locked",
        "Connect as another user.";
    access_denied(user, host, using) = 1045 b"28000" User "Access denied for user '{user}'@'{host}' (using password: {using})";
    no_database_selected() = 1046 b"3D000" User "No database selected";
    unknown_command() = 1047 b"08S01" User "Unknown command";
    column_cannot_be_null(column) = 1048 b"23000" User "Column '{column}' cannot be null";
    unknown_database(db) = 1049 b"42000" User "Unknown database '{db}'";
    table_exists(table) = 1050 b"42S01" User "Table '{table}' already exists";
    unknown_table_drop(table) = 1051 b"42S02" User "Unknown table '{table}'";
    ambiguous_column(column, clause) = 1052 b"23000" User "Column '{column}' in {clause} is ambiguous";
    server_shutdown() = 1053 b"08S01" Transient "Server shutdown in progress",
        "Reconnect later, or connect to another node.";
    unknown_column(column, clause) = 1054 b"42S22" User "Unknown column '{column}' in '{clause}'";
    not_in_group_by(number, clause, column) = 1055 b"42000" User "Expression #{number} of {clause} is not in GROUP BY clause and contains nonaggregated column '{column}' which is not functionally dependent on columns in GROUP BY clause; this is incompatible with sql_mode=only_full_group_by",
        "Add the column to GROUP BY, aggregate it, or use ANY_VALUE(column).";
    wrong_group_field(expr) = 1056 b"42000" User "Can't group on '{expr}'";
    identifier_too_long(name) = 1059 b"42000" User "Identifier name '{name}' is too long",
        "Use a name of at most 64 characters.";
    duplicate_column(column) = 1060 b"42S21" User "Duplicate column name '{column}'";
    duplicate_key_name(name) = 1061 b"42000" User "Duplicate key name '{name}'";
    duplicate_entry(entry, key) = 1062 b"23000" User "Duplicate entry '{entry}' for key '{key}'";
    wrong_column_spec(column) = 1063 b"42000" User "Incorrect column specifier for column '{column}'";
    syntax(near) = 1064 b"42000" User "You have an error in your SQL syntax; check the manual that corresponds to your MySQL server version for the right syntax to use {near}";
    search_syntax(found) = 1064 b"42000" User "syntax error, unexpected {found} in the full-text search string",
        "Remove the characters + - > < ( ) ~ * and @ from user input, or put the input in double quotes.";
    empty_query() = 1065 b"42000" User "Query was empty";
    not_unique_table(name) = 1066 b"42000" User "Not unique table/alias: '{name}'";
    invalid_default(column) = 1067 b"42000" User "Invalid default value for '{column}'";
    multiple_primary_key() = 1068 b"42000" User "Multiple primary key defined";
    too_many_keys(max) = 1069 b"42000" User "Too many keys specified; max {max} keys allowed";
    too_many_key_parts(max) = 1070 b"42000" User "Too many key parts specified; max {max} parts allowed";
    key_too_long(max) = 1071 b"42000" User "Specified key was too long; max key length is {max} bytes";
    key_column_missing(column) = 1072 b"42000" User "Key column '{column}' doesn't exist in table";
    column_too_long(column, max) = 1074 b"42000" User "Column length too big for column '{column}' (max = {max}); use BLOB or TEXT instead";
    wrong_auto_key() = 1075 b"42000" User "Incorrect table definition; there can be only one auto column and it must be defined as a key";
    wrong_field_terminators() = 1083 b"42000" User "Field separator argument is not what is expected; check the manual";
    wrong_sub_key() = 1089 b"HY000" User "Incorrect prefix key; the used key part isn't a string, the used length is longer than the key part, or the storage engine doesn't support unique prefix keys";
    cant_remove_all_columns() = 1090 b"42000" User "You can't delete all columns with ALTER TABLE; use DROP TABLE instead";
    cant_drop(name) = 1091 b"42000" User "Can't DROP '{name}'; check that column/key exists";
    no_such_thread(id) = 1094 b"HY000" User "Unknown thread id: {id}";
    kill_denied(id) = 1095 b"HY000" User "You are not owner of thread {id}";
    no_tables_used() = 1096 b"HY000" User "No tables used";
    too_big_set(column) = 1097 b"HY000" User "Too many strings for column {column} and SET",
        "Define at most 64 members for a SET column.";
    table_not_locked_for_write(table) = 1099 b"HY000" User "Table '{table}' was locked with a READ lock and can't be updated";
    table_not_locked(table) = 1100 b"HY000" User "Table '{table}' was not locked with LOCK TABLES";
    blob_cant_have_default(column) = 1101 b"42000" User "BLOB, TEXT, GEOMETRY or JSON column '{column}' can't have a default value";
    wrong_db_name(name) = 1102 b"42000" User "Incorrect database name '{name}'";
    wrong_table_name(name) = 1103 b"42000" User "Incorrect table name '{name}'";
    too_many_rows_to_join() = 1104 b"42000" User "The SELECT would examine more than MAX_JOIN_SIZE rows; check your WHERE and use SET SQL_BIG_SELECTS=1 or SET MAX_JOIN_SIZE=# if the SELECT is okay",
        "Make the WHERE clause more selective, or raise max_join_size.";
    long_data_too_long() = 1105 b"HY000" Permanent "Parameter of prepared statement which is set through mysql_send_long_data() is longer than 'max_allowed_packet' bytes",
        "Send a smaller value, or raise max_allowed_packet.";
    client_certificates_unchecked() = 1105 b"HY000" Permanent "Cannot require a client certificate for the account: this server is not configured to verify client certificates",
        "Start the server with --tls-ca, or use REQUIRE SSL instead.";
    unknown(message) = 1105 b"HY000" Permanent "{message}",
        "See the message for the cause.";
    unknown_table(table, clause) = 1109 b"42S02" User "Unknown table '{table}' in {clause}";
    field_specified_twice(column) = 1110 b"42000" User "Column '{column}' specified twice";
    invalid_group_func() = 1111 b"HY000" User "Invalid use of group function";
    table_must_have_columns() = 1113 b"42000" User "A table must have at least 1 column";
    unknown_charset(charset) = 1115 b"42000" User "Unknown character set: '{charset}'";
    too_many_columns() = 1117 b"HY000" User "Too many columns",
        "Define at most 1017 columns in a table.";
    row_too_big(max) = 1118 b"42000" User "Row size too large. The maximum row size for the used table type, not counting BLOBs, is {max}. This includes storage overhead, check the manual. You have to change some columns to TEXT or BLOBs";
    unknown_fulltext_parser(name) = 1128 b"HY000" User "Function '{name}' is not defined";
    column_count_mismatch(row) = 1136 b"21S01" User "Column count doesn't match value count at row {row}";
    invalid_use_of_null() = 1138 b"22004" User "Invalid use of NULL value";
    mix_of_group_func(number, clause, column) = 1140 b"42000" User "In aggregated query without GROUP BY, expression #{number} of {clause} contains nonaggregated column '{column}'; this is incompatible with sql_mode=only_full_group_by";
    no_such_grant(user, host) = 1141 b"42000" User "There is no such grant defined for user '{user}' on host '{host}'";
    table_access_denied(command, user, host, table) = 1142 b"42000" User "{command} command denied to user '{user}'@'{host}' for table '{table}'";
    column_access_denied(command, user, host, column, table) = 1143 b"42000" User "{command} command denied to user '{user}'@'{host}' for column '{column}' in table '{table}'";
    illegal_grant() = 1144 b"42000" User "Illegal GRANT/REVOKE command; please consult the manual to see which privileges can be used";
    no_such_table(db, table) = 1146 b"42S02" User "Table '{db}.{table}' doesn't exist";
    no_such_table_grant(user, host, table) = 1147 b"42000" User "There is no such grant defined for user '{user}' on host '{host}' on table '{table}'";
    packet_too_large() = 1153 b"08S01" User "Got a packet bigger than 'max_allowed_packet' bytes",
        "Send a smaller statement, or raise max_allowed_packet.";
    packets_out_of_order() = 1156 b"08S01" User "Got packets out of order";
    wrong_column_name(name) = 1166 b"42000" User "Incorrect column name '{name}'";
    wrong_key_column(column) = 1167 b"42000" User "The used storage engine can't index column '{column}'";
    blob_key_without_length(column) = 1170 b"42000" User "BLOB/TEXT column '{column}' used in key specification without a key length";
    primary_cant_have_null() = 1171 b"42000" User "All parts of a PRIMARY KEY must be NOT NULL; if you need NULL in a key, use UNIQUE instead";
    too_many_rows() = 1172 b"42000" User "Result consisted of more than one row";
    unsafe_update() = 1175 b"HY000" User "You are using safe update mode and you tried to update a table without a WHERE that uses a KEY column. ",
        "Filter on an indexed column, add LIMIT, or run SET sql_safe_updates = 0.";
    key_does_not_exist(key, table) = 1176 b"42000" User "Key '{key}' doesn't exist in table '{table}'";
    check_not_implemented(what) = 1178 b"42000" User "The storage engine for the table doesn't support {what}";
    init_connect_failed(id, user, host, detail) = 1184 b"08S01" User "Aborting connection {id} to db: 'unconnected' user: '{user}' host: '{host}' (init_connect: {detail})",
        "Ask an administrator to correct init_connect. Administrators can still connect, because it does not run for them.";
    no_matching_fulltext_index() = 1191 b"HY000" User "Can't find FULLTEXT index matching the column list",
        "Name exactly the columns of a visible FULLTEXT index in MATCH. An index that was built after the transaction's snapshot is usable only in a new transaction.";
    lock_or_active_transaction() = 1192 b"HY000" User "Can't execute the given command because you have active locked tables or an active transaction";
    unknown_system_variable(name) = 1193 b"HY000" User "Unknown system variable '{name}'";
    temporary_table_lost(table) = 1194 b"HY000" Permanent "The rows of temporary table '{table}' were deleted because this node was unreachable for too long",
        "Drop the temporary table and create it again.";
    replica_not_configured() = 1200 b"HY000" User "The server is not configured as a replica; run CHANGE REPLICATION SOURCE TO with SOURCE_HOST first",
        "Name the source with CHANGE REPLICATION SOURCE TO.";
    too_many_user_connections(user) = 1203 b"42000" Resource "User {user} already has more than 'max_user_connections' active connections",
        "Close idle connections or raise max_user_connections.";
    ddl_outlasted(job) = 1205 b"HY000" Transient "Lock wait timeout exceeded; the schema change has taken effect, but job {job} is still waiting for transactions that use the previous schema",
        "This is only a note. information_schema.ddl_blockers lists the blocking transactions.";
    lock_wait_timeout() = 1205 b"HY000" Transient "Lock wait timeout exceeded; try restarting transaction",
        "Retry the transaction. For a row lock, the message ends with the table and index.";
    wrong_arguments(function) = 1210 b"HY000" User "Incorrect arguments to {function}";
    deadlock() = 1213 b"40001" Transient "Deadlock found when trying to get lock; try restarting transaction",
        "Retry the transaction. For row locks, the message ends with the table and index, and SHOW ENGINE INNODB STATUS shows the statements.";
    serialization_failure() = 1213 b"40001" Transient "Deadlock found when trying to get lock; try restarting transaction. Serialization failure: another transaction changed or inserted into a range that this transaction read. If this recurs, change fewer rows at a time or use READ COMMITTED",
        "The transaction was rolled back. Retry it. The message ends with the table and index.";
    match_on_derived_rows() = 1214 b"HY000" User "The used table type doesn't support FULLTEXT indexes: MATCH needs the rows of a base table",
        "Move MATCH into the derived table or view, next to the table that has the index.";
    fulltext_on_partitioned_table() = 1214 b"HY000" User "The used table type doesn't support FULLTEXT indexes",
        "A table cannot have both partitions and a FULLTEXT index. Remove one of them.";
    cannot_add_foreign_key() = 1215 b"HY000" User "Cannot add foreign key constraint",
        "Temporary tables do not support foreign keys. Remove the constraint.";
    command_failed(command, detail) = 1220 b"HY000" User "Error when executing command {command}: {detail}",
        "For SHOW BINLOG EVENTS, name a file that SHOW BINARY LOGS lists, and a position at which an event starts.";
    wrong_usage(left, right) = 1221 b"HY000" User "Incorrect usage of {left} and {right}";
    different_column_counts() = 1222 b"21000" User "The used SELECT statements have a different number of columns";
    cant_update_with_read_lock() = 1223 b"HY000" User "Can't execute the query because you have a conflicting read lock";
    specific_access_denied(privilege) = 1227 b"42000" User "Access denied; you need (at least one of) the {privilege} privilege(s) for this operation";
    local_variable(name) = 1228 b"HY000" User "Variable '{name}' is a SESSION variable and can't be used with SET GLOBAL";
    global_variable(name) = 1229 b"HY000" User "Variable '{name}' is a GLOBAL variable and should be set with SET GLOBAL";
    wrong_value_for_variable(name, value) = 1231 b"42000" User "Variable '{name}' can't be set to the value of '{value}'";
    variable_refused(name, value, detail) = 1231 b"42000" User "Variable '{name}' can't be set to the value of '{value}': {detail}";
    wrong_type_for_variable(name) = 1232 b"42000" User "Incorrect argument type to variable '{name}'";
    not_supported_yet(what) = 1235 b"42000" User "This version of Ilmenite doesn't yet support '{what}'";
    array_outside_index() = 1235 b"42000" User "This version of Ilmenite doesn't yet support 'Use of CAST( .. AS .. ARRAY) outside of functional index in CREATE(non-SELECT)/ALTER TABLE or in general expressions'",
        "Use the cast only to define a multi-valued index. Query the array with MEMBER OF, JSON_CONTAINS or JSON_OVERLAPS.";
    binlog_read(detail) = 1236 b"HY000" Permanent "{detail}",
        "The binary log cannot be read from the requested position. If the position is purged or unknown, give the reader a new copy of the data.";
    wrong_variable_scope(name, kind) = 1238 b"HY000" User "Variable '{name}' is a {kind} variable";
    session_variable_read_only(name) = 1238 b"HY000" User "SESSION variable '{name}' is read-only. Use SET GLOBAL to assign the value";
    wrong_foreign_key(name, reason) = 1239 b"42000" User "Incorrect foreign key definition for '{name}': {reason}";
    operand_columns(count) = 1241 b"21000" User "Operand should contain {count} column(s)";
    subquery_more_than_one_row() = 1242 b"21000" User "Subquery returns more than 1 row";
    unknown_statement_handler(name, command) = 1243 b"HY000" User "Unknown prepared statement handler ({name}) given to {command}";
    derived_must_have_alias() = 1248 b"42000" User "Every derived table must have its own alias";
    client_too_old_for_plugin() = 1251 b"08004" User "Client does not support authentication protocol requested by server; consider upgrading MySQL client",
        "Use a newer client, or an account with mysql_native_password.";
    spatial_index_nullable() = 1252 b"42000" User "All parts of a SPATIAL index must be NOT NULL";
    collation_charset_mismatch(collation, charset) = 1253 b"42000" User "COLLATION '{collation}' is not valid for CHARACTER SET '{charset}'";
    zlib_too_big(max) = 1256 b"HY000" User "Uncompressed data size too large; the maximum size is {max} (probably, length of uncompressed data was corrupted)",
        "This is a warning, and the result is NULL. If the data is not corrupt, raise max_allowed_packet.";
    zlib_buffer_too_small() = 1258 b"HY000" User "ZLIB: Not enough room in the output buffer (probably, length of uncompressed data was corrupted)";
    zlib_data_corrupted() = 1259 b"HY000" User "ZLIB: Input data corrupted";
    cut_value_group_concat(row) = 1260 b"HY000" User "Row {row} was cut by GROUP_CONCAT()",
        "Raise group_concat_max_len.";
    too_few_records(row) = 1261 b"01000" User "Row {row} doesn't contain data for all columns";
    too_many_records(row) = 1262 b"01000" User "Row {row} was truncated; it contained more data than there were input columns";
    null_to_not_null(column, row) = 1263 b"22004" User "Column set to default value; NULL supplied to NOT NULL column '{column}' at row {row}";
    out_of_range(column, row) = 1264 b"22003" User "Out of range value for column '{column}' at row {row}";
    data_truncated(column, row) = 1265 b"01000" User "Data truncated for column '{column}' at row {row}";
    other_engine(engine, table) = 1266 b"HY000" User "Using storage engine {engine} for table '{table}'";
    illegal_mix_2(left, right, operation) = 1267 b"HY000" User "Illegal mix of collations {left} and {right} for operation '{operation}'";
    cannot_revoke_all() = 1269 b"HY000" User "Can't revoke all privileges for one or more of the requested users";
    illegal_mix_3(first, second, third, operation) = 1270 b"HY000" User "Illegal mix of collations {first}, {second}, {third} for operation '{operation}'";
    illegal_mix(operation) = 1271 b"HY000" User "Illegal mix of collations for operation '{operation}'";
    unknown_collation(collation) = 1273 b"HY000" User "Unknown collation: '{collation}'";
    bad_until_condition() = 1277 b"HY000" User "Incorrect parameter or combination of parameters for START REPLICA UNTIL",
        "Give SQL_BEFORE_GTIDS, SQL_AFTER_GTIDS, or both SOURCE_LOG_FILE and SOURCE_LOG_POS, and start the SQL thread.";
    wrong_index_name(name) = 1280 b"42000" User "Incorrect index name '{name}'";
    bad_fulltext_column(column) = 1283 b"HY000" User "Column '{column}' cannot be part of FULLTEXT index",
        "Use CHAR, VARCHAR or TEXT columns that have the same collation, in a character set other than binary, ucs2, utf16, utf16le and utf32.";
    unknown_engine(engine) = 1286 b"42000" User "Unknown storage engine '{engine}'";
    non_updatable_table(table, statement) = 1288 b"HY000" User "The target table {table} of the {statement} is not updatable";
    read_only_server(option) = 1290 b"HY000" User "The MySQL server is running with the --{option} option so it cannot execute this statement",
        "Turn off read-only mode (SET GLOBAL read_only = OFF), or write to another server.";
    table_is_followed(table) = 1290 b"HY000" User "Table '{table}' is read-only because it follows a replication source; write to the source, or cut over first (in a migration, with ilmenite migrate cut-over)",
        "Write to the source instead. To make the followed tables writable, run `ilmenite migrate cut-over`. For a replica outside a migration, stop the writes on the source, and then reset the replica.";
    duplicated_value_in_type(column, value, kind) = 1291 b"HY000" User "Column '{column}' has duplicated value '{value}' in {kind}";
    truncated_wrong_value(kind, value) = 1292 b"22007" User "Truncated incorrect {kind} value: '{value}'";
    incorrect_time(kind, value) = 1292 b"22007" User "Incorrect {kind} value: '{value}'";
    incorrect_time_for_column(kind, value, column, row) = 1292 b"22007" User "Incorrect {kind} value: '{value}' for column '{column}' at row {row}";
    wrong_vector_dimension(given, column, index, needed) = 1292 b"22007" User "Incorrect vector value: it has {given} dimensions, but index '{index}' on column '{column}' needs {needed}",
        "Compute the vector with the model of the column's other vectors.";
    invalid_on_update(column) = 1294 b"HY000" User "Invalid ON UPDATE clause for '{column}' column";
    unsupported_in_prepare() = 1295 b"HY000" User "This command is not supported in the prepared statement protocol yet";
    unknown_time_zone(zone) = 1298 b"HY000" User "Unknown or incorrect time zone: '{zone}'";
    invalid_character_string(charset, value) = 1300 b"HY000" User "Invalid {charset} character string: '{value}'";
    allowed_packet_overflowed(function, bytes) = 1301 b"HY000" User "Result of {function}() was larger than max_allowed_packet ({bytes}) - truncated",
        "Produce a smaller result, or raise max_allowed_packet.";
    nested_program_definition(kind) = 1303 b"2F003" User "Can't create a {kind} from within another stored routine";
    routine_exists(kind, name) = 1304 b"42000" User "{kind} {name} already exists";
    does_not_exist(kind, name) = 1305 b"42000" User "{kind} {name} does not exist";
    unknown_label(statement, label) = 1308 b"42000" User "{statement} with no matching label: {label}";
    duplicate_label(label) = 1309 b"42000" User "Redefining label {label}";
    end_label_differs(label) = 1310 b"42000" User "End-label {label} without match";
    procedure_cannot_return_results(name) = 1312 b"0A000" User "PROCEDURE {name} can't return a result set in the given context",
        "Connect with the client flag CLIENT_MULTI_RESULTS, or use SELECT … INTO.";
    return_outside_function() = 1313 b"42000" User "RETURN is only allowed in a FUNCTION";
    not_allowed_in_stored_program(statement) = 1314 b"0A000" User "{statement} is not allowed in stored procedures";
    query_interrupted() = 1317 b"70100" Cancelled "Query execution was interrupted",
        "The statement was stopped by KILL, a timeout or a shutdown. Run it again if needed.";
    ddl_job_detached(id) = 1317 b"70100" Cancelled "Query execution was interrupted; DDL job {id} continues in the background",
        "Monitor the job with ADMIN SHOW DDL JOBS, or cancel it with ADMIN CANCEL DDL JOBS.";
    wrong_argument_count_for_routine(kind, name, expected, got) = 1318 b"42000" User "Incorrect number of arguments for {kind} {name}; expected {expected}, got {got}";
    undefined_condition(name) = 1319 b"42000" User "Undefined CONDITION: {name}";
    function_without_return(name) = 1320 b"42000" User "No RETURN found in FUNCTION {name}";
    function_ended_without_return(name) = 1321 b"2F005" User "FUNCTION {name} ended without RETURN";
    cursor_with_into() = 1323 b"42000" User "Cursor SELECT must not have INTO";
    undefined_cursor(name) = 1324 b"42000" User "Undefined CURSOR: {name}";
    cursor_already_open() = 1325 b"24000" User "Cursor is already open";
    cursor_not_open() = 1326 b"24000" User "Cursor is not open";
    undeclared_variable(name) = 1327 b"42000" User "Undeclared variable: {name}";
    wrong_fetch_variable_count() = 1328 b"HY000" User "Incorrect number of FETCH variables";
    no_data() = 1329 b"02000" User "No data - zero rows fetched, selected, or processed";
    duplicate_parameter(name) = 1330 b"42000" User "Duplicate parameter: {name}";
    duplicate_variable(name) = 1331 b"42000" User "Duplicate variable: {name}";
    duplicate_condition(name) = 1332 b"42000" User "Duplicate condition: {name}";
    duplicate_cursor(name) = 1333 b"42000" User "Duplicate cursor: {name}";
    not_allowed_in_function_or_trigger(what) = 1336 b"0A000" User "{what} is not allowed in stored function or trigger";
    variable_after_cursor_or_handler() = 1337 b"42000" User "Variable or condition declaration after cursor or handler declaration";
    cursor_after_handler() = 1338 b"42000" User "Cursor declaration after handler declaration";
    case_not_found() = 1339 b"20000" User "Case not found for CASE statement";
    view_no_explain() = 1345 b"HY000" User "EXPLAIN/SHOW can not be issued; lacking privileges for underlying table",
        "A plan reveals view definitions, so it requires SHOW VIEW on the views and SELECT on their tables.";
    wrong_object(name, kind) = 1347 b"HY000" User "'{name}' is not {kind}";
    column_not_updatable(column) = 1348 b"HY000" User "Column '{column}' is not updatable";
    view_select_clause(clause) = 1350 b"HY000" User "View's SELECT contains a '{clause}' clause";
    view_select_variable() = 1351 b"HY000" User "View's SELECT contains a variable or parameter";
    view_select_temporary(table) = 1352 b"HY000" User "View's SELECT refers to a temporary table '{table}'";
    view_wrong_list() = 1353 b"HY000" User "In definition of view, derived table or common table expression, SELECT list and column names list have different column counts";
    view_no_merge() = 1354 b"HY000" User "View merge algorithm can't be used here for now (assumed undefined algorithm)";
    view_invalid(view) = 1356 b"HY000" User "View '{view}' references invalid table(s) or column(s) or function(s) or definer/invoker of view lack rights to use them",
        "Inspect the definition with SHOW CREATE VIEW, and correct it with CREATE OR REPLACE VIEW.";
    nested_routine_change(kind) = 1357 b"HY000" User "Can't drop or alter a {kind} from within another stored routine";
    trigger_exists() = 1359 b"HY000" User "Trigger already exists";
    no_such_trigger() = 1360 b"HY000" User "Trigger does not exist";
    trigger_on_view_or_temporary(table) = 1361 b"HY000" User "Trigger's '{table}' is view or temporary table";
    trigger_row_is_read_only(row, timing) = 1362 b"HY000" User "Updating of {row} row is not allowed in {timing}trigger";
    no_such_trigger_row(row, event) = 1363 b"HY000" User "There is no {row} row in on {event} trigger";
    no_default_for_field(column) = 1364 b"HY000" User "Field '{column}' doesn't have a default value";
    division_by_zero() = 1365 b"22012" User "Division by 0";
    incorrect_value_for_column(kind, value, column, row) = 1366 b"HY000" User "Incorrect {kind} value: '{value}' for column '{column}' at row {row}";
    illegal_value_for_type(kind, value) = 1367 b"22007" User "Illegal {kind} '{value}' value found during parsing";
    view_check_not_updatable(view) = 1368 b"HY000" User "CHECK OPTION on non-updatable view '{view}'";
    view_check_failed(view) = 1369 b"HY000" User "CHECK OPTION failed '{view}'";
    routine_access_denied(command, user, host, routine) = 1370 b"42000" User "{command} command denied to user '{user}'@'{host}' for routine '{routine}'";
    unknown_target_binlog() = 1373 b"HY000" User "Target log not found in binlog index";
    too_many_placeholders() = 1390 b"HY000" User "Prepared statement contains too many placeholders",
        "Use at most 65535 placeholders in a statement.";
    key_part_zero(column) = 1391 b"HY000" User "Key part '{column}' length cannot be 0";
    view_multiple_update(view) = 1393 b"HY000" User "Can not modify more than one base table through a join view '{view}'";
    view_join_without_fields(view) = 1394 b"HY000" User "Can not insert into join view '{view}' without fields list";
    view_join_delete(view) = 1395 b"HY000" User "Can not delete from join view '{view}'";
    cannot_user(operation, user) = 1396 b"HY000" User "Operation {operation} failed for {user}";
    last_administrator(operation, user) = 1396 b"HY000" User "Operation {operation} failed for {user}: no administrator account would remain",
        "Give another account all privileges WITH GRANT OPTION first.";
}
