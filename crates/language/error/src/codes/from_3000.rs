//! The errors with codes from 3000 to 7999.

codes! {
    stacked_diagnostics_without_handler() = 3004 b"0Z002" User "GET STACKED DIAGNOSTICS when handler not active",
        "Use GET CURRENT DIAGNOSTICS outside the body of a handler.";
    foreign_key_depth(depth) = 3008 b"HY000" User "Foreign key cascade delete/update exceeds max depth of {depth}.",
        "Delete from the tables at the end of the foreign key chain first.";
    referenced_trigger_missing(name) = 3011 b"HY000" User "Referenced trigger '{name}' for the given action time and event type does not exist.",
        "In FOLLOWS or PRECEDES, name a trigger of the same table, timing and event.";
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
    different_srids(function, first, second) = 3033 b"HY000" User "Binary geometry function {function} given two geometries of different srids: {first} and {second}, which should have been identical.",
        "Give both geometries the same SRID.";
    invalid_gis_data(function) = 3037 b"22023" User "Invalid GIS data provided to function {function}.",
        "Check the geometry: a line needs two points, and a ring needs four and must be closed.";
    lock_name_wrong(name) = 3057 b"42000" User "Incorrect user-level lock name '{name}'.",
        "Use a lock name of 1 to 64 characters.";
    incorrect_type_for_argument(argument, function) = 3064 b"HY000" User "Incorrect type for argument {argument} in function {function}.",
        "Cast the argument to CHAR.";
    order_by_not_in_select(number, clause, column, reason) = 3065 b"HY000" User "Expression #{number} of {clause} is not in SELECT list, references column '{column}' which is not in SELECT list; this is incompatible with {reason}",
        "Add the column to the select list.";
    invalid_wild_table_pattern() = 3067 b"HY000" User "Supplied filter list contains a value which is not in the required format 'db_pattern.table_pattern'",
        "Separate the patterns for the database and the table with a dot.";
    geojson_missing_member(function, member) = 3070 b"HY000" User "Invalid GeoJSON data provided to function {function}: Missing required member '{member}'",
        "Add the member.";
    geojson_wrong_type(function, member, expected) = 3071 b"HY000" User "Invalid GeoJSON data provided to function {function}: Member '{member}' must be of type '{expected}'",
        "Correct the member.";
    invalid_geojson(function) = 3072 b"HY000" User "Invalid GeoJSON data provided to function {function}",
        "Check the document against RFC 7946.";
    geojson_dimensions(function, found) = 3073 b"HY000" User "Unsupported number of coordinate dimensions in function {function}: Found {found}, expected 2",
        "Pass 2 as the options argument to discard the additional coordinates.";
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
    program_comment_too_long(kind, name, max) = 3511 b"HY000" User "Comment for {kind} '{name}' is too long (max = {max})",
        "Shorten the comment.";
    bit_operands_of_other_lengths() = 3513 b"HY000" User "Binary operands of bitwise operators must be of equal length",
        "Pad the shorter operand, or cast both operands to UNSIGNED.";
    aggregate_bit_operands_too_long() = 3514 b"HY000" User "Aggregate bitwise functions cannot accept arguments longer than 511 bytes; consider using the SUBSTRING() function",
        "Use a substring, or cast the argument to UNSIGNED.";
    unexpected_geometry_type(expected, actual, function) = 3516 b"22S01" User "{expected} value is a geometry of unexpected type {actual} in {function}.",
        "Check the type with ST_GeometryType.";
    srs_not_found_warning(srid) = 3519 b"01000" User "There's no spatial reference system with SRID {srid}.",
        "Assign a known SRID with ST_SRID.";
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
    srs_not_found(srid) = 3548 b"SR001" User "There's no spatial reference system with SRID {srid}.",
        "Use 0 or an EPSG code that MySQL 8.4 defines, such as 4326.";
    system_object_skipped(name) = 3554 b"HY000" User "Skipped a statement on the system object '{name}'. Accounts and privileges are not loaded from system tables.",
        "Create the accounts with CREATE USER and GRANT.";
    invalid_option_key(key, function) = 3558 b"22023" User "Invalid option key '{key}' in function {function}.",
        "The only option is axis-order.";
    invalid_option_value(value, key, function) = 3559 b"22023" User "Invalid value '{value}' for option '{key}' in function '{function}'.",
        "Use lat-long, long-lat or srid-defined.";
    invalid_option_pair(pair, function) = 3560 b"22023" User "The string '{pair}' is not a valid key = value pair in function {function}.",
        "Write the option like axis-order=long-lat.";
    invalid_option_start(function, character) = 3561 b"22023" User "The options argument in function {function} starts with the invalid character '{character}'.",
        "Remove the character.";
    invalid_option_end(function, character) = 3562 b"22023" User "The options argument in function {function} ends with the invalid character '{character}'.",
        "Remove the character.";
    invalid_option_characters(function, characters) = 3563 b"22023" User "The options argument in function {function} contains the invalid character sequence '{characters}'.",
        "Write the option like axis-order=long-lat.";
    duplicate_option_key(key, function) = 3564 b"22023" User "Duplicate option key '{key}' in function '{function}'.",
        "Give the option once.";
    unknown_axis_order(srid) = 3565 b"01000" User "There's no spatial reference system with SRID {srid}. The axis order is unknown.",
        "Assign a known SRID with ST_SRID.";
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
    longitude_out_of_range(longitude, function) = 3616 b"22S02" User "Longitude {longitude} is out of range in function {function}. It must be within (-180.000000, 180.000000].",
        "Check the axis order: in SRID 4326, text has the latitude first.";
    latitude_out_of_range(latitude, function) = 3617 b"22S03" User "Latitude {latitude} is out of range in function {function}. It must be within [-90.000000, 90.000000].",
        "Check the axis order: in SRID 4326, text has the latitude first.";
    not_implemented_for_geographic(function, types) = 3618 b"22S00" User "{function}({types}) has not been implemented for geographic spatial reference systems.",
        "See the guide to spatial and vector types for the supported cases.";
    mandatory_role(role) = 3628 b"HY000" User "The role {role} is a mandatory role and can't be revoked or dropped. The restriction can be lifted by excluding the role identifier from the global variable mandatory_roles.",
        "Remove the role from the global variable mandatory_roles first.";
    cte_without_end(iterations) = 3636 b"HY000" User "Recursive query aborted after {iterations} iterations. Try increasing @@cte_max_recursion_depth to a larger value.",
        "Add a termination condition to the recursive query, or raise cte_max_recursion_depth.";
    wrong_srid_for_column(column, actual, expected) = 3643 b"HY000" User "The SRID of the geometry does not match the SRID of the column '{column}'. The SRID of the geometry is {actual}, but the SRID of the column is {expected}. Consider changing the SRID of the geometry or the SRID property of the column.",
        "Pass the column's SRID when you construct the geometry.";
    srid_change_with_index(column) = 3644 b"HY000" User "The SRID specification on the column '{column}' cannot be changed because there is a spatial index on the column. Please remove the spatial index before altering the SRID specification.",
        "Drop the index first.";
    missing_json_table_value(column) = 3665 b"22035" User "Missing value for JSON_TABLE column '{column}'",
        "Specify NULL ON EMPTY or DEFAULT … ON EMPTY, or correct the path.";
    wrong_json_table_value(column) = 3666 b"2203F" User "Can't store an array or an object in the scalar JSON_TABLE column '{column}'",
        "Declare the column as JSON, or correct its path.";
    table_function_must_have_alias() = 3667 b"42000" User "Every table function must have an alias",
        "Add an alias (AS name) after the table function.";
    json_table_value_out_of_range(column) = 3669 b"22003" User "Value is out of range for JSON_TABLE's column '{column}'",
        "Declare the column with a larger type, or add an ON ERROR clause.";
    spatial_index_unused(column) = 3674 b"HY000" User "The spatial index on column '{column}' will not be used by the query optimizer since the column does not have an SRID attribute. Consider adding an SRID attribute to the column.",
        "Drop the index, add the attribute, and create the index again. The same code reports an index from release 0.1 that needs ALTER INDEX … REBUILD.";
    only_for_srid_0_and_4326(function) = 3682 b"22S00" User "Function {function} is only defined for SRID 0 and SRID 4326.",
        "Convert the point with ST_Transform.";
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
    not_implemented_for_cartesian(function, types) = 3704 b"22S00" User "{function}({types}) has not been implemented for Cartesian spatial reference systems.",
        "Pass points or multipoints.";
    not_implemented_for_projected(function, types) = 3705 b"22S00" User "{function}({types}) has not been implemented for projected spatial reference systems.",
        "Use ST_Distance.";
    nonpositive_radius(function) = 3706 b"22003" User "Invalid radius provided to function {function}: Radius must be greater than zero.",
        "Pass a positive radius in metres.";
    srs_not_geographic(function, srid) = 3726 b"22S00" User "Function {function} is only defined for geographic spatial reference systems, but one of its arguments is in SRID {srid}, which is not geographic.",
        "Use ST_X or ST_Y.";
    spatial_unique_index() = 3728 b"HY000" User "Spatial indexes can't be primary or unique indexes.",
        "Use a SPATIAL index.";
    table_referenced(table, name, child) = 3730 b"HY000" User "Cannot drop table '{table}' referenced by a foreign key constraint '{name}' on table '{child}'.",
        "Drop the foreign key or the child table first.";
    geometry_longitude_out_of_range(function, longitude) = 3731 b"22S02" User "A parameter of function {function} contains a geometry with longitude {longitude}, which is out of range. It must be within (-180.000000, 180.000000].",
        "Check the axis order: POINT() takes the longitude first.";
    geometry_latitude_out_of_range(function, latitude) = 3732 b"22S03" User "A parameter of function {function} contains a geometry with latitude {latitude}, which is out of range. It must be within [-90.000000, 90.000000].",
        "Check the axis order: POINT() takes the longitude first.";
    foreign_key_column_missing(column, name, table) = 3734 b"HY000" User "Failed to add the foreign key constraint. Missing column '{column}' for constraint '{name}' in the referenced table '{table}'",
        "Check the spelling (SHOW COLUMNS).";
    transform_source_not_supported(srid) = 3741 b"22S00" User "Transformation from SRID {srid} is not supported.",
        "ST_Transform converts only between the SRIDs 4326 and 3857.";
    transform_target_not_supported(srid) = 3742 b"22S00" User "Transformation to SRID {srid} is not supported.",
        "ST_Transform converts only between the SRIDs 4326 and 3857.";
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
    fulltext_functional_index() = 3759 b"HY000" User "Fulltext functional index is not supported.",
        "Add a STORED generated column for the expression, and index that column.";
    spatial_functional_index() = 3760 b"HY000" User "Spatial functional index is not supported.",
        "Index a stored generated column instead.";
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
    check_on_foreign_key_action(column, check, key) = 3823 b"HY000" User "Column '{column}' cannot be used in a check constraint '{check}': needed in a foreign key constraint '{key}' referential action.",
        "Put the CHECK constraint on the referenced column, or remove the foreign key's action.";
    column_has_index_dependency(column) = 3837 b"HY000" User "Column '{column}' has a functional index dependency and cannot be dropped or renamed.",
        "Drop the index first.";
    wrong_json_type(argument, function, wanted) = 3853 b"22032" User "Invalid JSON type in argument {argument} to function {function}; an {wanted} is required.",
        "Pass a JSON value of the required type.";
    cannot_convert_string(bytes, charset) = 3854 b"HY000" User "Cannot convert string '{bytes}' from binary to {charset}",
        "The bytes are not valid text. To compare bytes, use CAST(column AS BINARY).";
    column_of_partitions(name) = 3855 b"HY000" User "Column '{name}' has a partitioning function dependency and cannot be dropped or renamed.",
        "Repartition the table by another column first.";
    geometry_without_unit(function, unit) = 3882 b"SU001" User "The geometry passed to function {function} is in SRID 0, which doesn't specify a length unit. Can't convert to '{unit}'.",
        "Omit the unit.";
    regexp_invalid_group_name() = 3887 b"HY000" User "A capture group has an invalid name.",
        "Escape a literal dollar sign in the replacement string with a backslash.";
    incorrect_current_password() = 3891 b"HY000" User "Incorrect current password. Specify the correct password which has to be replaced.",
        "Specify the account's current password after REPLACE.";
    current_password_of_other_user() = 3893 b"HY000" User "Do not specify the current password while changing it for other users.",
        "Omit the REPLACE clause.";
    unit_not_found(unit) = 3902 b"SU001" User "There's no unit of measure named '{unit}'.",
        "Use a unit such as metre, kilometre, foot or Statute mile.";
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
    multiple_into_clauses() = 3953 b"HY000" User "Multiple INTO clauses in one query block.",
        "Keep one INTO clause.";
    misplaced_into_clause() = 3954 b"HY000" User "Misplaced INTO clause, INTO is not allowed inside subqueries, and must be placed at end of UNION clauses.",
        "Move the INTO clause to the end of the statement.";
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
    invalid_cast(target) = 3998 b"HY000" User "Cannot cast value to {target}.",
        "Apply AT TIME ZONE to a TIMESTAMP, or use CONVERT_TZ.";
    role_granted_to_itself(user, role) = 4027 b"HY000" User "User account {user} is directly or indirectly granted to the role {role}. The GRANT would create a loop",
        "Revoke the grant in the opposite direction first.";
    no_visible_column() = 4028 b"HY000" User "A table must have at least one visible column.",
        "Keep one column without INVISIBLE.";
    different_srids_in_aggregate(function, first, second) = 4034 b"22S05" User "Arguments to function {function} contains geometries with different SRIDs: {first} and {second}. All geometries must have the same SRID.",
        "Group the geometries by their SRID.";
    trigger_exists_on_table(name, database, table) = 4099 b"HY000" User "Trigger '{name}' already exists on the table '{database}'.'{table}'.",
        "This is only a note. The existing trigger is unchanged.";
    trigger_exists_on_other_table(database, name) = 4100 b"HY000" User "Trigger '{database}'.'{name}' already exists on a different table. The 'IF NOT EXISTS' clause is only supported for triggers associated with the same table.",
        "Choose another name, or drop the existing trigger first.";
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
    distance_without_index() = 4206 b"HY000" User "Cannot determine distance type for VEC_DISTANCE, index is not found",
        "Add a VECTOR index, or call VEC_DISTANCE_EUCLIDEAN or VEC_DISTANCE_COSINE.";
    explain_into_without_format() = 6006 b"0A000" User "EXPLAIN INTO does not support implicit FORMAT.",
        "Add FORMAT=JSON.";
    explain_into_format(format) = 6007 b"0A000" User "EXPLAIN INTO does not support FORMAT={format}.",
        "Use FORMAT=JSON.";
    vector_key(column) = 6134 b"HY000" User "Non-scalar (e.g., vector) column '{column}' cannot be used as key.",
        "Remove the column from the index.";
    invalid_vector_for_column(kind, size) = 6136 b"HY000" User "Value of type '{kind}, size: {size}' cannot be converted to 'vector' type.",
        "Store a result of STRING_TO_VECTOR, or text such as '[1,2.5]'.";
    vector_too_long(bytes, dimension, column) = 6137 b"HY000" User "Data size ({bytes} Bytes, {dimension} dimensions) exceeds VECTOR max (65532 Bytes, 16383 dimensions) for column: '{column}'",
        "Use at most 16383 dimensions.";
    invalid_vector(text) = 6138 b"HY000" User "Data cannot be converted to a valid vector: '{text}'",
        "Write the vector as finite numbers in brackets, such as '[1,2.5]'.";
}
