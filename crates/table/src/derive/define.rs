//! What may stand in an expression that a table keeps: columns of the row, and functions of which nothing but their
//! arguments decides.

use ilmenite_catalog::{ColumnInfo, SchemaState};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{BoundSubquery, BuildOptions, ColumnName, Expr, ExprBuilder, Op, Scope};
use ilmenite_types::{Collation, FieldFlags, FieldType, TypeCode};
use sqlparser::ast::{ArrayElemTypeDef, CastKind, DataType, Expr as Ast};

/// Whose expression it is, by name: each says in its own words what is wrong.
#[derive(Debug, Clone, Copy)]
pub enum Owner<'a> {
    Column(&'a str),
    Index(&'a str),
    Check(&'a str),
    /// Of the column's values where none is given.
    Default(&'a str),
    /// What divides the table's rows.
    Partitions,
}

/// What a default may call though its value is another one in another session, or with every call.
const IN_DEFAULTS: [&str; 20] = [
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
    "UUID_SHORT",
    "RANDOM_BYTES",
    "DATABASE",
    "CONNECTION_ID",
];

/// An expression with the columns of a table as its names; a row's values are in the same order.
#[derive(Debug, Clone)]
pub struct TableExpr {
    pub expr: Expr,
    /// Positions of the columns it reads.
    pub reads: Vec<usize>,
    /// `CAST(… AS type ARRAY)`, which only indexes have: the expression gives a JSON document, and the index has its elements, of
    /// this type.
    pub array: Option<FieldType>,
}

/// Characters of an element at most.
const MAX_ELEMENT_CHARS: i32 = 512;

struct Columns<'a> {
    columns: &'a [ColumnInfo],
    owner: Owner<'a>,
    reader: Reader,
}

/// Who reads columns: what names mean depends on it while a table is being changed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader {
    pub state: SchemaState,
    /// Its position, if it is a column.
    pub column: Option<usize>,
}

impl Reader {
    const PUBLIC: Reader = Reader {
        state: SchemaState::Public,
        column: None,
    };

    pub(crate) fn of(state: SchemaState) -> Self {
        Reader { state, column: None }
    }
}

/// Before a column's name: the one that has this name until a change is made, not one that is to have it. No table is called so.
pub const AS_IT_WAS: &str = "as it was ";

/// The column of this name as it will be: what is being changed is there twice, the new one last. `reader`: the position of the one
/// that asks, which is never meant.
pub fn newest_column<'c>(
    columns: &'c [ColumnInfo],
    name: &str,
    reader: Option<usize>,
) -> Option<&'c ColumnInfo> {
    let is_named = |column: &&ColumnInfo| column.changing_name.as_ref().unwrap_or(&column.name).lower == name;
    let mut named = columns.iter().filter(is_named);
    named.rfind(|column| Some(column.offset) != reader)
}

impl Scope for Columns<'_> {
    fn column(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        let lower = name.column.to_lowercase();
        let found = match self.reader.state == SchemaState::Public || name.table == Some(AS_IT_WAS) {
            true => self.columns.iter().find(|column| column.name.lower == lower),
            false => newest_column(self.columns, &lower, self.reader.column),
        };
        let Some(column) = found else {
            return Err(match self.owner {
                Owner::Column(_) => Error::unknown_column(name, "generated column function"),
                Owner::Index(_) => Error::unknown_column(name, "functional index"),
                Owner::Check(check) => Error::check_column_missing(check, name),
                Owner::Default(_) => Error::unknown_column(name, "default value expression"),
                Owner::Partitions => Error::unknown_column(name, "partition function"),
            });
        };
        let ty = column.field_type.clone();
        Ok(Expr::column(column.offset, ty, &column.name.original))
    }

    fn subquery(
        &mut self,
        _: &sqlparser::ast::Query,
        _: ilmenite_expr::SubqueryUse,
    ) -> Result<BoundSubquery> {
        Err(match self.owner {
            Owner::Column(column) => Error::generated_function_not_allowed(column),
            Owner::Index(index) => Error::index_function_not_allowed(index),
            Owner::Check(check) => Error::check_function_not_allowed(check),
            Owner::Default(column) => Error::default_function_not_allowed(column),
            Owner::Partitions => Error::partition_function_not_allowed(),
        })
    }

    fn system_variable(&mut self, _: &str, _: bool) -> Result<FieldType> {
        Err(self.owner.refuse(""))
    }
}

impl Owner<'_> {
    /// `function` depends on the session; without a name it is a variable.
    fn refuse(self, function: &str) -> Error {
        let function = function.to_lowercase();
        match (self, &function[..]) {
            (Owner::Column(name) | Owner::Index(name) | Owner::Default(name), "") => {
                Error::expression_reads_variable(name)
            }
            (Owner::Check(name), "") => Error::check_reads_variable(name),
            (Owner::Column(name), function) => Error::generated_calls(name, function),
            (Owner::Index(name), _) => Error::index_function_not_allowed(name),
            (Owner::Check(name), function) => Error::check_calls(name, function),
            (Owner::Default(name), function) => Error::default_calls(name, function),
            (Owner::Partitions, _) => Error::partition_function_varies(),
        }
    }
}

impl TableExpr {
    /// Compiles the text that the catalog keeps. Nothing of a session has a say in what it means.
    pub fn new(columns: &[ColumnInfo], text: &str, owner: Owner<'_>) -> Result<Self> {
        TableExpr::read_by(Reader::PUBLIC, columns, text, owner)
    }

    /// The same for one that is being made, or goes, and reads what is made, or goes, with it.
    pub(crate) fn read_by(
        reader: Reader,
        columns: &[ColumnInfo],
        text: &str,
        owner: Owner<'_>,
    ) -> Result<Self> {
        let tree = ilmenite_parser::parse_expression(text)?;
        let mut scope = Columns {
            columns,
            owner,
            reader,
        };
        let options = BuildOptions::default();
        let mut build = |tree: &Ast| ExprBuilder::new(&mut scope, &options).build(tree);
        let (expr, array) = match &tree {
            Ast::Cast {
                expr: document,
                data_type: DataType::Array(ArrayElemTypeDef::Qualified(element, None)),
                ..
            } if !matches!(owner, Owner::Check(_)) => {
                let ty = build(&cast(document, element))?.field_type().clone();
                let expr = build(document)?;
                let expr = match expr.field_type().tp {
                    TypeCode::Json => expr,
                    _ => build(&cast(document, &DataType::JSON))?,
                };
                (expr, Some(array_type(ty)?))
            }
            _ => (build(&tree)?, None),
        };
        let mut reads = Vec::new();
        columns_read(&expr, &mut reads);
        Ok(TableExpr { expr, reads, array })
    }

    /// The same for an expression that is to be kept from now on.
    pub fn define(columns: &[ColumnInfo], text: &str, owner: Owner<'_>) -> Result<Self> {
        let made = TableExpr::new(columns, text, owner)?;
        if made.array.is_some() && !matches!(owner, Owner::Index(_)) {
            return Err(Error::array_outside_index());
        }
        let allowed = match owner {
            Owner::Default(_) => &IN_DEFAULTS[..],
            _ => &[],
        };
        if let Some(function) = made.expr.depends_on_session(allowed) {
            return Err(owner.refuse(function));
        }
        if matches!(owner, Owner::Default(_)) && !made.reads.is_empty() {
            return Err(Error::not_supported_yet("a DEFAULT that reads other columns"));
        }
        let is_automatic = |at: &usize| columns[*at].field_type.flags.has(FieldFlags::AUTO_INCREMENT);
        if made.reads.iter().any(is_automatic) {
            return Err(match owner {
                Owner::Column(name) | Owner::Index(name) | Owner::Default(name) => {
                    Error::generated_reads_auto_increment(name)
                }
                Owner::Check(name) => Error::check_reads_auto_increment(name),
                Owner::Partitions => return Ok(made),
            });
        }
        Ok(made)
    }

    /// Is it nothing but a column?
    pub fn is_column(&self) -> bool {
        self.array.is_none() && matches!(self.expr.op, Op::Column { .. })
    }
}

fn cast(x: &Ast, data_type: &DataType) -> Ast {
    Ast::Cast {
        kind: CastKind::Cast,
        expr: Box::new(x.clone()),
        data_type: data_type.clone(),
        format: None,
    }
}

/// Of arrays whose elements are of this type. Texts are told apart by every bit.
fn array_type(mut element: FieldType) -> Result<FieldType> {
    let refused = match element.tp {
        TypeCode::Json => "JSON",
        TypeCode::Float => "FLOAT",
        TypeCode::Double => "DOUBLE",
        TypeCode::Year => "YEAR",
        _ if element.is_string() && !(0..=MAX_ELEMENT_CHARS).contains(&element.flen) => "char/binary BLOBs",
        _ => "",
    };
    if !refused.is_empty() {
        return Err(Error::not_supported_yet(format!(
            "CAST-ing data to array of {refused}"
        )));
    }
    element.collation = Collation::BINARY;
    element.array = true;
    Ok(element)
}

fn columns_read(expr: &Expr, found: &mut Vec<usize>) {
    if let Op::Column { slot, .. } = &expr.op
        && !found.contains(slot)
    {
        found.push(*slot);
    }
    expr.args.iter().for_each(|arg| columns_read(arg, found));
}
