//! Builds the checks that enforce a view's WITH CHECK OPTION on the rows that a statement writes through it.

use std::collections::BTreeSet;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op, SubqueryUse};
use ilmenite_plan::{JoinKind, RowCheck};
use ilmenite_types::FieldType;

use crate::binder::Binder;
use crate::condition::constant_one;
use crate::logical::join_tree::FromTree;
use crate::logical::query::{BoundSelect, LogicalQuery};
use crate::logical::source::SourceKind;

/// Returns the checks for a row that is inserted into the source `base`. Block `level` contains only the
/// view, and `tree` is its FROM clause. The checks are evaluated on a complete row of the base table.
pub(super) fn checks_of_insert(
    binder: &mut Binder<'_>,
    level: usize,
    tree: FromTree,
    base: usize,
) -> Result<Vec<RowCheck>> {
    let asked = std::mem::take(&mut binder.blocks[level].view_checks);
    let table = binder.blocks[level].sources[base].table();
    let columns = table.into_iter().flat_map(|table| table.info.public_columns());
    let generated = columns.filter(|column| column.is_generated());
    let generated: Vec<_> = generated.map(|column| (column.offset, column.offset)).collect();
    let check = |view, condition| RowCheck {
        target: 0,
        condition,
        generated: generated.clone(),
        view,
    };
    let (mut checks, mut done, mut joining_view) = (Vec::new(), BTreeSet::new(), None);
    for (view, condition) in asked {
        if reads_other_sources(binder, level, base, &condition) {
            joining_view = Some(view);
            continue;
        }
        let of_row = &mut |column, ty: &FieldType| Expr::column(column, ty.clone(), "");
        let condition = replace_columns(binder, level, base, condition, &mut done, of_row)?;
        checks.push(check(view, condition));
    }
    if let Some(view) = joining_view {
        checks.push(check(view, has_joined_rows(binder, level, tree, base)?));
    }
    Ok(checks)
}

fn reads_other_sources(binder: &Binder<'_>, level: usize, base: usize, condition: &Expr) -> bool {
    binder.blocks[level].sources_of(condition) & !(1 << base) != 0
}

/// Replaces each column of the source `base` in `condition` with the result of `with`, which gets the
/// column's position and type. `done` holds the subqueries whose outer references are already replaced.
fn replace_columns(
    binder: &mut Binder<'_>,
    level: usize,
    base: usize,
    condition: Expr,
    done: &mut BTreeSet<usize>,
    with: &mut impl FnMut(usize, &FieldType) -> Expr,
) -> Result<Expr> {
    let columns = binder.blocks[level].used_columns(base);
    binder.blocks[level].rewrite_all(condition, done, &mut |expr| {
        let Op::Column { slot, .. } = &expr.op else {
            return Ok(None);
        };
        let found = columns.iter().find(|(_, own)| own == slot);
        Ok(found.map(|(column, _)| with(*column, expr.field_type())))
    })
}

/// Returns a condition that is true if the view's other tables have rows that join with the new row of
/// `base`. It is an EXISTS subquery over those tables, in which the new row is the outer row.
fn has_joined_rows(binder: &mut Binder<'_>, level: usize, mut tree: FromTree, base: usize) -> Result<Expr> {
    let mut sources = binder.blocks[level].sources.iter();
    let is_lateral = sources.any(|source| matches!(source.kind, SourceKind::Lateral { .. }));
    if is_lateral || !outer_joins(&tree).is_empty() {
        let what = "INSERT into a view whose CHECK OPTION depends on an outer or lateral join";
        return Err(Error::not_supported_yet(what));
    }
    let mut all = std::mem::take(&mut binder.blocks[level].view_conditions);
    tree.take_conditions(&mut all);
    all.retain(|condition| reads_other_sources(binder, level, base, condition));
    let (mut outer, mut done) = (Vec::new(), BTreeSet::new());
    let of_outer_row = &mut |column, ty: &FieldType| {
        outer.push(Expr::column(column, ty.clone(), ""));
        Expr::outer(outer.len() - 1, ty.clone(), "")
    };
    let mut conditions = Vec::with_capacity(all.len());
    for condition in all {
        conditions.push(replace_columns(
            binder,
            level,
            base,
            condition,
            &mut done,
            of_outer_row,
        )?);
    }
    let volatile = conditions.iter().any(Expr::is_volatile);
    let others = without_source(tree, base).ok_or_else(|| Error::bug("the view joins no other table"))?;
    let select = BoundSelect {
        tree: Some(others),
        conditions,
        ..BoundSelect::default()
    };
    let mut query = LogicalQuery::selecting(constant_one(), binder.blocks[level].bound.clone(), select);
    query.remove_unused_subqueries();
    Ok(binder.constructed_subquery(
        level,
        query,
        SubqueryUse::Exists { negated: false },
        outer,
        volatile,
    ))
}

/// Removes a source from a tree of inner joins that have no predicates. Returns `None` if no source remains.
fn without_source(tree: FromTree, source: usize) -> Option<FromTree> {
    match tree {
        FromTree::Source(at) => (at != source).then_some(tree),
        FromTree::Join {
            kind,
            left,
            right,
            on,
            straight,
        } => match (without_source(*left, source), without_source(*right, source)) {
            (Some(left), Some(right)) => Some(FromTree::Join {
                kind,
                left: Box::new(left),
                right: Box::new(right),
                on,
                straight,
            }),
            (left, right) => left.or(right),
        },
    }
}

/// Returns the nullable side and the ON predicates of each outer join in the tree.
fn outer_joins(tree: &FromTree) -> Vec<(&FromTree, &[Expr])> {
    let FromTree::Join {
        kind,
        left,
        right,
        on,
        ..
    } = tree
    else {
        return Vec::new();
    };
    let mut joins = outer_joins(left);
    joins.extend(outer_joins(right));
    joins.extend((*kind == JoinKind::Left).then_some((&**right, &on[..])));
    joins
}

/// Rejects an UPDATE that can change which rows an outer join matches, if a check reads the join's nullable
/// side. The check would be evaluated on the rows that matched before the update.
/// `assigned` holds the source and the position of each assigned column.
pub(super) fn refuse_rejoining(
    binder: &Binder<'_>,
    level: usize,
    tree: &FromTree,
    assigned: &[(usize, usize)],
) -> Result<()> {
    let block = &binder.blocks[level];
    let checks = block.view_checks.iter();
    let checked = checks.fold(0, |all, (_, check)| all | binder.blocks[level].sources_of(check));
    for (nullable, on) in outer_joins(tree) {
        let mut sides = Vec::new();
        nullable.sources(&mut sides);
        sides.retain(|side| checked & (1 << side) != 0);
        for &(source, column) in assigned {
            // A join that the statement itself makes does not affect which rows the view shows.
            let is_in_view = |side: &usize| {
                let is_common = |view| block.belongs_to(*side, view) && block.belongs_to(source, view);
                (0..block.sources.len()).any(|view| view != source && is_common(view))
            };
            let mut read = Vec::new();
            on.iter()
                .for_each(|condition| binder.blocks[level].columns_read(source, condition, &mut read));
            let table = block.sources[source].table();
            let may_change =
                |at: &usize| *at == column || table.is_some_and(|of| of.info.columns[*at].is_generated());
            if sides.iter().any(is_in_view) && read.iter().any(may_change) {
                let what =
                    "UPDATE of an outer join's column in a view whose CHECK OPTION depends on that join";
                return Err(Error::not_supported_yet(what));
            }
        }
    }
    Ok(())
}

/// Returns the WITH CHECK OPTION checks that the updated rows of the targets must pass.
pub(super) fn checks_of_update(binder: &mut Binder<'_>, level: usize, targets: &[usize]) -> Vec<RowCheck> {
    let mut checks = Vec::new();
    for (view, condition) in std::mem::take(&mut binder.blocks[level].view_checks) {
        let reads = binder.blocks[level].sources_of(&condition);
        if let Some(target) = targets.iter().position(|source| reads & (1 << source) != 0) {
            let (block, source) = (&binder.blocks[level], targets[target]);
            let table = block.sources[source].table();
            let mut generated = block.used_columns(source);
            generated
                .retain(|(column, _)| table.is_some_and(|table| table.info.columns[*column].is_generated()));
            checks.push(RowCheck {
                target,
                condition,
                generated,
                view,
            });
        }
    }
    checks
}
