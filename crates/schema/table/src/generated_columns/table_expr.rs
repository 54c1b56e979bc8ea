//! Compiles and validates the expressions that are stored in a table definition.
//!
//! They may use the row's columns and deterministic functions that do not depend on the session.

use ilmenite_catalog::{ColumnInfo, SchemaState, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{BoundSubquery, BuildOptions, ColumnName, EvalContext, Expr, ExprBuilder, Op, Scope};
use ilmenite_parser::sql::{Cast, CastType, Expr as Ast, Query};
use ilmenite_types::{
    Collation, Datum, FieldFlags, FieldType, TypeCode, is_utc, portable_zone_name, time_zone,
};
use jiff::tz::TimeZone;

/// The schema object that an expression belongs to, with its name. Each kind of object has its own error
/// messages.
#[derive(Debug, Clone, Copy)]
pub enum ExprOwner<'a> {
    Column(&'a str),
    Index(&'a str),
    Check(&'a str),
    /// The DEFAULT expression of the named column.
    Default(&'a str),
    /// The table's partitioning expression.
    Partitions,
}

/// The functions that a DEFAULT expression may call even though they are session-dependent or
/// non-deterministic.
const FUNCTIONS_ALLOWED_IN_DEFAULTS: [&str; 22] = [
    "NEXTVAL",
    "NOW",
    "SYSDATE",
    "CURDATE",
    "CURTIME",
    "CURRENT_DATE",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "UTC_DATE",
    "UTC_TIME",
    "UTC_TIMESTAMP",
    "UNIX_TIMESTAMP",
    "RAND",
    "UUID",
    "UUID_V4",
    "UUID_V7",
    "UUID_SHORT",
    "RANDOM_BYTES",
    "DATABASE",
    "CONNECTION_ID",
];

/// An expression compiled against a table's columns. It is evaluated on a row whose values are in table
/// column order.
#[derive(Debug, Clone)]
pub struct TableExpr {
    pub expr: Expr,
    /// The positions of the columns that the expression reads.
    pub reads: Vec<usize>,
    /// The element type of `CAST(… AS type ARRAY)`, which is allowed only in an index. `expr` then yields a
    /// JSON document, whose elements are indexed.
    pub array: Option<FieldType>,
    /// The zone in which `expr` must be evaluated, unless it is UTC. The row's TIMESTAMP values are always in UTC.
    pub(crate) zone: Option<TimeZone>,
    /// See `ExprBuilder::mixes_encodings`.
    pub mixes_encodings: bool,
}

/// The maximum length, in characters, of a string element in a multi-valued index.
const MAX_ELEMENT_CHARS: i32 = 512;

struct TableColumnScope<'a> {
    columns: &'a [ColumnInfo],
    owner: ExprOwner<'a>,
    reader: ReferencingObject,
    /// Whether the expression has a time zone other than UTC.
    has_zone: bool,
}

/// The schema state of the object whose expression is being compiled. During a schema change, it determines
/// whether a name resolves to the old or the new version of a column.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReferencingObject {
    pub state: SchemaState,
    /// The position in the table of the column whose expression is being compiled, or `None` if the
    /// expression does not belong to a column.
    pub column: Option<usize>,
}

impl ReferencingObject {
    const PUBLIC: ReferencingObject = ReferencingObject {
        state: SchemaState::Public,
        column: None,
    };

    pub(crate) fn from_state(state: SchemaState) -> Self {
        ReferencingObject { state, column: None }
    }
}

/// A pseudo table name that qualifies a column reference, so that it resolves to the column's current version
/// and not to its pending replacement. It cannot collide with a real table, because table names cannot end
/// with a space.
pub const OLD_VERSION_QUALIFIER: &str = "as it was ";

/// Returns the column that will have this name once the current schema change completes. A column that is
/// being changed appears twice, with the new version last.
///
/// `reader` is the position of the referencing column, which is never returned.
pub fn newest_column<'c>(
    columns: &'c [ColumnInfo],
    name: &str,
    reader: Option<usize>,
) -> Option<&'c ColumnInfo> {
    let is_named = |column: &&ColumnInfo| column.changing_name.as_ref().unwrap_or(&column.name).lower == name;
    let mut named = columns.iter().filter(is_named);
    named.rfind(|column| Some(column.offset) != reader)
}

impl Scope for TableColumnScope<'_> {
    fn usage(&self) -> ilmenite_expr::ExprUse {
        ilmenite_expr::ExprUse::Definition
    }

    fn column(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        let lower = name.column.to_lowercase();
        let found =
            match self.reader.state == SchemaState::Public || name.table == Some(OLD_VERSION_QUALIFIER) {
                true => self.columns.iter().find(|column| column.name.lower == lower),
                false => newest_column(self.columns, &lower, self.reader.column),
            };
        let Some(column) = found else {
            return Err(match self.owner {
                ExprOwner::Column(_) => Error::unknown_column(name, "generated column function"),
                ExprOwner::Index(_) => Error::unknown_column(name, "functional index"),
                ExprOwner::Check(check) => Error::check_column_missing(check, name),
                ExprOwner::Default(_) => Error::unknown_column(name, "default value expression"),
                ExprOwner::Partitions => Error::unknown_column(name, "partition function"),
            });
        };
        let ty = column.field_type.clone();
        let read = Expr::column(column.offset, ty, &column.name.original);
        Ok(
            match self.has_zone && column.field_type.tp == TypeCode::Timestamp {
                true => read.into_local_time(),
                false => read,
            },
        )
    }

    fn subquery(&mut self, _: &Query, _: ilmenite_expr::SubqueryUse) -> Result<BoundSubquery> {
        Err(match self.owner {
            ExprOwner::Column(column) => Error::generated_function_not_allowed(column),
            ExprOwner::Index(index) => Error::index_function_not_allowed(index),
            ExprOwner::Check(check) => Error::check_function_not_allowed(check),
            ExprOwner::Default(column) => Error::default_function_not_allowed(column),
            ExprOwner::Partitions => Error::partition_function_not_allowed(),
        })
    }

    fn stored_function(&mut self, _: Option<&str>, name: &str, _: Vec<Expr>) -> Result<Option<Expr>> {
        Err(self.owner.disallowed_function_error(&format!("`{name}`")))
    }

    fn system_variable(&mut self, _: &str, _: bool) -> Result<FieldType> {
        Err(self.owner.disallowed_function_error(""))
    }
}

impl ExprOwner<'_> {
    /// Returns the error for an expression that calls the session-dependent `function`. An empty name means
    /// that the expression reads a variable.
    fn disallowed_function_error(self, function: &str) -> Error {
        let function = function.to_lowercase();
        match (self, &function[..]) {
            (ExprOwner::Column(name) | ExprOwner::Index(name) | ExprOwner::Default(name), "") => {
                Error::expression_reads_variable(name)
            }
            (ExprOwner::Check(name), "") => Error::check_reads_variable(name),
            (ExprOwner::Column(name), function) => Error::generated_calls(name, function),
            (ExprOwner::Index(name), _) => Error::index_function_not_allowed(name),
            (ExprOwner::Check(name), function) => Error::check_calls(name, function),
            (ExprOwner::Default(name), function) => Error::default_calls(name, function),
            (ExprOwner::Partitions, _) => Error::partition_function_varies(),
        }
    }
}

impl TableExpr {
    /// Returns whether a stored expression depends on the time zone and specifies none. `column` is the type of the
    /// column that stores its value.
    pub fn lacks_zone(table: &TableInfo, text: &str, column: Option<&FieldType>) -> bool {
        ilmenite_parser::split_time_zone(text).1.is_none()
            && TableExpr::new(table, text, ExprOwner::Index(""))
                .is_ok_and(|expr| expr.depends_on_time_zone(column))
    }

    /// Compiles an expression from the SQL text stored in the catalog. The result does not depend on any
    /// session settings.
    pub fn new(table: &TableInfo, text: &str, owner: ExprOwner<'_>) -> Result<Self> {
        TableExpr::for_reader(ReferencingObject::PUBLIC, table, text, owner)
    }

    /// Compiles the stored expression of a generated column, CHECK constraint or index in any schema state.
    /// While a column has both an old and a new version, a public object reads the old one, and an object
    /// that is being added or dropped reads the version that is added or dropped with it.
    pub(crate) fn for_reader(
        reader: ReferencingObject,
        table: &TableInfo,
        text: &str,
        owner: ExprOwner<'_>,
    ) -> Result<Self> {
        let (text, zone_name) = ilmenite_parser::split_time_zone(text);
        let zone = zone_name.map(|name| time_zone(name).ok_or_else(|| Error::unknown_time_zone(name)));
        let zone = zone.transpose()?.filter(|zone| !is_utc(zone));
        let tree = ilmenite_parser::parse_expression(text)?;
        let mut scope = TableColumnScope {
            columns: &table.columns,
            owner,
            reader,
            has_zone: zone.is_some(),
        };
        let collation = table.literal_collation();
        let options = BuildOptions {
            collation,
            utf8mb4_collation: collation,
            ..BuildOptions::default()
        };
        // An older table has keys and values that were computed in the earlier order.
        let is_legacy = !table.ilmenite_byte_order;
        let mut builder = ExprBuilder::new(&mut scope, &options).with_legacy_latin1_bin(is_legacy);
        let mut build = |tree: &Ast| builder.build(tree);
        let (expr, array) = match &tree {
            Ast::Cast(array) if array.array && !matches!(owner, ExprOwner::Check(_)) => {
                let (document, element) = (&array.operand, &array.target);
                if let CastType::Char { charset, binary, .. } = element
                    && (charset.is_some() || *binary)
                {
                    return Err(Error::not_supported_yet(
                        "specifying charset for multi-valued index",
                    ));
                }
                let ty = build(&cast(document, element))?.field_type().clone();
                let expr = build(document)?;
                let expr = match expr.field_type().tp {
                    TypeCode::Json => expr,
                    _ => build(&cast(document, &CastType::Json))?,
                };
                (expr, Some(array_type(ty)?))
            }
            _ => (build(&tree)?, None),
        };
        let mut reads = Vec::new();
        collect_column_reads(&expr, &mut reads);
        Ok(TableExpr {
            expr,
            reads,
            array,
            zone,
            mixes_encodings: builder.mixes_encodings,
        })
    }

    /// Compiles a new expression and validates that it may be stored in a table definition.
    pub fn define(table: &TableInfo, text: &str, owner: ExprOwner<'_>) -> Result<Self> {
        let compiled = TableExpr::new(table, text, owner)?;
        if compiled.array.is_some() && !matches!(owner, ExprOwner::Index(_)) {
            return Err(Error::array_outside_index());
        }
        let allowed = match owner {
            ExprOwner::Default(_) => &FUNCTIONS_ALLOWED_IN_DEFAULTS[..],
            _ => &[],
        };
        if let Some(function) = compiled.expr.depends_on_session(allowed) {
            return Err(owner.disallowed_function_error(function));
        }
        let is_auto_increment = |at: &usize| {
            table.columns[*at]
                .field_type
                .flags
                .has(FieldFlags::AUTO_INCREMENT)
        };
        if compiled.reads.iter().any(is_auto_increment) {
            return Err(match owner {
                ExprOwner::Column(name) | ExprOwner::Index(name) => {
                    Error::generated_reads_auto_increment(name)
                }
                ExprOwner::Default(name) => Error::default_reads_auto_increment(name),
                ExprOwner::Check(name) => Error::check_reads_auto_increment(name),
                ExprOwner::Partitions => return Ok(compiled),
            });
        }
        Ok(compiled)
    }

    /// Returns whether the expression is a bare column reference.
    pub fn is_column(&self) -> bool {
        self.array.is_none()
            && (matches!(self.expr.op, Op::Column { .. }) || self.expr.as_local_time().is_some())
    }

    /// Returns whether the value may differ between time zones. `column` is the type of the column that stores it.
    pub fn depends_on_time_zone(&self, column: Option<&FieldType>) -> bool {
        match column.filter(|ty| !ty.array) {
            Some(ty) if ty.tp == TypeCode::Timestamp => {
                !self.is_column() || self.expr.field_type().tp != TypeCode::Timestamp
            }
            Some(ty) if (ty.is_time() || ty.tp == TypeCode::Duration) && self.expr.may_have_utc_offset() => {
                true
            }
            _ => self.expr.depends_on_time_zone(),
        }
    }

    /// Returns whether a session in `zone` computes the same values with this expression.
    pub fn agrees_with_zone(&self, zone: &TimeZone) -> bool {
        let is_same = match &self.zone {
            Some(own) => portable_zone_name(own) == portable_zone_name(zone),
            None => is_utc(zone),
        };
        is_same || !self.expr.depends_on_time_zone()
    }

    /// Evaluates the expression as a condition.
    pub(crate) fn holds(&self, row: &[Datum], context: &EvalContext) -> Result<Option<bool>> {
        match &self.zone {
            Some(zone) => self.expr.eval_bool(row, &context.in_zone(zone)),
            None => self.expr.eval_bool(row, context),
        }
    }
}

fn cast(x: &Ast, target: &CastType) -> Ast {
    Ast::Cast(Box::new(Cast {
        operand: x.clone(),
        target: target.clone(),
        array: false,
        time_zone: None,
    }))
}

/// Returns the array type for the given element type. String elements use the binary collation.
fn array_type(mut element: FieldType) -> Result<FieldType> {
    let unsupported = match element.tp {
        TypeCode::Json => "JSON",
        TypeCode::Float => "FLOAT",
        TypeCode::Double => "DOUBLE",
        TypeCode::Year => "YEAR",
        _ if element.is_string() && !(0..=MAX_ELEMENT_CHARS).contains(&element.flen) => "char/binary BLOBs",
        _ => "",
    };
    if !unsupported.is_empty() {
        return Err(Error::not_supported_yet(format!(
            "CAST-ing data to array of {unsupported}"
        )));
    }
    element.collation = Collation::BINARY;
    element.array = true;
    Ok(element)
}

fn collect_column_reads(expr: &Expr, found: &mut Vec<usize>) {
    if let Op::Column { slot, .. } = &expr.op
        && !found.contains(slot)
    {
        found.push(*slot);
    }
    expr.args.iter().for_each(|arg| collect_column_reads(arg, found));
}

#[cfg(test)]
#[test]
fn expressions_of_older_tables_keep_their_latin1_order() {
    for text in [
        "CONVERT('€' USING latin1) < 'é'",
        "_latin1 x'80' COLLATE latin1_bin < 'é'",
    ] {
        for ilmenite_byte_order in [false, true] {
            let table = TableInfo {
                ilmenite_byte_order,
                ..TableInfo::default()
            };
            let compiled = TableExpr::new(&table, text, ExprOwner::Check("c")).unwrap();
            let holds = compiled.holds(&[], &EvalContext::for_tables());
            assert_eq!(holds.unwrap(), Some(ilmenite_byte_order), "{text}");
        }
    }
}
