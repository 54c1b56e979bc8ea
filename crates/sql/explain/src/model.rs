//! MySQL's view of a plan: nested query blocks, each with its tables in join order.

use std::collections::BTreeSet;

use ilmenite_expr::Expr;

/// One SELECT or set operation, or the top level of a DML statement.
#[derive(Default)]
pub(crate) struct QueryBlock<'p> {
    pub id: usize,
    pub select_type: String,
    /// Whether the block runs again for each row of an enclosing block.
    pub is_dependent: bool,
    pub is_volatile: bool,
    pub cost: f64,
    /// The table into which the block's rows are inserted.
    pub insert_target: Option<Box<TableAccess<'p>>>,
    pub tables: Vec<TableAccess<'p>>,
    /// The reason why `tables` is empty.
    pub message: Option<&'static str>,
    /// The operations on the joined rows, from the last to the first.
    pub operations: Vec<Operation>,
    /// The subqueries that belong to no table's condition.
    pub subqueries: Vec<QueryBlock<'p>>,
    pub set_operation: Option<SetOperation<'p>>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Operation {
    Ordering,
    DuplicatesRemoval,
    Windowing,
    Grouping,
}

impl Operation {
    pub(crate) fn note(self) -> Option<Note> {
        match self {
            Operation::Ordering => Some(Note::Filesort),
            Operation::DuplicatesRemoval | Operation::Grouping => Some(Note::Temporary),
            Operation::Windowing => None,
        }
    }
}

pub(crate) struct SetOperation<'p> {
    /// `union`, `except` or `intersect`.
    pub name: &'static str,
    pub operands: Vec<QueryBlock<'p>>,
    /// The ID of the step that deduplicates or sorts the operands' rows, if there is one.
    pub result_id: Option<usize>,
}

impl SetOperation<'_> {
    pub(crate) fn table_name(&self) -> String {
        let ids = self.operands.iter().map(|operand| operand.id.to_string());
        format!("<{}{}>", self.name, Vec::from_iter(ids).join(","))
    }
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum AccessType {
    Const,
    EqRef,
    Ref,
    RefOrNull,
    Fulltext,
    IndexMerge,
    Range,
    Index,
    #[default]
    All,
}

impl AccessType {
    pub(crate) fn name(self) -> &'static str {
        match self {
            AccessType::Const => "const",
            AccessType::EqRef => "eq_ref",
            AccessType::Ref => "ref",
            AccessType::RefOrNull => "ref_or_null",
            AccessType::Fulltext => "fulltext",
            AccessType::IndexMerge => "index_merge",
            AccessType::Range => "range",
            AccessType::Index => "index",
            AccessType::All => "ALL",
        }
    }
}

/// The way in which one table is read.
#[derive(Default)]
pub(crate) struct TableAccess<'p> {
    pub name: String,
    /// The keyword of the statement, if it writes this table.
    pub written_by: Option<&'static str>,
    pub partitions: Vec<&'p str>,
    pub access_type: AccessType,
    pub possible_keys: Vec<&'p str>,
    /// The keys that are read. Only an index merge has several.
    pub keys: Vec<UsedKey<'p>>,
    /// The value that is looked up in each key part: `const`, a column or `func`.
    pub references: Vec<String>,
    pub estimate: Option<Estimate>,
    pub notes: BTreeSet<Note>,
    pub columns: Vec<&'p str>,
    /// The predicate that the key ranges of a range scan enforce.
    pub range: Option<String>,
    pub index_conditions: Vec<&'p Expr>,
    pub conditions: Vec<&'p Expr>,
    /// The subqueries in the conditions.
    pub subqueries: Vec<QueryBlock<'p>>,
    /// The ID of the block that produces a derived table or CTE.
    pub derived_id: Option<usize>,
    /// That block, unless an earlier reader of the CTE has it.
    pub derived: Option<Box<QueryBlock<'p>>>,
}

pub(crate) struct UsedKey<'p> {
    pub name: &'p str,
    pub parts: Vec<&'p str>,
    /// The length of `parts` in MySQL's key format.
    pub bytes: usize,
}

#[derive(Clone, Copy)]
pub(crate) struct Estimate {
    /// The rows that are read for each row of the preceding tables.
    pub rows: f64,
    /// The fraction of those rows that the conditions keep.
    pub selectivity: f64,
    /// The cost of the join up to and including this table.
    pub prefix_cost: f64,
}

impl Estimate {
    /// Returns `rows` as a whole number. It is at least 1, because tools multiply the numbers of a join's tables.
    pub(crate) fn whole_rows(&self) -> u64 {
        (self.rows.round() as u64).max(1)
    }

    pub(crate) fn percent(&self) -> f64 {
        (self.selectivity * 10_000.0).round() / 100.0
    }
}

/// Returns the fraction of `input` rows that `output` rows are.
pub(crate) fn selectivity(output: f64, input: f64) -> f64 {
    if input > 0.0 {
        (output / input).min(1.0)
    } else {
        1.0
    }
}

/// An item of the `Extra` column. The variants are in MySQL's order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Note {
    Recursive,
    JsonTable,
    IndexCondition,
    /// The indexes of an index merge, such as `union(a,b)`.
    IndexMerge(String),
    Where,
    NotExists,
    BackwardScan,
    CoveringIndex,
    LooseScan,
    VectorSearch,
    Temporary,
    Filesort,
    /// A semi-join with the named table.
    FirstMatch(String),
    /// The join algorithm.
    JoinBuffer(&'static str),
}

/// Joins the items with commas. Returns `None` if there are none.
pub(crate) fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> Option<String> {
    let items = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    (!items.is_empty()).then(|| items.join(","))
}
