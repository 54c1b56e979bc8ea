//! The errors with codes from 1400 to 7999.

codes! {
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
    replica_table_mismatch(table, detail) = 1677 b"HY000" Permanent "The source's rows do not fit table '{table}': {detail}",
        "The table's definition differs from the source's. Copy the table again with the source's definition.";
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
    malformed_gtid_set(text) = 1772 b"HY000" User "Malformed GTID set specification '{text}'.",
        "Write each server UUID with its intervals, as in uuid:1-5:9, and separate UUIDs with commas.";
    position_with_auto_position() = 1776 b"HY000" User "Parameters SOURCE_LOG_FILE and SOURCE_LOG_POS cannot be set when SOURCE_AUTO_POSITION is active",
        "Add SOURCE_AUTO_POSITION = 0, or set the starting GTIDs with SET GLOBAL gtid_purged.";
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
    auto_increment_conflict() = 1869 b"HY000" User "Auto-increment value in UPDATE conflicts with internally generated values",
        "ON DUPLICATE KEY UPDATE assigned an id that a later row of the statement would get. Assign another id, or insert the rows separately.";
    aes_invalid_iv(function, bytes) = 1882 b"HY000" User "The initialization vector supplied to {function} is too short. Must be at least {bytes} bytes long",
        "Pass RANDOM_BYTES(16) as the initialization vector, and store it with the encrypted value.";
    foreign_key_depth(depth) = 3008 b"HY000" User "Foreign key cascade delete/update exceeds max depth of {depth}.",
        "Delete from the tables at the end of the foreign key chain first.";
    invalid_field_size(column) = 3013 b"HY000" User "Invalid size for column '{column}'.",
        "Specify a size of at least 1.";
    invalid_argument_for_logarithm() = 3020 b"2201E" User "Invalid argument for logarithm",
        "This is a warning, and the result is NULL. Check the argument.";
    receiver_must_stop() = 3021 b"HY000" User "This operation cannot be performed with a running replica I/O thread; run STOP REPLICA IO_THREAD first",
        "Stop the replica, change the source, and start the replica again.";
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
    invalid_wild_table_pattern() = 3067 b"HY000" User "Supplied filter list contains a value which is not in the required format 'db_pattern.table_pattern'",
        "Separate the patterns for the database and the table with a dot.";
    replica_must_stop() = 3081 b"HY000" User "This operation cannot be performed with running replication threads; run STOP REPLICA first",
        "Stop the replica, repeat the statement, and start the replica again.";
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
    gtid_purged_refused(reason) = 3546 b"HY000" User "@@GLOBAL.GTID_PURGED cannot be changed: {reason}",
        "To start from another GTID set, run RESET BINARY LOGS AND GTIDS first.";
    system_object_skipped(name) = 3554 b"HY000" User "Skipped a statement on the system object '{name}'. Accounts and privileges are not loaded from system tables.",
        "Create the accounts with CREATE USER and GRANT.";
    binlog_index_out_of_range(number, max) = 3567 b"HY000" User "The requested value '{number}' for the next binary log index is out of range. Please use a value between '1' and '{max}'.",
        "Choose a number in the range.";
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
    column_has_default_dependency(column, table) = 3766 b"HY000" User "Column '{column}' of table '{table}' has a default value expression dependency and cannot be dropped or renamed.",
        "First change or drop the DEFAULT that reads the column.";
    default_reads_later_column(column) = 3767 b"HY000" User "Default value expression of column '{column}' cannot refer to a column defined after it if that column is a generated column or has an expression as default value.",
        "Place the column after the columns that its DEFAULT reads.";
    default_reads_auto_increment(column) = 3768 b"HY000" User "Default value expression of column '{column}' cannot refer to an auto-increment column.",
        "Remove the AUTO_INCREMENT column from the default expression.";
    default_function_not_allowed(column) = 3769 b"HY000" User "Default value expression of column '{column}' contains a disallowed function.",
        "Remove the subquery from the default expression.";
    default_calls(column, function) = 3770 b"HY000" User "Default value expression of column '{column}' contains a disallowed function: {function}.",
        "Remove the function from the default expression, and supply the value in each INSERT.";
    expression_reads_variable(column) = 3772 b"HY000" User "Default value expression of column '{column}' cannot refer user or system variables.",
        "Use a literal value instead.";
    default_function_of_expression() = 3773 b"HY000" User "DEFAULT function cannot be used with default value expressions",
        "Assign the keyword DEFAULT, or repeat the column's default expression.";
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
    cannot_convert_string(bytes, charset) = 3854 b"HY000" User "Cannot convert string '{bytes}' from binary to {charset}",
        "The bytes are not valid text. To compare bytes, use CAST(column AS BINARY).";
    column_of_partitions(name) = 3855 b"HY000" User "Column '{name}' has a partitioning function dependency and cannot be dropped or renamed.",
        "Repartition the table by another column first.";
    regexp_invalid_group_name() = 3887 b"HY000" User "A capture group has an invalid name.",
        "Escape a literal dollar sign in the replacement string with a backslash.";
    incorrect_current_password() = 3891 b"HY000" User "Incorrect current password. Specify the correct password which has to be replaced.",
        "Specify the account's current password after REPLACE.";
    current_password_of_other_user() = 3893 b"HY000" User "Do not specify the current password while changing it for other users.",
        "Omit the REPLACE clause.";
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
    no_visible_column() = 4028 b"HY000" User "A table must have at least one visible column.",
        "Keep one column without INVISIBLE.";
    generated_key_name_in_use(column) = 4108 b"HY000" User "Failed to generate invisible primary key. Column '{column}' already exists.",
        "Rename the column, or define a primary key.";
    generated_key_beside_auto_increment() = 4109 b"HY000" User "Failed to generate invisible primary key. Auto-increment column already exists.",
        "Make the AUTO_INCREMENT column the primary key.";
    generated_key_altered(column) = 4110 b"HY000" User "Altering generated invisible primary key column '{column}' is not allowed.",
        "Make the column visible first.";
    generated_key_column_remains() = 4111 b"HY000" User "Please drop primary key column to be able to drop generated invisible primary key.",
        "Drop the column my_row_id in the same statement.";
    sequence_run_out(sequence) = 4135 b"HY000" User "Sequence '{sequence}' has run out",
        "Use ALTER SEQUENCE to raise MAXVALUE or to enable CYCLE.";
    sequence_options_conflict(sequence) = 4136 b"HY000" User "Sequence '{sequence}' values are conflicting",
        "START must be between MINVALUE and MAXVALUE, and INCREMENT must not be 0.";
    unknown_sequence(sequence) = 4139 b"42S02" User "Unknown SEQUENCE: '{sequence}'",
        "Check the name (SHOW TABLES).";
    too_many_windows(most) = 4177 b"HY000" User "Too many windows in SELECT. Maximum allowed is {most}",
        "Define named windows and share them between window functions.";
}
