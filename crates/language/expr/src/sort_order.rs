//! The direction and NULL placement of an ORDER BY item.

use ilmenite_kernel::types;
use ilmenite_parser::sql::OrderItem;

use crate::node::{Expr, Op};

/// The ASC or DESC and the NULLS FIRST or NULLS LAST options of an ORDER BY item.
#[derive(Debug, Clone, Copy)]
pub struct SortOrder {
    pub(crate) descending: bool,
    nulls_first: bool,
}

impl SortOrder {
    /// Returns the order with MySQL's NULL placement, in which NULL is less than every value.
    pub fn new(descending: bool) -> SortOrder {
        SortOrder {
            descending,
            nulls_first: !descending,
        }
    }

    /// Returns the order that `item` specifies.
    pub fn of(item: &OrderItem) -> SortOrder {
        let descending = item.descending;
        SortOrder {
            descending,
            nulls_first: item.nulls_first.unwrap_or(!descending),
        }
    }

    /// Returns the sort keys that order rows by `expr`, each with a flag that is true for descending order.
    /// Sorts and indexes treat NULL as the least value, so the opposite placement needs a leading
    /// `expr IS NULL` key.
    pub fn keys(self, expr: Expr) -> impl Iterator<Item = (Expr, bool)> {
        let placement = (self.nulls_first == self.descending).then(|| {
            let is_null = Expr::new(
                Op::IsNull { negated: false },
                vec![expr.clone()],
                types::boolean(),
            );
            (is_null, self.nulls_first)
        });
        placement.into_iter().chain([(expr, self.descending)])
    }
}
