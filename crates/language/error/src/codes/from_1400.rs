//! The errors with codes from 1400 to 2999.

codes! {
    no_such_routine_grant(user, host, routine) = 1403 b"42000" User "There is no such grant defined for user '{user}' on host '{host}' on routine '{routine}'";
    data_too_long(column, row) = 1406 b"22001" User "Data too long for column '{column}' at row {row}";
    text_too_long(length, max) = 1406 b"22001" User "Data too long: {length} characters, but the maximum is {max}";
    bad_sql_state(state) = 1407 b"42000" User "Bad SQLSTATE: '{state}'";
    load_fixed_to_variable() = 1409 b"HY000" User "Can't load value from file with fixed size rows to variable";
    cannot_create_with_grant() = 1410 b"42000" User "You are not allowed to create a user with GRANT";
    wrong_value_for_function(kind, value, function) = 1411 b"HY000" User "Incorrect {kind} value: '{value}' for function {function}";
    table_changed() = 1412 b"HY000" User "Table definition has changed, please retry transaction",
        "Restart the transaction, because its snapshot is older than the schema change.";
    duplicate_handler() = 1413 b"42000" User "Duplicate handler declared in the same block";
    out_argument_not_variable(number, name) = 1414 b"42000" User "OUT or INOUT argument {number} for routine {name} is not a variable or NEW pseudo-variable in BEFORE trigger";
    no_result_set_allowed(kind) = 1415 b"0A000" User "Not allowed to return a result set from a {kind}";
    invalid_geometry_for_column() = 1416 b"22003" User "Cannot get geometry object from data you send to the GEOMETRY field";
    no_open_cursor(id) = 1421 b"HY000" User "The statement ({id}) has no open cursor.";
    commit_in_function_or_trigger() = 1422 b"HY000" User "Explicit or implicit commit is not allowed in stored function or trigger.";
    no_default_for_view_field(view) = 1423 b"HY000" User "Field of view '{view}' underlying table doesn't have a default value";
    recursive_function_or_trigger() = 1424 b"HY000" User "Recursive stored functions and triggers are not allowed.";
    too_big_scale(scale, column, max) = 1425 b"42000" User "Too big scale {scale} specified for column '{column}'. Maximum is {max}.";
    too_big_precision(precision, column, max) = 1426 b"42000" User "Too-big precision {precision} specified for '{column}'. Maximum is {max}.";
    m_bigger_than_d(column) = 1427 b"42000" User "For float(M,D), double(M,D) or decimal(M,D), M must be >= D (column '{column}').";
    trigger_in_wrong_schema() = 1435 b"HY000" User "Trigger in wrong schema",
        "A trigger must be in the database of its table. To move a table to another database, drop its triggers first.";
    stack_overrun() = 1436 b"HY000" User "Thread stack overrun: the statement is nested too deeply";
    too_big_display_width(column, max) = 1439 b"42000" User "Display width out of range for column '{column}' (max = {max})";
    datetime_field_overflow(field) = 1441 b"22008" User "Datetime function: {field} field overflow";
    table_in_use_by_caller(table) = 1442 b"HY000" User "Can't update table '{table}' in stored function/trigger because it is already used by statement which invoked this stored function/trigger.",
        "In a BEFORE trigger, change the row with SET NEW.column. Otherwise write to the table in a separate statement.";
    recursive_prepared_statement() = 1444 b"HY000" User "The prepared statement contains a stored routine call that refers to that same statement. It's not allowed to execute a prepared statement in such a recursive manner";
    autocommit_in_function_or_trigger() = 1445 b"HY000" User "Not allowed to set autocommit from a stored function or trigger";
    no_such_definer(user, host) = 1449 b"HY000" User "The user specified as a definer ('{user}'@'{host}') does not exist";
    view_changes_schema(from, to) = 1450 b"HY000" User "Changing schema from '{from}' to '{to}' is not allowed.";
    row_is_referenced(constraint) = 1451 b"23000" User "Cannot delete or update a parent row: a foreign key constraint fails ({constraint})";
    no_referenced_row(constraint) = 1452 b"23000" User "Cannot add or update a child row: a foreign key constraint fails ({constraint})";
    recursion_limit_exceeded(limit, name) = 1456 b"HY000" User "Recursive limit {limit} (as set by the max_sp_recursion_depth variable) was exceeded for routine {name}",
        "Raise max_sp_recursion_depth, whose maximum is 255.";
    wrong_routine_name(name) = 1458 b"42000" User "Incorrect routine name '{name}'";
    too_many_prepared(max) = 1461 b"42000" Resource "Can't create more than max_prepared_stmt_count statements (current value: {max})",
        "Close unused prepared statements.";
    too_many_cursors(max, place) = 1461 b"42000" Resource "Can't have more than {max} open cursors with large results on one {place}",
        "Fetch the remaining rows of other cursors, or close or reset their statements.";
    view_recursive(view) = 1462 b"HY000" User "'{view}' contains view recursion";
    trigger_on_system_table() = 1465 b"HY000" User "Triggers can not be created on system tables";
    autoinc_read_failed() = 1467 b"HY000" User "Failed to read auto-increment value from storage engine",
        "The AUTO_INCREMENT column has reached its type's maximum. Widen it with ALTER TABLE … MODIFY.";
    user_name_too_long(user) = 1470 b"HY000" User "String '{user}' is too long for user name (should be no longer than 32)";
    not_insertable(table, statement) = 1471 b"HY000" User "The target table {table} of the {statement} is not insertable-into";
    too_deeply_nested() = 1473 b"HY000" User "Too high level of nesting for select",
        "Nest queries at most 63 levels deep.";
    partition_values_missing(kind, how) = 1479 b"HY000" User "Syntax error: {kind} PARTITIONING requires definition of VALUES {how} for each partition";
    partition_values_of_other_kind(kind, how) = 1480 b"HY000" User "Only {kind} PARTITIONING can use VALUES {how} in partition definition";
    partition_maxvalue_not_last() = 1481 b"HY000" User "MAXVALUE can only be used in last partition definition";
    partition_count_differs() = 1484 b"HY000" User "Wrong number of partitions defined, mismatch with previous setting";
    partition_function_varies() = 1486 b"HY000" User "Constant, random or timezone-dependent expressions in (sub)partitioning function are not allowed";
    partition_field_missing() = 1488 b"HY000" User "Field in list of fields for partition function not found in table";
    partition_function_type(what) = 1491 b"HY000" User "The {what} function returns the wrong type";
    partitions_must_be_defined(kind) = 1492 b"HY000" User "For {kind} partitions each partition must be defined";
    partition_ranges_not_increasing() = 1493 b"HY000" User "VALUES LESS THAN value must be strictly increasing for each partition";
    partition_value_twice() = 1495 b"HY000" User "Multiple definition of same constant in list partitioning";
    too_many_partitions() = 1499 b"HY000" User "Too many partitions (including subpartitions) were defined",
        "Define at most 8192 partitions.";
    partition_by_blob() = 1502 b"HY000" User "A BLOB field is not allowed in partition function";
    key_without_partition_columns(what) = 1503 b"HY000" User "A {what} must include all columns in the table's partitioning function (prefixed columns are not considered).",
        "Add the partitioning columns to the key, or partition by columns that the key contains.";
    no_partitions(what) = 1504 b"HY000" User "Number of {what} = 0 is not an allowed value";
    not_partitioned() = 1505 b"HY000" User "Partition management on a not partitioned table is not possible";
    foreign_key_and_partitions() = 1506 b"HY000" User "Foreign keys are not yet supported in conjunction with partitioning";
    partition_list_wrong(what) = 1507 b"HY000" User "Error in list of partitions to {what}";
    cannot_drop_all_partitions() = 1508 b"HY000" User "Cannot remove all partitions, use DROP TABLE instead";
    only_on_hash_and_key(what) = 1509 b"HY000" User "{what} PARTITION can only be used on HASH/KEY partitions";
    reorganize_changes_number() = 1510 b"HY000" User "REORGANIZE PARTITION can only be used to reorganize partitions not to change their numbers";
    reorganize_needs_names() = 1511 b"HY000" User "REORGANIZE PARTITION without parameters can only be used on auto-partitioned tables using HASH PARTITIONs";
    only_on_range_and_list(what) = 1512 b"HY000" User "{what} PARTITION can only be used on RANGE/LIST partitions";
    no_partition_to_add() = 1514 b"HY000" User "At least one partition must be added";
    no_partition_to_coalesce() = 1515 b"HY000" User "At least one partition must be coalesced";
    reorganizes_too_many() = 1516 b"HY000" User "More partitions to reorganize than there are partitions";
    duplicate_partition(name) = 1517 b"HY000" User "Duplicate partition name {name}";
    reorganized_not_consecutive() = 1519 b"HY000" User "When reorganizing a set of partitions they must be in consecutive order";
    reorganize_changes_range() = 1520 b"HY000" User "Reorganize of range partitions cannot change total ranges except for last partition where it can extend the range";
    plugin_not_loaded(name) = 1524 b"HY000" User "Plugin '{name}' is not loaded",
        "Use mysql_native_password or caching_sha2_password.";
    wrong_value(kind, value) = 1525 b"HY000" User "Incorrect {kind} value: '{value}'";
    no_partition_for(value) = 1526 b"HY000" User "Table has no partition for value {value}";
    event_exists(name) = 1537 b"HY000" User "Event '{name}' already exists";
    unknown_event(name) = 1539 b"HY000" User "Unknown event '{name}'";
    event_interval_invalid() = 1542 b"HY000" User "INTERVAL is either not positive or too big";
    event_ends_before_starts() = 1543 b"HY000" User "ENDS is either invalid or before STARTS";
    event_disabled_in_past() = 1544 b"HY000" User "Event execution time is in the past. Event has been disabled";
    event_same_name() = 1551 b"HY000" User "Same old and new event name";
    foreign_key_needs_index(index) = 1553 b"HY000" User "Cannot drop index '{index}': needed in a foreign key constraint";
    partitioned_temporary() = 1562 b"HY000" User "Cannot create temporary table with partitions";
    partition_constant_out_of_domain() = 1563 b"HY000" User "Partition constant is out of partition function domain";
    partition_function_not_allowed() = 1564 b"HY000" User "This partition function is not allowed";
    null_in_less_than() = 1566 b"HY000" User "Not allowed to use NULL value in VALUES LESS THAN";
    cant_change_tx() = 1568 b"25001" User "Transaction characteristics can't be changed while a transaction is in progress";
    nested_event_definition() = 1576 b"HY000" User "Recursion of EVENT DDL statements is forbidden when body is present";
    wrong_param_count(function) = 1582 b"42000" User "Incorrect parameter count in the call to native function '{function}'";
    wrong_native_parameters(function) = 1583 b"42000" User "Incorrect parameters in the call to native function '{function}'";
    native_function_name(name) = 1585 b"HY000" User "This function '{name}' has the same name as a native function";
    event_created_in_past() = 1588 b"HY000" User "Event execution time is in the past and ON COMPLETION NOT PRESERVE is set. The event was dropped immediately after creation.";
    event_altered_to_past() = 1589 b"HY000" User "Event execution time is in the past and ON COMPLETION NOT PRESERVE is set. The event was not changed. Specify a time in the future.";
    option_ignored(option) = 1618 b"HY000" User "<{option}> option ignored";
    table_comment_too_long(name, max) = 1628 b"HY000" User "Comment for table '{name}' is too long (max = {max})";
    field_comment_too_long(name, max) = 1629 b"HY000" User "Comment for field '{name}' is too long (max = {max})";
    duplicate_condition_item(item) = 1641 b"42000" User "Duplicate condition information item '{item}'";
    signalled_warning() = 1642 b"01000" User "Unhandled user-defined warning condition",
        "A SIGNAL statement raised this warning. Set MESSAGE_TEXT there to explain it.";
    signalled_not_found() = 1643 b"02000" User "Unhandled user-defined not found condition",
        "A SIGNAL statement raised this error. Set MESSAGE_TEXT there to explain it.";
    signalled_exception() = 1644 b"HY000" User "Unhandled user-defined exception condition",
        "A SIGNAL statement in a routine or trigger raised this error, and chose its SQLSTATE and message.";
    resignal_without_handler() = 1645 b"0K000" User "RESIGNAL when handler not active";
    signal_needs_sql_state() = 1646 b"HY000" User "SIGNAL/RESIGNAL can only use a CONDITION defined with SQLSTATE";
    condition_item_truncated(item) = 1647 b"HY000" User "Data truncated for condition item '{item}'",
        "Use at most 128 characters for MESSAGE_TEXT, and 64 for the other items.";
    condition_item_too_long(item) = 1648 b"HY000" User "Data too long for condition item '{item}'";
    unknown_locale(name) = 1649 b"HY000" User "Unknown locale: '{name}'";
    duplicate_partition_field(name) = 1652 b"HY000" User "Duplicate partition field name '{name}'";
    partition_columns_differ() = 1653 b"HY000" User "Inconsistency in usage of column lists for partitioning";
    partition_value_type() = 1654 b"HY000" User "Partition column values of incorrect type";
    partition_values_several(kind) = 1657 b"HY000" User "Cannot have more than one value for this type of {kind} partitioning";
    partition_field_type(name) = 1659 b"HY000" User "Field '{name}' is of a not allowed type for this type of partitioning";
    unsafe_system_function() = 1674 b"HY000" User "Statement is unsafe because it uses a system function that may return a different value on the replica.",
        "Add the column without the default, fill it with UPDATE, then use ALTER COLUMN … SET DEFAULT.";
    replica_table_mismatch(table, detail) = 1677 b"HY000" Permanent "The source's rows do not fit table '{table}': {detail}",
        "The table's definition differs from the source's. Copy the table again with the source's definition.";
    spatial_index_needs_geometry() = 1687 b"42000" User "A SPATIAL index may only contain a geometrical type column";
    index_comment_too_long(name, max) = 1688 b"HY000" User "Comment for index '{name}' is too long (max = {max})";
    value_out_of_range(kind, expr) = 1690 b"22003" User "{kind} value is out of range in '{expr}'";
    partition_value_not_integer(name) = 1697 b"HY000" User "VALUES value for partition '{name}' must have type INT";
    truncate_referenced(constraint) = 1701 b"42000" User "Cannot truncate a table referenced in a foreign key constraint ({constraint})",
        "Use DELETE instead, or drop the foreign key first.";
    moved_under_two_names(first, second) = 1706 b"HY000" User "Primary key/partition key update is not allowed since the table is updated both as '{first}' and '{second}'";
    exchange_of_other(what) = 1731 b"HY000" User "Non matching attribute '{what}' between partition and table";
    exchange_with_partitioned(name) = 1732 b"HY000" User "Table to exchange with partition is partitioned: '{name}'";
    exchange_with_temporary(name) = 1733 b"HY000" User "Table to exchange with partition is temporary: '{name}'";
    unknown_partition(name, table) = 1735 b"HY000" User "Unknown partition '{name}' in table '{table}'";
    exchange_of_different() = 1736 b"HY000" User "Tables have different definitions",
        "Create a matching table with CREATE TABLE … LIKE and ALTER TABLE … REMOVE PARTITIONING.";
    exchange_of_misfit() = 1737 b"HY000" User "Found a row that does not match the partition";
    exchange_with_foreign_keys(name) = 1740 b"HY000" User "Table to exchange with partition has foreign key references: '{name}'";
    partition_clause_without_partitions() = 1747 b"HY000" User "PARTITION () clause on non partitioned table";
    row_outside_partitions() = 1748 b"HY000" User "Found a row not matching the given partition set";
    invalid_condition_number() = 1758 b"35000" User "Invalid condition number";
    malformed_gtid_set(text) = 1772 b"HY000" User "Malformed GTID set specification '{text}'.",
        "Write each server UUID with its intervals, as in uuid:1-5:9, and separate UUIDs with commas.";
    position_with_auto_position() = 1776 b"HY000" User "Parameters SOURCE_LOG_FILE and SOURCE_LOG_POS cannot be set when SOURCE_AUTO_POSITION is active",
        "Add SOURCE_AUTO_POSITION = 0, or set the starting GTIDs with SET GLOBAL gtid_purged.";
    unknown_explain_format(name) = 1791 b"HY000" User "Unknown EXPLAIN format name: '{name}'";
    read_only_transaction() = 1792 b"25006" User "Cannot execute statement in a READ ONLY transaction.";
    fulltext_on_temporary_table() = 1796 b"HY000" User "Cannot create FULLTEXT index on temporary InnoDB table";
    unknown_alter_algorithm(name) = 1800 b"HY000" User "Unknown ALGORITHM '{name}'";
    unknown_alter_lock(name) = 1801 b"HY000" User "Unknown LOCK type '{name}'";
    invalid_year_length() = 1818 b"HY000" User "Supports only YEAR or YEAR(4) column.";
    must_change_password() = 1820 b"HY000" User "You must reset your password using ALTER USER statement before executing this statement.",
        "Run ALTER USER USER() IDENTIFIED BY 'new password'.";
    foreign_key_no_parent_index(name, table) = 1822 b"HY000" User "Failed to add the foreign key constraint. Missing index for constraint '{name}' in the referenced table '{table}'",
        "Add an index to the parent table that begins with the referenced columns, in the same order.";
    foreign_key_no_parent(table) = 1824 b"HY000" User "Failed to open the referenced table '{table}'",
        "Create the referenced table first, or run SET foreign_key_checks = 0.";
    duplicate_foreign_key(name) = 1826 b"HY000" User "Duplicate foreign key constraint name '{name}'";
    password_format() = 1827 b"HY000" User "The password hash doesn't have the expected format. Check if the correct password algorithm is being used with the PASSWORD() function.";
    foreign_key_needs_column(column, name) = 1828 b"HY000" User "Cannot drop column '{column}': needed in a foreign key constraint '{name}'";
    foreign_key_needs_parent_column(column, name, table) = 1829 b"HY000" User "Cannot drop column '{column}': needed in a foreign key constraint '{name}' of table '{table}'";
    foreign_key_not_null(column, name) = 1830 b"HY000" User "Column '{column}' cannot be NOT NULL: needed in a foreign key constraint '{name}' SET NULL";
    duplicate_index(name, table) = 1831 b"HY000" User "Duplicate index '{name}' defined on the table '{table}'. This is deprecated and will be disallowed in a future release.";
    malformed_packet() = 1835 b"HY000" User "Malformed communication packet.";
    alter_not_supported_reason(what, reason, instead) = 1846 b"0A000" User "{what} is not supported. Reason: {reason}. Try {instead}.";
    password_expired() = 1862 b"HY000" User "Your password has expired. To log in you must change it using a client that supports expired passwords.",
        "Log in with mysql --connect-expired-password or a similar client, or ask an administrator to set a new password.";
    row_in_wrong_partition() = 1863 b"HY000" User "Found a row in wrong partition",
        "EXCHANGE PARTITION … WITHOUT VALIDATION can leave such rows. ALTER TABLE … PARTITION BY moves every row to its correct partition.";
    auto_increment_conflict() = 1869 b"HY000" User "Auto-increment value in UPDATE conflicts with internally generated values",
        "ON DUPLICATE KEY UPDATE assigned an id that a later row of the statement would get. Assign another id, or insert the rows separately.";
    aes_invalid_iv(function, bytes) = 1882 b"HY000" User "The initialization vector supplied to {function} is too short. Must be at least {bytes} bytes long",
        "Pass RANDOM_BYTES(16) as the initialization vector, and store it with the encrypted value.";
}
