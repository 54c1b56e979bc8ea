//! The errors with codes from 3000 to 7999.

codes! {
    stacked_diagnostics_without_handler() = 3004 b"0Z002" User "GET STACKED DIAGNOSTICS when handler not active";
    foreign_key_depth(depth) = 3008 b"HY000" User "Foreign key cascade delete/update exceeds max depth of {depth}.",
        "Delete from the tables at the end of the foreign key chain first.";
    referenced_trigger_missing(name) = 3011 b"HY000" User "Referenced trigger '{name}' for the given action time and event type does not exist.";
    invalid_field_size(column) = 3013 b"HY000" User "Invalid size for column '{column}'.";
    invalid_argument_for_logarithm() = 3020 b"2201E" User "Invalid argument for logarithm";
    receiver_must_stop() = 3021 b"HY000" User "This operation cannot be performed with a running replica I/O thread; run STOP REPLICA IO_THREAD first",
        "Stop the replica, change the source, and start the replica again.";
    max_execution_time() = 3024 b"HY000" Cancelled "Query execution was interrupted, maximum statement execution time exceeded",
        "Raise max_execution_time, or make the query read less data.";
    aggregate_in_order_alone(number) = 3029 b"HY000" User "Expression #{number} of ORDER BY contains aggregate function and applies to the result of a non-aggregated query";
    different_srids(function, first, second) = 3033 b"HY000" User "Binary geometry function {function} given two geometries of different srids: {first} and {second}, which should have been identical.";
    invalid_gis_data(function) = 3037 b"22023" User "Invalid GIS data provided to function {function}.";
    lock_name_wrong(name) = 3057 b"42000" User "Incorrect user-level lock name '{name}'.",
        "Use a lock name of 1 to 64 characters.";
    incorrect_type_for_argument(argument, function) = 3064 b"HY000" User "Incorrect type for argument {argument} in function {function}.";
    order_by_not_in_select(number, clause, column, reason) = 3065 b"HY000" User "Expression #{number} of {clause} is not in SELECT list, references column '{column}' which is not in SELECT list; this is incompatible with {reason}";
    invalid_wild_table_pattern() = 3067 b"HY000" User "Supplied filter list contains a value which is not in the required format 'db_pattern.table_pattern'";
    geojson_missing_member(function, member) = 3070 b"HY000" User "Invalid GeoJSON data provided to function {function}: Missing required member '{member}'";
    geojson_wrong_type(function, member, expected) = 3071 b"HY000" User "Invalid GeoJSON data provided to function {function}: Member '{member}' must be of type '{expected}'";
    invalid_geojson(function) = 3072 b"HY000" User "Invalid GeoJSON data provided to function {function}";
    geojson_dimensions(function, found) = 3073 b"HY000" User "Unsupported number of coordinate dimensions in function {function}: Found {found}, expected 2";
    replica_must_stop() = 3081 b"HY000" User "This operation cannot be performed with running replication threads; run STOP REPLICA first",
        "Stop the replica, repeat the statement, and start the replica again.";
    generated_function_not_allowed(column) = 3102 b"HY000" User "Expression of generated column '{column}' contains a disallowed function.";
    value_for_generated_column(column, table) = 3105 b"HY000" User "The value specified for generated column '{column}' in table '{table}' is not allowed.";
    unsupported_on_generated_column(what) = 3106 b"HY000" User "'{what}' is not supported for generated columns.",
        "Drop the column and add it again.";
    generated_column_not_prior() = 3107 b"HY000" User "Generated column can refer only to generated columns defined prior to it.";
    column_has_generated_dependency(column) = 3108 b"HY000" User "Column '{column}' has a generated column dependency.";
    generated_reads_auto_increment(column) = 3109 b"HY000" User "Generated column '{column}' cannot refer to auto-increment column.";
    invalid_json_text(detail, position, column) = 3140 b"22032" User "Invalid JSON text: \"{detail}\" at position {position} in value for column '{column}'.";
    invalid_json_text_in_param(argument, function, detail, position) = 3141 b"22032" User "Invalid JSON text in argument {argument} to function {function}: \"{detail}\" at position {position}.";
    invalid_json_path(position) = 3143 b"42000" User "Invalid JSON path expression. The error is around character position {position}.";
    invalid_json_charset(charset) = 3144 b"22032" User "Cannot create a JSON value from a string with CHARACTER SET '{charset}'.";
    invalid_type_for_json(argument, function) = 3146 b"22032" User "Invalid data type for JSON data in argument {argument} to function {function}; a JSON string or JSON type is required.";
    invalid_json_path_wildcard() = 3149 b"42000" User "In this situation, path expressions may not contain the * and ** tokens or an array range.";
    json_used_as_key(column) = 3152 b"42000" User "JSON column '{column}' supports indexing only via generated columns on a specified JSON path.";
    json_path_is_root() = 3153 b"42000" User "The path expression '$' is not allowed in this context.";
    json_bad_one_or_all(function) = 3154 b"42000" User "The oneOrAll argument to {function} may take these values: 'one' or 'all'.";
    invalid_json_value_for_cast(target, column, row) = 3156 b"22018" User "Invalid JSON value for CAST to {target} from column {column} at row {row}";
    json_null_key() = 3158 b"22032" User "JSON documents may not contain NULL member names.";
    secure_transport_required() = 3159 b"HY000" User "Connections using insecure transport are prohibited while --require_secure_transport=ON.";
    no_such_user(user) = 3162 b"HY000" User "Authorization ID {user} does not exist.";
    user_already_exists(user) = 3163 b"HY000" User "Authorization ID {user} already exists.";
    json_path_is_no_cell() = 3165 b"42000" User "A path expression is not a path to a cell in an array.";
    program_comment_too_long(kind, name, max) = 3511 b"HY000" User "Comment for {kind} '{name}' is too long (max = {max})";
    bit_operands_of_other_lengths() = 3513 b"HY000" User "Binary operands of bitwise operators must be of equal length";
    aggregate_bit_operands_too_long() = 3514 b"HY000" User "Aggregate bitwise functions cannot accept arguments longer than 511 bytes; consider using the SUBSTRING() function";
    unexpected_geometry_type(expected, actual, function) = 3516 b"22S01" User "{expected} value is a geometry of unexpected type {actual} in {function}.";
    srs_not_found_warning(srid) = 3519 b"01000" User "There's no spatial reference system with SRID {srid}.";
    primary_cant_be_invisible() = 3522 b"HY000" User "A primary key index cannot be invisible";
    unknown_authorization(name) = 3523 b"HY000" User "Unknown authorization ID {name}";
    role_not_granted(role, user) = 3530 b"HY000" User "{role} is not granted to {user}";
    cannot_rename_role() = 3532 b"HY000" User "Renaming of a role identifier is forbidden";
    gtid_purged_refused(reason) = 3546 b"HY000" User "@@GLOBAL.GTID_PURGED cannot be changed: {reason}",
        "To start from another GTID set, run RESET BINARY LOGS AND GTIDS first.";
    srs_not_found(srid) = 3548 b"SR001" User "There's no spatial reference system with SRID {srid}.",
        "Use 0 or an EPSG code that MySQL 8.4 defines, such as 4326.";
    system_object_skipped(name) = 3554 b"HY000" User "Skipped a statement on the system object '{name}'. Accounts and privileges are not loaded from system tables.";
    invalid_option_key(key, function) = 3558 b"22023" User "Invalid option key '{key}' in function {function}.";
    invalid_option_value(value, key, function) = 3559 b"22023" User "Invalid value '{value}' for option '{key}' in function '{function}'.";
    invalid_option_pair(pair, function) = 3560 b"22023" User "The string '{pair}' is not a valid key = value pair in function {function}.";
    invalid_option_start(function, character) = 3561 b"22023" User "The options argument in function {function} starts with the invalid character '{character}'.";
    invalid_option_end(function, character) = 3562 b"22023" User "The options argument in function {function} ends with the invalid character '{character}'.";
    invalid_option_characters(function, characters) = 3563 b"22023" User "The options argument in function {function} contains the invalid character sequence '{characters}'.";
    duplicate_option_key(key, function) = 3564 b"22023" User "Duplicate option key '{key}' in function '{function}'.";
    unknown_axis_order(srid) = 3565 b"01000" User "There's no spatial reference system with SRID {srid}. The axis order is unknown.";
    binlog_index_out_of_range(number, max) = 3567 b"HY000" User "The requested value '{number}' for the next binary log index is out of range. Please use a value between '1' and '{max}'.";
    unresolved_table_lock(table) = 3568 b"HY000" User "Unresolved table name `{table}` in locking clause.";
    lock_nowait() = 3572 b"HY000" Transient "Statement aborted because lock(s) could not be acquired immediately and NOWAIT is set.",
        "Retry later, or omit NOWAIT to wait for the lock.";
    cte_without_union(cte) = 3573 b"HY000" User "Recursive Common Table Expression '{cte}' should contain a UNION";
    cte_without_seed(cte) = 3574 b"HY000" User "Recursive Common Table Expression '{cte}' should have one or more non-recursive query blocks followed by one or more recursive ones";
    cte_aggregates(cte) = 3575 b"HY000" User "Recursive Common Table Expression '{cte}' can contain neither aggregation nor window functions in recursive query block";
    cte_is_optional(cte) = 3576 b"HY000" User "In recursive query block of Recursive Common Table Expression '{cte}', the recursive table must neither be in the right argument of a LEFT JOIN, nor be forced to be non-first with join order hints";
    cte_read_twice(cte) = 3577 b"HY000" User "In recursive query block of Recursive Common Table Expression '{cte}', the recursive table must be referenced only once, and not in any subquery";
    window_unknown(window) = 3579 b"HY000" User "Window name '{window}' is not defined.";
    window_circularity() = 3580 b"HY000" User "There is a circularity in the window dependency graph.";
    window_inherits_partition() = 3581 b"HY000" User "A window which depends on another cannot define partitioning.";
    window_inherits_frame(window) = 3582 b"HY000" User "Window '{window}' has a frame definition, so cannot be referenced by another window.";
    window_inherits_order(window, parent) = 3583 b"HY000" User "Window '{window}' cannot inherit '{parent}' since both contain an ORDER BY clause.";
    window_frame_start(window) = 3584 b"HY000" User "Window '{window}': frame start cannot be UNBOUNDED FOLLOWING.";
    window_frame_end(window) = 3585 b"HY000" User "Window '{window}': frame end cannot be UNBOUNDED PRECEDING.";
    window_frame_illegal(window) = 3586 b"HY000" User "Window '{window}': frame start or end is negative, NULL or of non-integral type";
    window_range_order(window) = 3587 b"HY000" User "Window '{window}' with RANGE N PRECEDING/FOLLOWING frame requires exactly one ORDER BY expression, of numeric or temporal type";
    window_range_of_time(window) = 3588 b"HY000" User "Window '{window}' with RANGE frame has ORDER BY expression of datetime type. Only INTERVAL bound value allowed.";
    window_range_of_numbers(window) = 3589 b"HY000" User "Window '{window}' with RANGE frame has ORDER BY expression of numeric type, INTERVAL bound value not allowed.";
    window_bound_not_constant(window) = 3590 b"HY000" User "Window '{window}' has a non-constant frame bound.";
    window_defined_twice(window) = 3591 b"HY000" User "Window '{window}' is defined twice.";
    window_order_by_position(window) = 3592 b"HY000" User "Window '{window}': ORDER BY or PARTITION BY uses legacy position indication which is not supported, use expression.";
    window_function_misplaced(function) = 3593 b"HY000" User "You cannot use the window function '{function}' in this context.'";
    window_alias_misplaced(alias) = 3594 b"HY000" User "You cannot use the alias '{alias}' of an expression containing a window function in this context.'";
    nested_window_function(window) = 3595 b"HY000" User "You cannot nest a window function in the specification of window '{window}'.";
    window_rows_interval(window) = 3596 b"HY000" User "Window '{window}': INTERVAL can only be used with RANGE frames.";
    not_in_grouping(number) = 3602 b"HY000" User "Argument #{number} of GROUPING function is not in GROUP BY";
    longitude_out_of_range(longitude, function) = 3616 b"22S02" User "Longitude {longitude} is out of range in function {function}. It must be within (-180.000000, 180.000000].",
        "Check the axis order: in SRID 4326, text has the latitude first.";
    latitude_out_of_range(latitude, function) = 3617 b"22S03" User "Latitude {latitude} is out of range in function {function}. It must be within [-90.000000, 90.000000].",
        "Check the axis order: in SRID 4326, text has the latitude first.";
    not_implemented_for_geographic(function, types) = 3618 b"22S00" User "{function}({types}) has not been implemented for geographic spatial reference systems.",
        "See the guide to spatial data for the supported cases.";
    mandatory_role(role) = 3628 b"HY000" User "The role {role} is a mandatory role and can't be revoked or dropped. The restriction can be lifted by excluding the role identifier from the global variable mandatory_roles.";
    cte_without_end(iterations) = 3636 b"HY000" User "Recursive query aborted after {iterations} iterations. Try increasing @@cte_max_recursion_depth to a larger value.",
        "Add a termination condition to the recursive query, or raise cte_max_recursion_depth.";
    wrong_srid_for_column(column, actual, expected) = 3643 b"HY000" User "The SRID of the geometry does not match the SRID of the column '{column}'. The SRID of the geometry is {actual}, but the SRID of the column is {expected}. Consider changing the SRID of the geometry or the SRID property of the column.";
    srid_change_with_index(column) = 3644 b"HY000" User "The SRID specification on the column '{column}' cannot be changed because there is a spatial index on the column. Please remove the spatial index before altering the SRID specification.";
    missing_json_table_value(column) = 3665 b"22035" User "Missing value for JSON_TABLE column '{column}'";
    wrong_json_table_value(column) = 3666 b"2203F" User "Can't store an array or an object in the scalar JSON_TABLE column '{column}'";
    table_function_must_have_alias() = 3667 b"42000" User "Every table function must have an alias";
    json_table_value_out_of_range(column) = 3669 b"22003" User "Value is out of range for JSON_TABLE's column '{column}'";
    spatial_index_unused(column) = 3674 b"HY000" User "The spatial index on column '{column}' will not be used by the query optimizer since the column does not have an SRID attribute. Consider adding an SRID attribute to the column.",
        "Drop the index, add the attribute, and create the index again. The same code reports an index from release 0.1 that needs ALTER INDEX … REBUILD.";
    only_for_srid_0_and_4326(function) = 3682 b"22S00" User "Function {function} is only defined for SRID 0 and SRID 4326.";
    regexp_illegal_argument() = 3685 b"HY000" User "Illegal argument to a regular expression.";
    regexp_index_out_of_bounds() = 3686 b"HY000" User "Index out of bounds in regular expression search.";
    regexp_syntax(detail) = 3688 b"HY000" User "Syntax error in regular expression: {detail}.";
    regexp_mismatched_parenthesis() = 3691 b"HY000" User "Mismatched parenthesis in regular expression.";
    regexp_unclosed_bracket() = 3696 b"HY000" User "The regular expression contains an unclosed bracket expression.";
    regexp_time_out() = 3699 b"HY000" User "Timeout exceeded in regular expression match.",
        "Rewrite the pattern without look-around, atomic groups or backreferences. The limit applies only to patterns that use them.";
    regexp_too_big() = 3700 b"HY000" User "The regular expression pattern exceeds limits on size or complexity.",
        "Use smaller repetition counts in `{n,m}`.";
    not_implemented_for_cartesian(function, types) = 3704 b"22S00" User "{function}({types}) has not been implemented for Cartesian spatial reference systems.";
    not_implemented_for_projected(function, types) = 3705 b"22S00" User "{function}({types}) has not been implemented for projected spatial reference systems.";
    nonpositive_radius(function) = 3706 b"22003" User "Invalid radius provided to function {function}: Radius must be greater than zero.";
    srs_not_geographic(function, srid) = 3726 b"22S00" User "Function {function} is only defined for geographic spatial reference systems, but one of its arguments is in SRID {srid}, which is not geographic.";
    spatial_unique_index() = 3728 b"HY000" User "Spatial indexes can't be primary or unique indexes.";
    table_referenced(table, name, child) = 3730 b"HY000" User "Cannot drop table '{table}' referenced by a foreign key constraint '{name}' on table '{child}'.";
    geometry_longitude_out_of_range(function, longitude) = 3731 b"22S02" User "A parameter of function {function} contains a geometry with longitude {longitude}, which is out of range. It must be within (-180.000000, 180.000000].",
        "Check the axis order: POINT() takes the longitude first.";
    geometry_latitude_out_of_range(function, latitude) = 3732 b"22S03" User "A parameter of function {function} contains a geometry with latitude {latitude}, which is out of range. It must be within [-90.000000, 90.000000].",
        "Check the axis order: POINT() takes the longitude first.";
    foreign_key_column_missing(column, name, table) = 3734 b"HY000" User "Failed to add the foreign key constraint. Missing column '{column}' for constraint '{name}' in the referenced table '{table}'";
    transform_source_not_supported(srid) = 3741 b"22S00" User "Transformation from SRID {srid} is not supported.",
        "ST_Transform converts only between the SRIDs 4326 and 3857.";
    transform_target_not_supported(srid) = 3742 b"22S00" User "Transformation to SRID {srid} is not supported.",
        "ST_Transform converts only between the SRIDs 4326 and 3857.";
    table_without_primary_key() = 3750 b"HY000" User "Unable to create or change a table without a primary key, when the system variable 'sql_require_primary_key' is set. Add a primary key to the table or unset this variable to avoid this message. Note that tables without a primary key can cause performance problems in row-based replication, so please consult your DBA before changing this setting.";
    truncated_for_index(index, row) = 3751 b"01000" User "Data truncated for functional index '{index}' at row {row}";
    out_of_range_for_index(index, row) = 3752 b"22003" User "Value is out of range for functional index '{index}' at row {row}";
    index_on_json_expression() = 3753 b"42000" User "Cannot create a functional index on a function that returns a JSON or GEOMETRY value.";
    primary_key_on_expression() = 3756 b"HY000" User "The primary key cannot be a functional index";
    index_on_long_expression() = 3757 b"HY000" User "Cannot create a functional index on an expression that returns a BLOB or TEXT. Please consider using CAST.",
        "Index CAST(… AS CHAR(n)), and use the same expression in queries.";
    index_function_not_allowed(index) = 3758 b"HY000" User "Expression of functional index '{index}' contains a disallowed function.";
    fulltext_functional_index() = 3759 b"HY000" User "Fulltext functional index is not supported.",
        "Add a STORED generated column for the expression, and index that column.";
    spatial_functional_index() = 3760 b"HY000" User "Spatial functional index is not supported.",
        "Index a stored generated column instead.";
    index_expression_is_column() = 3762 b"HY000" User "Functional index on a column is not supported. Consider using a regular index instead.";
    generated_calls(column, function) = 3763 b"HY000" User "Expression of generated column '{column}' contains a disallowed function: {function}.";
    column_has_default_dependency(column, table) = 3766 b"HY000" User "Column '{column}' of table '{table}' has a default value expression dependency and cannot be dropped or renamed.";
    default_reads_later_column(column) = 3767 b"HY000" User "Default value expression of column '{column}' cannot refer to a column defined after it if that column is a generated column or has an expression as default value.";
    default_reads_auto_increment(column) = 3768 b"HY000" User "Default value expression of column '{column}' cannot refer to an auto-increment column.";
    default_function_not_allowed(column) = 3769 b"HY000" User "Default value expression of column '{column}' contains a disallowed function.";
    default_calls(column, function) = 3770 b"HY000" User "Default value expression of column '{column}' contains a disallowed function: {function}.";
    expression_reads_variable(column) = 3772 b"HY000" User "Default value expression of column '{column}' cannot refer user or system variables.";
    default_function_of_expression() = 3773 b"HY000" User "DEFAULT function cannot be used with default value expressions";
    foreign_key_incompatible(column, ref_column, name) = 3780 b"HY000" User "Referencing column '{column}' and referenced column '{ref_column}' in foreign key constraint '{name}' are incompatible.";
    check_is_no_condition(name) = 3812 b"HY000" User "An expression of non-boolean type specified to a check constraint '{name}'.";
    column_check_reads_others(name) = 3813 b"HY000" User "Column check constraint '{name}' references other column.";
    check_calls(name, function) = 3814 b"HY000" User "An expression of a check constraint '{name}' contains disallowed function: {function}.";
    check_function_not_allowed(name) = 3815 b"HY000" User "An expression of a check constraint '{name}' contains disallowed function.";
    check_reads_variable(name) = 3816 b"HY000" User "An expression of a check constraint '{name}' cannot refer to a user or system variable.";
    check_reads_auto_increment(name) = 3818 b"HY000" User "Check constraint '{name}' cannot refer to an auto-increment column.";
    check_violated(name) = 3819 b"HY000" User "Check constraint '{name}' is violated.";
    check_column_missing(name, column) = 3820 b"HY000" User "Check constraint '{name}' refers to non-existing column '{column}'.";
    check_missing(name) = 3821 b"HY000" User "Check constraint '{name}' is not found in the table.";
    duplicate_check_name(name) = 3822 b"HY000" User "Duplicate check constraint name '{name}'.";
    check_on_foreign_key_action(column, check, key) = 3823 b"HY000" User "Column '{column}' cannot be used in a check constraint '{check}': needed in a foreign key constraint '{key}' referential action.",
        "Put the CHECK constraint on the referenced column, or remove the foreign key's action.";
    column_has_index_dependency(column) = 3837 b"HY000" User "Column '{column}' has a functional index dependency and cannot be dropped or renamed.";
    wrong_json_type(argument, function, wanted) = 3853 b"22032" User "Invalid JSON type in argument {argument} to function {function}; an {wanted} is required.";
    cannot_convert_string(bytes, charset) = 3854 b"HY000" User "Cannot convert string '{bytes}' from binary to {charset}",
        "The bytes are not valid text. To compare bytes, use CAST(column AS BINARY).";
    column_of_partitions(name) = 3855 b"HY000" User "Column '{name}' has a partitioning function dependency and cannot be dropped or renamed.";
    geometry_without_unit(function, unit) = 3882 b"SU001" User "The geometry passed to function {function} is in SRID 0, which doesn't specify a length unit. Can't convert to '{unit}'.";
    regexp_invalid_group_name() = 3887 b"HY000" User "A capture group has an invalid name.";
    incorrect_current_password() = 3891 b"HY000" User "Incorrect current password. Specify the correct password which has to be replaced.";
    current_password_of_other_user() = 3893 b"HY000" User "Do not specify the current password while changing it for other users.";
    unit_not_found(unit) = 3902 b"SU001" User "There's no unit of measure named '{unit}'.";
    invalid_json_for_index(index) = 3903 b"22018" User "Invalid JSON value for CAST for functional index '{index}'.";
    json_out_of_range_for_index(index) = 3904 b"22003" User "Out of range JSON value for CAST for functional index '{index}'.";
    too_long_for_index(index) = 3907 b"22001" User "Data too long for functional index '{index}'.";
    index_part_is_no_scalar(index) = 3908 b"HY000" User "Cannot store an array or an object in a scalar key part of the index '{index}'.";
    dynamic_privilege_not_registered(name) = 3929 b"HY000" User "Dynamic privilege '{name}' is not registered with the server.";
    constraint_missing(name) = 3940 b"HY000" User "Constraint '{name}' does not exist.";
    local_infile_disabled() = 3948 b"42000" User "Loading local data is disabled; this must be enabled on both the client and server sides",
        "Start the client with --local-infile=1.";
    multiple_into_clauses() = 3953 b"HY000" User "Multiple INTO clauses in one query block.";
    misplaced_into_clause() = 3954 b"HY000" User "Misplaced INTO clause, INTO is not allowed inside subqueries, and must be placed at end of UNION clauses.";
    account_blocked(user, host, days, left, failures) = 3955 b"HY000" User "Access denied for user '{user}'@'{host}'. Account is blocked for {days} day(s) ({left} day(s) remaining) due to {failures} consecutive failed logins.",
        "Wait until the block expires, or ask an administrator to run ALTER USER ... ACCOUNT UNLOCK.";
    column_has_check_dependency(name, column) = 3959 b"HY000" User "Check constraint '{name}' uses column '{column}', hence column cannot be dropped or renamed.";
    missing_json_value(function) = 3966 b"22035" User "No value was found by '{function}' on the specified path.";
    multiple_json_values(function) = 3967 b"22034" User "More than one value was found by '{function}' on the specified path.";
    invalid_user_attribute() = 3982 b"HY000" User "The user attribute must be a valid JSON object";
    invalid_cast(target) = 3998 b"HY000" User "Cannot cast value to {target}.";
    role_granted_to_itself(user, role) = 4027 b"HY000" User "User account {user} is directly or indirectly granted to the role {role}. The GRANT would create a loop";
    no_visible_column() = 4028 b"HY000" User "A table must have at least one visible column.";
    different_srids_in_aggregate(function, first, second) = 4034 b"22S05" User "Arguments to function {function} contains geometries with different SRIDs: {first} and {second}. All geometries must have the same SRID.";
    trigger_exists_on_table(name, database, table) = 4099 b"HY000" User "Trigger '{name}' already exists on the table '{database}'.'{table}'.";
    trigger_exists_on_other_table(database, name) = 4100 b"HY000" User "Trigger '{database}'.'{name}' already exists on a different table. The 'IF NOT EXISTS' clause is only supported for triggers associated with the same table.";
    generated_key_name_in_use(column) = 4108 b"HY000" User "Failed to generate invisible primary key. Column '{column}' already exists.";
    generated_key_beside_auto_increment() = 4109 b"HY000" User "Failed to generate invisible primary key. Auto-increment column already exists.";
    generated_key_altered(column) = 4110 b"HY000" User "Altering generated invisible primary key column '{column}' is not allowed.";
    generated_key_column_remains() = 4111 b"HY000" User "Please drop primary key column to be able to drop generated invisible primary key.",
        "Drop the column my_row_id in the same statement.";
    sequence_run_out(sequence) = 4135 b"HY000" User "Sequence '{sequence}' has run out",
        "Use ALTER SEQUENCE to raise MAXVALUE or to enable CYCLE.";
    sequence_options_conflict(sequence) = 4136 b"HY000" User "Sequence '{sequence}' values are conflicting";
    unknown_sequence(sequence) = 4139 b"42S02" User "Unknown SEQUENCE: '{sequence}'";
    too_many_windows(most) = 4177 b"HY000" User "Too many windows in SELECT. Maximum allowed is {most}";
    distance_without_index() = 4206 b"HY000" User "Cannot determine distance type for VEC_DISTANCE, index is not found",
        "Add a VECTOR index, or call VEC_DISTANCE_EUCLIDEAN or VEC_DISTANCE_COSINE.";
    explain_into_without_format() = 6006 b"0A000" User "EXPLAIN INTO does not support implicit FORMAT.";
    explain_into_format(format) = 6007 b"0A000" User "EXPLAIN INTO does not support FORMAT={format}.";
    vector_key(column) = 6134 b"HY000" User "Non-scalar (e.g., vector) column '{column}' cannot be used as key.";
    invalid_vector_for_column(kind, size) = 6136 b"HY000" User "Value of type '{kind}, size: {size}' cannot be converted to 'vector' type.",
        "Store a result of STRING_TO_VECTOR, or text such as '[1,2.5]'.";
    vector_too_long(bytes, dimension, column) = 6137 b"HY000" User "Data size ({bytes} Bytes, {dimension} dimensions) exceeds VECTOR max (65532 Bytes, 16383 dimensions) for column: '{column}'",
        "Use at most 16383 dimensions.";
    invalid_vector(text) = 6138 b"HY000" User "Data cannot be converted to a valid vector: '{text}'",
        "Write the vector as finite numbers in brackets, such as '[1,2.5]'.";
}
