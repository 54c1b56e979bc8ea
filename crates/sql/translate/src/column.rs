//! Translates column definitions into `ColumnInfo` and enforces MySQL's limits.

use ilmenite_catalog::{
    CheckInfo, ColumnInfo, GeneratedColumnInfo, Name, SchemaState, current_timestamp_default,
};
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::declared_type::{CollationDefaults, field_type};
use ilmenite_expr::{EvalContext, StatementFacts, convert_for_column};
use ilmenite_parser::{CheckDef, ColumnDef, expression_text, literal_value, sql};
use ilmenite_session::Warnings;
use ilmenite_types::{Charset, Collation, DateFlags, Datum, FieldFlags, FieldType, TypeCode};

/// The session and table settings that a column definition depends on.
pub(crate) struct ColumnContext {
    /// The defaults for string columns that specify no collation.
    pub collations: CollationDefaults,
    pub dates: DateFlags,
    pub is_strict: bool,
    /// See `SqlMode::loads_dump`.
    pub loads_dump: bool,
    pub zone: jiff::tz::TimeZone,
    /// The current database, used to qualify sequence names.
    pub database: Option<String>,
}

/// Works like `column_info`. Without strict mode, an empty default of a BLOB, TEXT or JSON column is dropped with
/// a warning, as in MySQL.
pub(crate) fn declared_column(
    def: &ColumnDef,
    ctx: &ColumnContext,
    warnings: &mut Warnings,
) -> Result<ColumnInfo> {
    let is_empty = || def.default.as_ref().and_then(literal_value) == Some(Datum::text(""));
    match column_info(def, ctx) {
        Err(error) if error.code == code::blob_cant_have_default && !ctx.is_strict && is_empty() => {
            warnings.warn(&error);
            let without_default = ColumnDef {
                default: None,
                ..def.clone()
            };
            column_info(&without_default, ctx)
        }
        other => other,
    }
}

/// Builds the catalog's representation of a column. Key flags are not set here, because they are derived from
/// the table's indexes.
pub(crate) fn column_info(def: &ColumnDef, ctx: &ColumnContext) -> Result<ColumnInfo> {
    let mut field_type = field_type(&def.name, &def.data_type, ctx.collations)?;
    let numeric = field_type.is_integer() || matches!(field_type.tp, TypeCode::Float | TypeCode::Double);
    if def.generates_ids() && !numeric {
        return Err(Error::wrong_column_spec(&def.name));
    }
    let generated = generated(def)?;
    let not_null = def.nullable == Some(false) || def.primary || def.generates_ids();
    if def.primary && def.nullable == Some(true) {
        return Err(Error::primary_cant_have_null());
    }
    field_type.flags.set(FieldFlags::NOT_NULL, not_null);
    field_type
        .flags
        .set(FieldFlags::AUTO_INCREMENT, def.generates_ids());
    if let Some(on_update) = &def.on_update {
        let fits = current_timestamp(on_update) == Some(field_type.decimal.max(0) as u64)
            && matches!(field_type.tp, TypeCode::DateTime | TypeCode::Timestamp);
        if !fits {
            return Err(Error::invalid_on_update(&def.name));
        }
        field_type.flags.set(FieldFlags::ON_UPDATE_NOW, true);
    }
    let default = match &def.default {
        Some(expr) => default_of(&def.name, expr, &field_type, ctx)?,
        None => ColumnDefault::None,
    };
    if def.generates_ids() && !matches!(default, ColumnDefault::None) {
        return Err(Error::invalid_default(&def.name));
    }
    if matches!(default, ColumnDefault::Null) && not_null {
        return Err(Error::invalid_default(&def.name));
    }
    let without =
        not_null && !def.generates_ids() && def.generated.is_none() && matches!(default, ColumnDefault::None);
    field_type.flags.set(FieldFlags::NO_DEFAULT_VALUE, without);
    let (default, default_is_expr) = match default {
        ColumnDefault::None | ColumnDefault::Null => (None, false),
        ColumnDefault::Literal(text) => (Some(text), false),
        ColumnDefault::Expression(text) => (Some(text), true),
    };
    Ok(ColumnInfo {
        id: 0,
        name: Name::new(&def.name),
        offset: 0,
        field_type,
        state: SchemaState::Public,
        default,
        default_is_expr,
        origin_default: None,
        comment: def.comment.clone(),
        changing_type: None,
        changing_name: None,
        transition: None,
        first_id: None,
        invisible: def.invisible,
        generated,
        unknown: Default::default(),
    })
}

/// Translates the generation expression of a column, and rejects DEFAULT, AUTO_INCREMENT and ON UPDATE on a
/// generated column.
fn generated(def: &ColumnDef) -> Result<GeneratedColumnInfo> {
    let Some(generated) = &def.generated else {
        return Ok(GeneratedColumnInfo::default());
    };
    let given = [
        (def.default.is_some(), "DEFAULT"),
        (def.generates_ids(), "AUTO_INCREMENT"),
        (def.on_update.is_some(), "ON UPDATE"),
    ];
    if let Some((_, what)) = given.iter().find(|(given, _)| *given) {
        return Err(Error::wrong_usage(what, "generated column"));
    }
    if def.primary && !generated.stored {
        let what = "Defining a virtual generated column as primary key";
        return Err(Error::unsupported_on_generated_column(what));
    }
    Ok(GeneratedColumnInfo {
        expression: generated.expression.clone(),
        stored: generated.stored,
        ..GeneratedColumnInfo::default()
    })
}

/// Converts a CHECK definition to the form that the DDL job expects. A column-level constraint may refer only
/// to its own column.
pub(crate) fn check_info(def: &CheckDef) -> CheckInfo {
    CheckInfo {
        id: 0,
        name: Name::new(def.name.as_deref().unwrap_or_default()),
        table: Name::new(""),
        columns: def.column.iter().map(Name::new).collect(),
        enforced: def.enforced,
        in_column: def.column.is_some(),
        condition: def.condition.clone(),
        state: SchemaState::None,
        validates_strictly: false,
    }
}

/// The DEFAULT clause of a column definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ColumnDefault {
    None,
    Null,
    /// A constant, formatted as the column's type prints it. A TIMESTAMP is in UTC.
    Literal(String),
    /// An expression that is evaluated for each inserted row.
    Expression(String),
}

/// Returns the fractional seconds precision if the expression is CURRENT_TIMESTAMP or one of its synonyms.
fn current_timestamp(expr: &sql::Expr) -> Option<u64> {
    let sql::Expr::Function(function) = expr else {
        return None;
    };
    match &function.args[..] {
        _ if function.database.is_some() || !is_now(&function.name) => None,
        [] => Some(0),
        [sql::Expr::Literal(sql::Literal::Number(digits))] => digits.parse().ok(),
        _ => None,
    }
}

fn is_now(name: &str) -> bool {
    ["CURRENT_TIMESTAMP", "NOW", "LOCALTIME", "LOCALTIMESTAMP"]
        .iter()
        .any(|known| name.eq_ignore_ascii_case(known))
}

/// Applies the range and rounding of FLOAT(M,D) and DOUBLE(M,D). Fails if the column's character set lacks a
/// character of the value.
fn as_stored(value: Datum, field_type: &FieldType, column: &str) -> Result<Datum> {
    let source = match value {
        Datum::Float(_) | Datum::Double(_) => field_type,
        _ if is_text(field_type) => &FieldType {
            collation: Collation::UTF8MB4_BIN,
            ..field_type.clone()
        },
        _ => return Ok(value),
    };
    let eval = EvalContext::new(StatementFacts {
        writes: true,
        ..StatementFacts::default()
    });
    convert_for_column(value, source, field_type, column, &eval).map_err(|_| Error::invalid_default(column))
}

fn is_text(field_type: &FieldType) -> bool {
    field_type.is_string() && !field_type.is_binary_string()
}

/// Checks that the character set of a converted column has the characters of its constant default.
pub(crate) fn check_converted_default(column: &ColumnInfo) -> Result<()> {
    match &column.default {
        Some(text) if !column.default_is_expr && is_text(&column.field_type) => {
            as_stored(Datum::text(text), &column.field_type, &column.name.original).map(drop)
        }
        _ => Ok(()),
    }
}

/// Validates a default value against the column's type. Fails with error 1067 if the value does not fit.
pub(crate) fn default_of(
    column: &str,
    expr: &sql::Expr,
    field_type: &FieldType,
    ctx: &ColumnContext,
) -> Result<ColumnDefault> {
    let invalid = || Error::invalid_default(column);
    if let Some(fsp) = current_timestamp(expr) {
        let fits = matches!(field_type.tp, TypeCode::DateTime | TypeCode::Timestamp)
            && fsp == field_type.decimal.max(0) as u64;
        return if fits {
            Ok(ColumnDefault::Expression(current_timestamp_default(fsp).into()))
        } else if ctx.loads_dump {
            Ok(ColumnDefault::Expression(default_text(expr, ctx)))
        } else {
            Err(invalid())
        };
    }
    if let sql::Expr::Parenthesized(inner) = expr {
        return Ok(ColumnDefault::Expression(default_text(inner, ctx)));
    }
    let Some(literal) = literal(expr) else {
        return match expr {
            // MariaDB shows a function call without the parentheses that MySQL requires around it.
            sql::Expr::Function(_)
            | sql::Expr::NextValue(_)
            | sql::Expr::JsonValue(_)
            | sql::Expr::TimestampDiff { .. }
            | sql::Expr::GetFormat { .. } => Ok(ColumnDefault::Expression(default_text(expr, ctx))),
            _ => Err(invalid()),
        };
    };
    let Some(bytes) = literal else {
        return Ok(ColumnDefault::Null);
    };
    if field_type.is_blob() || field_type.tp == TypeCode::Json {
        return match ctx.loads_dump {
            true => Ok(ColumnDefault::Expression(default_text(expr, ctx))),
            false => Err(Error::blob_cant_have_default(column)),
        };
    }
    let is_number = field_type.is_integer()
        || matches!(
            field_type.tp,
            TypeCode::NewDecimal | TypeCode::Float | TypeCode::Double | TypeCode::Year
        );
    let is_date = matches!(
        field_type.tp,
        TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp
    );
    let has_characters = matches!(field_type.tp, TypeCode::Enum | TypeCode::Set) || is_text(field_type);
    let bytes = match (&bytes, field_type.tp) {
        // A BIT column takes a number by its value and a string by its bytes.
        (Literal::Number(digits), TypeCode::Bit) => {
            let number: u64 = digits.parse().map_err(|_| invalid())?;
            number.to_be_bytes().to_vec()
        }
        // For a YEAR column, the number 0 means the year 0000. It needs a special case because it would
        // otherwise be parsed like the string '0', which means 2000.
        (Literal::Number(digits), TypeCode::Year) if digits.bytes().all(|digit| digit == b'0') => {
            b"0000".to_vec()
        }
        // The number 0 is the zero date. So is the string '0', but only outside strict mode.
        (Literal::Number(digits), _) if is_date && digits.parse::<f64>() == Ok(0.0) => b"0000-00-00".to_vec(),
        (Literal::Text(text), _) if is_date && !ctx.is_strict && text == b"0" => b"0000-00-00".to_vec(),
        (Literal::Binary(bytes), _) if is_number => {
            if bytes.len() > 8 {
                return Err(invalid());
            }
            let number = bytes.iter().fold(0u64, |n, b| n << 8 | u64::from(*b));
            number.to_string().into_bytes()
        }
        (Literal::Number(digits), _) => members_by_number(digits, field_type)
            .unwrap_or_else(|| digits.clone())
            .into_bytes(),
        (Literal::Introduced(bytes, charset), _)
            if has_characters && !charset.default_collation().is_binary() =>
        {
            charset.decode(bytes).into_owned()
        }
        // Raw bytes are interpreted in the column's character set.
        (Literal::Introduced(bytes, _) | Literal::Binary(bytes), _) if has_characters => {
            field_type.charset().decode(bytes).into_owned()
        }
        (Literal::Text(bytes) | Literal::Introduced(bytes, _) | Literal::Binary(bytes), _) => bytes.clone(),
    };
    let datum = match Datum::parse_text(&bytes, field_type, ctx.dates).map_err(|_| invalid())? {
        Datum::Time(time) if field_type.tp == TypeCode::Timestamp => Datum::Time(
            time.check_timestamp_range(&ctx.zone)
                .and_then(|()| time.convert_zone(&ctx.zone, &jiff::tz::TimeZone::UTC))
                .map_err(|_| invalid())?,
        ),
        other => as_stored(other, field_type, column)?,
    };
    let text = datum.to_default(field_type).unwrap_or_default();
    Ok(ColumnDefault::Literal(text))
}

/// Returns the members of an ENUM or SET type that an integer selects, as a position or as a bit mask. As in an
/// INSERT, that takes precedence over a member whose text is the same number.
fn members_by_number(digits: &str, field_type: &FieldType) -> Option<String> {
    let (members, number) = (field_type.elems.as_ref()?, digits.parse::<u64>().ok()?);
    if field_type.tp == TypeCode::Enum {
        return members.get(number.checked_sub(1)? as usize).cloned();
    }
    let selected = (0..members.len()).filter(|bit| number >> bit & 1 == 1);
    let selected = Vec::from_iter(selected.map(|bit| members[bit].as_str()));
    (selected.len() == number.count_ones() as usize).then(|| selected.join(","))
}

/// Calls `change` with the database of each sequence whose next value a default expression takes.
fn for_each_sequence(default: &mut sql::Expr, change: impl Fn(&mut Option<String>)) {
    sql::walk_expressions_mut(default, &mut |expr| {
        if let sql::Expr::Function(call) = expr
            && call.database.is_none()
            && call.name.eq_ignore_ascii_case("nextval")
            && let [sql::Expr::Column(sequence)] = &call.args[..]
            && sequence.database.is_none()
        {
            *expr = sql::Expr::NextValue(sql::TableName {
                database: sequence.table.clone(),
                name: sequence.name.clone(),
            });
        }
        if let sql::Expr::NextValue(sequence) = expr {
            change(&mut sequence.database);
        }
    });
}

/// Returns the SQL text of a default expression, with every sequence name qualified by its database.
fn default_text(expr: &sql::Expr, ctx: &ColumnContext) -> String {
    let mut expr = sql::deep_clone(expr);
    // The default may be evaluated while another database is current.
    for_each_sequence(&mut expr, |database| {
        if database.is_none() {
            database.clone_from(&ctx.database);
        }
    });
    expression_text(&expr)
}

enum Literal {
    Number(String),
    Text(Vec<u8>),
    /// A string with a character set introducer, such as `_latin1'a'`.
    Introduced(Vec<u8>, &'static Charset),
    /// A hexadecimal or bit literal. A numeric column interprets it as a number.
    Binary(Vec<u8>),
}

/// Extracts a literal's value. Returns `Some(None)` for NULL and `None` if the expression is not a literal.
fn literal(expr: &sql::Expr) -> Option<Option<Literal>> {
    let found = match expr {
        sql::Expr::Literal(value) => match value {
            sql::Literal::Null => return Some(None),
            sql::Literal::Number(digits) => Literal::Number(digits.clone()),
            sql::Literal::Bool(on) => Literal::Number(if *on { "1" } else { "0" }.into()),
            sql::Literal::String(_) | sql::Literal::Bytes(_) => Literal::Text(value.bytes()?.into_owned()),
            sql::Literal::Hex(_) | sql::Literal::Bits(_) => Literal::Binary(value.bytes()?.into_owned()),
        },
        sql::Expr::Unary { op, operand } => {
            let Some(Some(Literal::Number(digits))) = literal(operand) else {
                return None;
            };
            match op {
                sql::UnaryOp::Minus => Literal::Number(format!("-{digits}")),
                sql::UnaryOp::Plus => Literal::Number(digits),
                _ => return None,
            }
        }
        sql::Expr::Temporal { text, .. } => Literal::Text(text.clone().into_bytes()),
        // After a character set introducer such as `_latin1`, a hexadecimal or bit literal is a string. A
        // quoted string that is not valid UTF-8 also arrives here as such a literal.
        sql::Expr::Introduced { charset, literal } => {
            Literal::Introduced(literal.bytes()?.into_owned(), Charset::by_name(charset)?)
        }
        sql::Expr::Collate { operand, .. } => return literal(operand),
        _ => return None,
    };
    Some(Some(found))
}
