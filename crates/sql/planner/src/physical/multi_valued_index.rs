//! Matches predicates on the elements of JSON arrays to multi-valued indexes.

use ilmenite_catalog::IndexInfo;
use ilmenite_error::Result;
use ilmenite_expr::{Expr, Op, RequiredElements};
use ilmenite_plan::Interval;
use ilmenite_table::{ExprOwner, TableExpr};

use super::Planner;
use super::generated_column_substitution::{is_indexed, is_same};

/// A JSON array expression whose elements are stored in a multi-valued index.
pub(crate) struct IndexedArray {
    pub source: usize,
    /// The position of the hidden generated column on which the index is defined.
    pub column: usize,
    /// The indexed JSON expression. It refers to the table's columns by position.
    document: Expr,
}

impl Planner<'_> {
    /// Records the indexed JSON arrays of the block's tables in `Planner::arrays`.
    pub(crate) fn find_arrays(&mut self) -> Result<()> {
        let block = &self.block;
        self.arrays.clear();
        for (at, source) in block.sources.iter().enumerate() {
            let Some(table) = source.table() else { continue };
            let info = &table.info;
            for column in info.columns.iter().filter(|column| column.field_type.array) {
                if is_indexed(info, column) {
                    let owner = ExprOwner::Column(&column.name.original);
                    let made = TableExpr::new(info, &column.generated.expression, owner)?;
                    if made.agrees_with_zone(&self.env.eval.time_zone) {
                        self.arrays.push(IndexedArray {
                            source: at,
                            column: column.offset,
                            document: made.expr,
                        });
                    }
                }
            }
        }
        Ok(())
    }

    pub(crate) fn asks_for_elements(&self, source: usize, index: &IndexInfo, conditions: &[Expr]) -> bool {
        let mut parts = index.columns.iter();
        parts.any(|part| self.asked(source, part.offset, conditions).next().is_some())
    }

    /// Returns the multi-valued index interval for the first predicate that searches the JSON array for
    /// values known before the scan, as determined by `fixed`. One predicate is enough, because all
    /// predicates are rechecked as filters. For the same reason, if a row must contain several elements,
    /// looking up one of them is enough.
    pub(super) fn elements_bound(
        &self,
        source: usize,
        column: usize,
        conditions: &[Expr],
        fixed: &dyn Fn(&Expr) -> bool,
    ) -> Option<Interval> {
        let mut asked = self.asked(source, column, conditions);
        let asked = asked.find(|asked| fixed(&asked.elements))?;
        Some(Interval::Elements {
            of: Box::new(asked.elements),
            any: !asked.all,
        })
    }

    fn asked<'c>(
        &self,
        source: usize,
        column: usize,
        conditions: &'c [Expr],
    ) -> impl Iterator<Item = RequiredElements<'c>> {
        let mut arrays = self.arrays.iter();
        let array = arrays.find(|array| array.source == source && array.column == column);
        array.into_iter().flat_map(move |array| {
            let of_array = move |asked: &RequiredElements<'_>| self.is_document(array, asked.array);
            conditions.iter().flat_map(Expr::elements_asked).filter(of_array)
        })
    }

    /// Returns whether `expr` is the indexed JSON expression. A string also matches its own cast to JSON,
    /// because JSON functions parse string arguments.
    fn is_document(&self, array: &IndexedArray, expr: &Expr) -> bool {
        let same = |indexed: &Expr| is_same(self, array.source, indexed, expr);
        same(&array.document) || matches!(array.document.op, Op::Cast { .. }) && same(&array.document.args[0])
    }
}
