use ilmenite_executor::VirtualFilter;
use ilmenite_plan::VirtualTable;
use ilmenite_types::{FieldFlags, FieldType, TypeCode};

use crate::define::column_type;
use crate::registry::{all_tables, resolve};
use crate::types::type_text;

#[test]
fn every_table_is_found_by_its_name() {
    for name in [
        "information_schema.SCHEMATA",
        "information_schema.TABLES",
        "information_schema.COLUMNS",
        "information_schema.STATISTICS",
        "information_schema.KEY_COLUMN_USAGE",
        "information_schema.TABLE_CONSTRAINTS",
        "information_schema.REFERENTIAL_CONSTRAINTS",
        "information_schema.CHECK_CONSTRAINTS",
        "information_schema.VIEWS",
        "information_schema.ROUTINES",
        "information_schema.PARAMETERS",
        "information_schema.TRIGGERS",
        "information_schema.EVENTS",
        "information_schema.PARTITIONS",
        "information_schema.ENGINES",
        "information_schema.CHARACTER_SETS",
        "information_schema.COLLATIONS",
        "information_schema.COLLATION_CHARACTER_SET_APPLICABILITY",
        "information_schema.KEYWORDS",
        "information_schema.FILES",
        "information_schema.COLUMN_STATISTICS",
        "information_schema.PROCESSLIST",
        "information_schema.CLUSTER_PROCESSLIST",
        "information_schema.USER_PRIVILEGES",
        "information_schema.INNODB_METRICS",
        "information_schema.CLUSTER_INFO",
        "information_schema.CLUSTER_CONFIG",
        "information_schema.DDL_JOBS",
        "information_schema.DDL_SUBTASKS",
        "information_schema.DDL_BLOCKERS",
        "information_schema.DDL_CONFLICTS",
        "information_schema.DDL_FILES",
        "information_schema.TIDB_INDEXES",
        "performance_schema.session_variables",
        "performance_schema.global_variables",
        "performance_schema.session_status",
        "performance_schema.global_status",
        "mysql.user",
        "mysql.db",
        "mysql.tables_priv",
        "mysql.help_topic",
        "mysql.time_zone_name",
    ] {
        let (schema, table) = name.split_once('.').unwrap();
        let found = resolve(&schema.to_uppercase(), &table.to_lowercase()).expect(name);
        assert_eq!((found.schema(), found.name()), (schema, table));
    }
    assert!(resolve("information_schema", "nope").is_none());
    assert!(resolve("test", "tables").is_none());
}

/// Every line in the column lists must parse to a known type.
#[test]
fn every_virtual_column_has_a_known_type() {
    for table in all_tables() {
        let mut seen = std::collections::HashSet::new();
        for column in table.columns() {
            let place = format!("{}.{}.{}", table.schema(), table.name(), column.name);
            assert!(seen.insert(column.name), "{place} twice");
            // An unrecognized type falls back to TEXT with no length set.
            let ty = &column.field_type;
            assert!(ty.tp != TypeCode::Blob || ty.flen == 65_535, "{place}");
        }
    }
}

fn names(schema: &str, table: &str) -> Vec<&'static str> {
    let table = resolve(schema, table).unwrap();
    table.columns().iter().map(|c| c.name).collect()
}

#[test]
fn column_names_match_mysql() {
    assert_eq!(
        names("information_schema", "tables").join(" "),
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME TABLE_TYPE ENGINE VERSION ROW_FORMAT TABLE_ROWS AVG_ROW_LENGTH \
         DATA_LENGTH MAX_DATA_LENGTH INDEX_LENGTH DATA_FREE AUTO_INCREMENT CREATE_TIME UPDATE_TIME CHECK_TIME \
         TABLE_COLLATION CHECKSUM CREATE_OPTIONS TABLE_COMMENT"
    );
    assert_eq!(
        names("information_schema", "columns").join(" "),
        "TABLE_CATALOG TABLE_SCHEMA TABLE_NAME COLUMN_NAME ORDINAL_POSITION COLUMN_DEFAULT IS_NULLABLE DATA_TYPE \
         CHARACTER_MAXIMUM_LENGTH CHARACTER_OCTET_LENGTH NUMERIC_PRECISION NUMERIC_SCALE DATETIME_PRECISION \
         CHARACTER_SET_NAME COLLATION_NAME COLUMN_TYPE COLUMN_KEY EXTRA PRIVILEGES COLUMN_COMMENT \
         GENERATION_EXPRESSION SRS_ID"
    );
    assert_eq!(
        names("information_schema", "ddl_jobs")[..13].join(" "),
        "JOB_ID DB_NAME TABLE_NAME JOB_TYPE SCHEMA_STATE SCHEMA_ID TABLE_ID ROW_COUNT CREATE_TIME START_TIME \
         END_TIME STATE QUERY"
    );
    let jobs = resolve("information_schema", "ddl_jobs").unwrap();
    assert_eq!(type_text(&jobs.columns()[8].field_type), "datetime(6)");
}

#[test]
fn types_are_printed_as_mysql_prints_them() {
    for text in [
        "tinyint",
        "smallint unsigned",
        "int",
        "bigint unsigned",
        "decimal(10,2)",
        "float",
        "double",
        "datetime",
        "datetime(6)",
        "timestamp(3)",
        "varchar(64)",
        "char(3)",
        "varbinary(16)",
        "binary(4)",
        "text",
        "blob",
        "mediumtext",
        "longtext",
        "json",
        "enum('a','b')",
    ] {
        let field_type = column_type(text).expect(text);
        assert_eq!(type_text(&field_type), text);
    }
    let with = |tp: TypeCode, flen: i32, decimal: i32, flags: u32| {
        let mut field_type = FieldType::new(tp);
        field_type.flen = flen;
        field_type.decimal = decimal;
        field_type.flags = FieldFlags(flags);
        type_text(&field_type)
    };
    assert_eq!(with(TypeCode::Tiny, 1, 0, 0), "tinyint(1)");
    assert_eq!(
        with(TypeCode::Tiny, 1, 0, FieldFlags::UNSIGNED),
        "tinyint unsigned"
    );
    assert_eq!(
        with(TypeCode::Long, 5, 0, FieldFlags::UNSIGNED | FieldFlags::ZEROFILL),
        "int(5) unsigned zerofill"
    );
    assert_eq!(with(TypeCode::Int24, 9, 0, 0), "mediumint");
    assert_eq!(with(TypeCode::Float, 7, 3, 0), "float(7,3)");
    assert_eq!(with(TypeCode::Bit, 8, 0, 0), "bit(8)");
    assert_eq!(with(TypeCode::Year, 4, 0, 0), "year");
    assert_eq!(with(TypeCode::Duration, 14, 3, 0), "time(3)");
    let mut set = FieldType::new(TypeCode::Set);
    set.elems = Some(["it's", "b"].map(String::from).into());
    assert_eq!(type_text(&set), "set('it''s','b')");
}

#[test]
fn equality_filter_matches_one_name_ignoring_case() {
    let filter = VirtualFilter::equal("TABLE_NAME", "T");
    assert_eq!(filter.only("table_name").as_deref(), Some("T"));
    assert!(filter.admits("TABLE_NAME", "t"));
    assert!(!filter.admits("TABLE_NAME", "u"));
    assert!(filter.admits("TABLE_SCHEMA", "u"));
}
