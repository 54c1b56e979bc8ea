//! Defines `information_schema.COLUMNS`, which lists the columns of all tables, including virtual tables, and
//! `ST_GEOMETRY_COLUMNS`, which lists their geometry columns, with the tables that spatial and vector clients read.

use ilmenite_catalog::ColumnInfo;
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_spatial::{known_srids, srs_definition, srs_name};
use ilmenite_types::{DateFlags, Datum, FieldFlags, FieldType, TypeCode, default_bytes};
use jiff::tz::TimeZone;

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text, yes_no};
use crate::keys::{column_key, keys};
use crate::objects::table_entries;
use crate::types::{type_name, type_text};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "information_schema",
        name: "COLUMNS",
        columns: "
        TABLE_CATALOG varchar(64) not null
        TABLE_SCHEMA varchar(64) not null
        TABLE_NAME varchar(64) not null
        COLUMN_NAME varchar(64)
        ORDINAL_POSITION int unsigned not null
        COLUMN_DEFAULT text
        IS_NULLABLE varchar(3) not null
        DATA_TYPE longtext
        CHARACTER_MAXIMUM_LENGTH bigint
        CHARACTER_OCTET_LENGTH bigint
        NUMERIC_PRECISION bigint unsigned
        NUMERIC_SCALE bigint unsigned
        DATETIME_PRECISION int unsigned
        CHARACTER_SET_NAME varchar(64)
        COLLATION_NAME varchar(64)
        COLUMN_TYPE mediumtext not null
        COLUMN_KEY enum('','PRI','UNI','MUL') not null
        EXTRA varchar(256)
        PRIVILEGES varchar(154)
        COLUMN_COMMENT text not null
        GENERATION_EXPRESSION longtext not null
        SRS_ID int unsigned",
        source: VirtualRowSource::Memory(columns),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "ST_GEOMETRY_COLUMNS",
        columns: "
        TABLE_CATALOG varchar(64) not null
        TABLE_SCHEMA varchar(64) not null
        TABLE_NAME varchar(64) not null
        COLUMN_NAME varchar(64)
        SRS_NAME varchar(80)
        SRS_ID int unsigned
        GEOMETRY_TYPE_NAME longtext",
        source: VirtualRowSource::Memory(geometry_columns),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "ST_SPATIAL_REFERENCE_SYSTEMS",
        columns: "
            SRS_NAME varchar(80) not null
            SRS_ID int unsigned not null
            ORGANIZATION varchar(256)
            ORGANIZATION_COORDSYS_ID int unsigned
            DEFINITION varchar(4096) not null
            DESCRIPTION varchar(2048)",
        source: VirtualRowSource::Memory(reference_systems),
    },
    // TiDB's vector clients look here before they create an index.
    VirtualTableDefinition {
        schema: "information_schema",
        name: "TIFLASH_REPLICA",
        columns: "
            TABLE_SCHEMA varchar(64)
            TABLE_NAME varchar(64)
            TABLE_ID bigint
            REPLICA_COUNT bigint
            LOCATION_LABELS varchar(64)
            AVAILABLE tinyint
            PROGRESS double",
        source: VirtualRowSource::Memory(|_, _| Ok(Vec::new())),
    },
];

/// Returns the maximum length of a string type in characters and in bytes, or `None` for other types.
pub(crate) fn lengths(field_type: &FieldType) -> Option<(i64, i64)> {
    let bytes_per_char = i64::from(field_type.charset().max_len);
    let members = || field_type.elems.as_deref().unwrap_or_default().iter();
    let chars = match field_type.tp {
        _ if field_type.is_geometry() || field_type.fixed_binary().is_some() => return None,
        _ if field_type.is_vector() => i64::from(field_type.flen),
        TypeCode::TinyBlob => return Some((255, 255)),
        TypeCode::Blob => return Some((65_535, 65_535)),
        TypeCode::MediumBlob => return Some((16_777_215, 16_777_215)),
        TypeCode::LongBlob => return Some((4_294_967_295, 4_294_967_295)),
        TypeCode::Varchar | TypeCode::VarString | TypeCode::String => i64::from(field_type.flen.max(0)),
        TypeCode::Enum => members().map(|m| m.chars().count() as i64).max().unwrap_or(0),
        TypeCode::Set => {
            let all: i64 = members().map(|m| m.chars().count() as i64).sum();
            all + (members().count() as i64 - 1).max(0)
        }
        _ => return None,
    };
    Some((chars, chars * bytes_per_char))
}

/// Returns the precision and scale of a numeric type.
pub(crate) fn precision(field_type: &FieldType) -> (Option<u64>, Option<u64>) {
    let unsigned = field_type.is_unsigned();
    let digits = |n: i32| u64::try_from(n).ok();
    match field_type.tp {
        TypeCode::Tiny => (Some(3), Some(0)),
        TypeCode::Short => (Some(5), Some(0)),
        TypeCode::Int24 => (Some(7), Some(0)),
        TypeCode::Long => (Some(10), Some(0)),
        TypeCode::LongLong if unsigned => (Some(20), Some(0)),
        TypeCode::LongLong => (Some(19), Some(0)),
        TypeCode::NewDecimal => (digits(field_type.flen), digits(field_type.decimal)),
        TypeCode::Float if field_type.decimal < 0 => (Some(12), None),
        TypeCode::Double if field_type.decimal < 0 => (Some(22), None),
        TypeCode::Float | TypeCode::Double => (digits(field_type.flen), digits(field_type.decimal)),
        TypeCode::Bit => (digits(field_type.flen.max(1)), None),
        _ => (None, None),
    }
}

/// Returns whether the type holds characters and therefore has a character set.
pub(crate) fn has_charset(field_type: &FieldType) -> bool {
    let texts = field_type.is_string() || matches!(field_type.tp, TypeCode::Enum | TypeCode::Set);
    texts && !field_type.collation.is_binary() && field_type.fixed_binary().is_none()
}

/// Formats a column's default as SQL without enclosing quotes. A BIT default becomes a bit literal, and a
/// TIMESTAMP is converted to `zone`.
pub fn default_text(column: &ColumnInfo, zone: &TimeZone) -> Option<String> {
    let text = column.default.as_deref()?;
    if column.field_type.tp == TypeCode::Timestamp
        && let Ok(Datum::Time(time)) = Datum::parse_default(text, &column.field_type, DateFlags::ZEROS)
        && let Ok(time) = time.convert_zone(&TimeZone::UTC, zone)
        && !column.default_is_expr
    {
        return Some(time.to_string());
    }
    if column.field_type.tp == TypeCode::Bit && !column.default_is_expr {
        let bytes = default_bytes(text);
        let number = bytes.iter().fold(0u64, |n, byte| n << 8 | u64::from(*byte));
        return Some(format!("b'{number:b}'"));
    }
    if column.field_type.is_binary_string() && !column.default_is_expr {
        let bytes = default_bytes(text);
        if std::str::from_utf8(&bytes).is_err() {
            return Some(format!("0x{}", hex::encode_upper(bytes)));
        }
    }
    Some(text.to_string())
}

/// Returns the value of COLUMN_DEFAULT. A binary string is a hexadecimal literal, without the padding of BINARY.
fn column_default(column: &ColumnInfo, zone: &TimeZone) -> Option<String> {
    let (text, ty) = (column.default.as_deref()?, &column.field_type);
    if column.default_is_expr {
        return Some(quotes_escaped(text));
    }
    if !ty.is_binary_string() || text.is_empty() {
        return default_text(column, zone);
    }
    let bytes = default_bytes(text);
    let padding = bytes
        .iter()
        .rev()
        .take_while(|byte| **byte == 0 && ty.tp == TypeCode::String)
        .count();
    Some(format!(
        "0x{}",
        hex::encode_upper(&bytes[..bytes.len() - padding])
    ))
}

/// Escapes the quotes and backslashes in an expression, as MySQL's `information_schema` does. Omits the expression's
/// time zone, because tools compare the text with their own.
pub(crate) fn quotes_escaped(text: &str) -> String {
    let (expression, _) = ilmenite_parser::split_time_zone(text);
    expression.replace('\\', "\\\\").replace('\'', "\\'")
}

fn extra(column: &ColumnInfo) -> String {
    let flags = column.field_type.flags;
    let mut parts = Vec::new();
    if flags.has(FieldFlags::AUTO_INCREMENT) {
        parts.push("auto_increment".to_string());
    }
    if column.is_generated() {
        let kind = if column.generated.stored {
            "STORED"
        } else {
            "VIRTUAL"
        };
        parts.push(format!("{kind} GENERATED"));
    }
    if column.default_is_expr {
        parts.push("DEFAULT_GENERATED".into());
    }
    if flags.has(FieldFlags::ON_UPDATE_NOW) {
        parts.push(match column.field_type.decimal {
            fsp if fsp > 0 => format!("on update CURRENT_TIMESTAMP({fsp})"),
            _ => "on update CURRENT_TIMESTAMP".into(),
        });
    }
    if column.invisible {
        parts.push("INVISIBLE".into());
    }
    parts.join(" ")
}

/// Returns the user's privileges on a column as a list such as `select,insert`. If `column` is `None`,
/// returns the privileges on the whole table.
fn privileges(ctx: &SessionContext, schema: &str, table: &str, column: Option<&str>) -> String {
    let grants = &ctx.privileges.grants;
    let all = [
        (Privilege::Select, "select"),
        (Privilege::Insert, "insert"),
        (Privilege::Update, "update"),
        (Privilege::References, "references"),
    ];
    let granted = all
        .into_iter()
        .filter(|(privilege, _)| match schema {
            "information_schema" | "performance_schema" => *privilege == Privilege::Select,
            _ => match column {
                Some(column) => grants.has_column(*privilege, schema, table, column),
                None => grants.has(*privilege, schema, table),
            },
        })
        .map(|(_, name)| name);
    granted.collect::<Vec<_>>().join(",")
}

/// The number of rows after which a page of COLUMNS ends with the current table.
const PAGE_ROWS: usize = 256;

fn columns(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    let remaining = filter.cursor.as_ref().and_then(|cursor| cursor.take());
    let mut tables =
        remaining.unwrap_or_else(|| table_entries(ctx, filter, "TABLE_SCHEMA", "TABLE_NAME").into_iter());
    while let Some(table) = tables.next() {
        // Skip a view whose base tables are missing. A statement that asks about that specific view reports
        // the error.
        let Ok(info) = table.info(ctx) else {
            ctx.statement.check()?;
            continue;
        };
        let keys = keys(&info);
        let (schema, name) = (table.schema(), table.name());
        let on_table = privileges(ctx, schema, name, None);
        let grants = &ctx.privileges.grants;
        let by_column = grants.has_columns_of(schema, name);
        // As in MySQL, a privilege that has no column-level form, such as DELETE, reveals no column.
        let sees_all = ilmenite_plan::virtual_schema(schema).is_some() || ctx.temp_tables.has(info.id);
        for column in info.public_columns() {
            if !filter.admits("COLUMN_NAME", &column.name.original) {
                continue;
            }
            let privileges = if by_column {
                privileges(ctx, schema, name, Some(&column.name.lower))
            } else {
                on_table.clone()
            };
            if !sees_all && privileges.is_empty() {
                continue;
            }
            let ty = &*column.published_type();
            let (chars, octets) = lengths(ty).unzip();
            let (digits, scale) = precision(ty);
            let fsp = match ty.tp {
                TypeCode::DateTime | TypeCode::Timestamp | TypeCode::Duration => {
                    Datum::UInt(ty.decimal.max(0) as u64)
                }
                _ => Datum::Null,
            };
            let charset = has_charset(ty);
            rows.push(vec![
                Datum::text("def"),
                Datum::text(table.schema()),
                Datum::text(table.name()),
                Datum::text(&column.name.original),
                Datum::UInt(column.offset as u64 + 1),
                maybe_text(column_default(column, &ctx.vars.time_zone)),
                yes_no(!ty.is_not_null()),
                Datum::text(type_name(ty)),
                chars.map_or(Datum::Null, Datum::Int),
                octets.map_or(Datum::Null, Datum::Int),
                digits.map_or(Datum::Null, Datum::UInt),
                scale.map_or(Datum::Null, Datum::UInt),
                fsp,
                maybe_text(charset.then_some(ty.charset().name)),
                maybe_text(charset.then_some(ty.collation.name())),
                Datum::text(type_text(ty)),
                Datum::text(column_key(&keys, column)),
                Datum::text(extra(column)),
                Datum::text(privileges),
                Datum::text(&column.comment),
                Datum::text(quotes_escaped(&column.generated.expression)),
                ty.srid.map_or(Datum::Null, |srid| Datum::UInt(srid.into())),
            ]);
        }
        if let Some(cursor) = filter.cursor.as_ref().filter(|_| rows.len() >= PAGE_ROWS) {
            cursor.save(tables);
            break;
        }
    }
    Ok(rows)
}

fn geometry_columns(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for table in table_entries(ctx, filter, "TABLE_SCHEMA", "TABLE_NAME") {
        // Skip a view whose base tables are missing, as COLUMNS does.
        let Ok(info) = table.info(ctx) else {
            ctx.statement.check()?;
            continue;
        };
        let (schema, name) = (table.schema(), table.name());
        let grants = &ctx.privileges.grants;
        let sees_all = !grants.has_columns_of(schema, name) || grants.sees_all_of(schema, name);
        for column in info.public_columns() {
            let ty = &column.field_type;
            let Some(kind) = ty.geometry_type() else { continue };
            if sees_all || !privileges(ctx, schema, name, Some(&column.name.lower)).is_empty() {
                rows.push(vec![
                    Datum::text("def"),
                    Datum::text(schema),
                    Datum::text(name),
                    Datum::text(&column.name.original),
                    maybe_text(ty.srid.and_then(srs_name)),
                    ty.srid.map_or(Datum::Null, |srid| Datum::UInt(srid.into())),
                    Datum::text(kind.name()),
                ]);
            }
        }
    }
    Ok(rows)
}

fn reference_systems(_: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let row = |srid: u32| {
        let (id, is_registered) = (Datum::UInt(srid.into()), srid != 0);
        vec![
            Datum::text(srs_name(srid).unwrap_or_default()),
            id.clone(),
            maybe_text(is_registered.then_some("EPSG")),
            if is_registered { id } else { Datum::Null },
            Datum::text(srs_definition(srid).unwrap_or_default()),
            Datum::Null,
        ]
    };
    Ok(known_srids().map(row).collect())
}
