//! Traverses a tree depth-first, in the order of the text. One macro defines the read-only traversal and the
//! modifying one, so that they cannot differ.

use std::ops::ControlFlow::{self, Continue};
use std::sync::Arc;

use super::*;

/// Walks each child in turn.
macro_rules! each {
    ($walk:ident, $visitor:ident: $($child:expr),*) => {{ $($child.$walk($visitor)?;)* }};
}

/// Implements a traversal for each listed node type, given a block that walks its children.
macro_rules! nodes {
    ($Walk:ident, $walk:ident, $Visitor:ident, $this:ty, $node:ident, $v:ident; $($ty:ty => $body:expr;)*) => {$(
        impl $Walk for $ty {
            fn $walk(self: $this, $v: &mut dyn $Visitor) -> ControlFlow<()> {
                let $node = self;
                $body;
                Continue(())
            }
        }
    )*};
}

macro_rules! traversal {
    ($Walk:ident, $walk:ident, $Visitor:ident, $children:ident, $shared:path $(, $mut:tt)?) => {
        /// The hooks of a traversal. A `pre_` hook runs before the node's children, and a `post_` hook runs
        /// after them. A hook that returns `Break` ends the whole traversal.
        pub trait $Visitor {
            fn pre_visit_query(&mut self, _: &$($mut)? Query) -> ControlFlow<()> { Continue(()) }
            fn post_visit_query(&mut self, _: &$($mut)? Query) -> ControlFlow<()> { Continue(()) }
            fn pre_visit_select(&mut self, _: &$($mut)? Select) -> ControlFlow<()> { Continue(()) }
            fn pre_visit_table(&mut self, _: &$($mut)? TableRef) -> ControlFlow<()> { Continue(()) }
            fn post_visit_table(&mut self, _: &$($mut)? TableRef) -> ControlFlow<()> { Continue(()) }
            /// Visits a named table in FROM, or the target of an INSERT.
            fn pre_visit_relation(&mut self, _: &$($mut)? NamedTable) -> ControlFlow<()> { Continue(()) }
            fn pre_visit_expr(&mut self, _: &$($mut)? Expr) -> ControlFlow<()> { Continue(()) }
            fn post_visit_expr(&mut self, _: &$($mut)? Expr) -> ControlFlow<()> { Continue(()) }
            /// Visits a column that an expression names, including those of MATCH, DEFAULT and VALUES.
            fn visit_column(&mut self, _: &$($mut)? ColumnRef) -> ControlFlow<()> { Continue(()) }
        }

        /// A node at which a traversal can start.
        pub trait $Walk {
            /// Traverses the node and its descendants. Returns `Break` if the visitor stopped early.
            fn $walk(&$($mut)? self, visitor: &mut dyn $Visitor) -> ControlFlow<()>;
        }

        impl<T: $Walk> $Walk for Box<T> {
            fn $walk(&$($mut)? self, v: &mut dyn $Visitor) -> ControlFlow<()> {
                (**self).$walk(v)
            }
        }

        impl<T: $Walk> $Walk for Option<T> {
            fn $walk(&$($mut)? self, v: &mut dyn $Visitor) -> ControlFlow<()> {
                IntoIterator::into_iter(self).try_for_each(|node| node.$walk(v))
            }
        }

        impl<T: $Walk> $Walk for Vec<T> {
            fn $walk(&$($mut)? self, v: &mut dyn $Visitor) -> ControlFlow<()> {
                IntoIterator::into_iter(self).try_for_each(|node| node.$walk(v))
            }
        }

        nodes! {
            $Walk, $walk, $Visitor, &$($mut)? Self, node, v;
            Statement => match node {
                Statement::Query(query) => query.$walk(v)?,
                Statement::Insert(insert) => insert.$walk(v)?,
                Statement::Update(update) => update.$walk(v)?,
                Statement::Delete(delete) => delete.$walk(v)?,
            };
            Insert => each!($walk, v: node.table, node.source, node.on_duplicate, node.returning);
            InsertSource => match node {
                InsertSource::Rows { rows, .. } => rows.$walk(v)?,
                InsertSource::Query(query) => query.$walk(v)?,
            };
            Update => {
                each!($walk, v: node.with, node.tables, node.assignments);
                each!($walk, v: node.filter, node.order_by, node.limit)
            };
            Delete => each!($walk, v: node.with, node.tables, node.filter, node.order_by, node.limit, node.returning);
            Assignment => node.value.$walk(v)?;
            Query => with_stack(|| {
                v.pre_visit_query(node)?;
                each!($walk, v: node.with, node.body, node.order_by, node.limit);
                v.post_visit_query(node)
            })?;
            With => node.ctes.$walk(v)?;
            Cte => $shared(&$($mut)? node.query).$walk(v)?;
            QueryBody => match node {
                QueryBody::Select(select) => select.$walk(v)?,
                QueryBody::Values(rows) => rows.$walk(v)?,
                QueryBody::Parenthesized(query) => query.$walk(v)?,
                QueryBody::Compound { first, rest } => each!($walk, v: first, rest),
            };
            SetOperation => node.operand.$walk(v)?;
            Select => {
                v.pre_visit_select(node)?;
                each!($walk, v: node.items, node.from, node.filter, node.group_by, node.having, node.windows)
            };
            SelectItem => if let SelectItem::Expr { expr, .. } = node { expr.$walk(v)? };
            OrderItem => node.expr.$walk(v)?;
            Limit => each!($walk, v: node.count, node.offset);
            TableRef => with_stack(|| {
                v.pre_visit_table(node)?;
                match node {
                    TableRef::Named(table) => table.$walk(v)?,
                    TableRef::Derived(table) => table.query.$walk(v)?,
                    TableRef::JsonTable(table) => table.document.$walk(v)?,
                    TableRef::Join(join) => each!($walk, v: join.left, join.right, join.condition),
                }
                v.post_visit_table(node)
            })?;
            NamedTable => v.pre_visit_relation(node)?;
            JoinCondition => if let JoinCondition::On(condition) = node { condition.$walk(v)? };
            (String, Window) => node.1.$walk(v)?;
            Over => if let Over::Window(window) = node { window.$walk(v)? };
            Window => each!($walk, v: node.partition_by, node.order_by, node.frame);
            Frame => each!($walk, v: node.start, node.end);
            FrameBound => if let FrameBound::Preceding(by) | FrameBound::Following(by) = node {
                by.$walk(v)?
            };
            JsonFallback => if let JsonFallback::Default(value) = node { value.$walk(v)? };
            ColumnRef => v.visit_column(node)?;
            (Expr, Expr) => each!($walk, v: node.0, node.1);
            Expr => with_stack(|| {
                v.pre_visit_expr(node)?;
                $children(node, v)?;
                v.post_visit_expr(node)
            })?;
        }

        fn $children(expr: &$($mut)? Expr, v: &mut dyn $Visitor) -> ControlFlow<()> {
            match expr {
                Expr::Literal(_)
                | Expr::Introduced { .. }
                | Expr::Temporal { .. }
                | Expr::Parameter(_)
                | Expr::UserVariable(_)
                | Expr::SystemVariable { .. }
                | Expr::NextValue(_)
                | Expr::Default => {}
                Expr::Column(column) => column.$walk(v)?,
                Expr::DefaultOf(column) | Expr::InsertedValue(column) => column.$walk(v)?,
                Expr::Assign { value: operand, .. }
                | Expr::Parenthesized(operand)
                | Expr::Unary { operand, .. }
                | Expr::Is { operand, .. }
                | Expr::Collate { operand, .. }
                | Expr::ConvertUsing { operand, .. }
                | Expr::Interval { amount: operand, .. }
                | Expr::Extract { operand, .. }
                | Expr::GetFormat { standard: operand, .. } => operand.$walk(v)?,
                Expr::Row(operands) | Expr::Logical { operands, .. } => operands.$walk(v)?,
                Expr::Binary { left, right, .. }
                | Expr::Compare { left, right, .. }
                | Expr::Regexp { operand: left, pattern: right, .. }
                | Expr::MemberOf { operand: left, array: right }
                | Expr::TimestampDiff { from: left, to: right, .. } => each!($walk, v: left, right),
                Expr::Quantified { left, query, .. }
                | Expr::InQuery { operand: left, query, .. } => each!($walk, v: left, query),
                Expr::InList { operand, list, .. } => each!($walk, v: operand, list),
                Expr::Between { operand, low, high, .. } => each!($walk, v: operand, low, high),
                Expr::Like { operand, pattern, escape, .. } => each!($walk, v: operand, pattern, escape),
                Expr::Exists { query, .. } | Expr::Subquery(query) => query.$walk(v)?,
                Expr::Case { operand, branches, otherwise } => each!($walk, v: operand, branches, otherwise),
                Expr::Cast(cast) => cast.operand.$walk(v)?,
                Expr::Trim { removed, operand, .. } => each!($walk, v: removed, operand),
                Expr::Match(search) => each!($walk, v: search.columns, search.text),
                Expr::JsonValue(call) => {
                    each!($walk, v: call.document, call.path, call.on_empty, call.on_error)
                }
                Expr::Function(call) => each!($walk, v: call.args, call.order_by, call.over),
            }
            Continue(())
        }
    };
}

traversal!(Walk, walk, AstVisitor, walk_operands, Arc::as_ref);
traversal!(WalkMut, walk_mut, AstVisitorMut, walk_operands_mut, unshared, mut);

fn unshared(query: &mut Arc<Query>) -> &mut Query {
    if Arc::get_mut(query).is_none() {
        *query = Arc::new(deep_clone(&**query));
    }
    Arc::make_mut(query)
}

/// Calls `each` for every table name in the tree.
pub fn walk_relations(tree: &dyn Walk, each: &mut dyn FnMut(&NamedTable)) {
    struct RelationVisitor<'f>(&'f mut dyn FnMut(&NamedTable));

    impl AstVisitor for RelationVisitor<'_> {
        fn pre_visit_relation(&mut self, name: &NamedTable) -> ControlFlow<()> {
            (self.0)(name);
            Continue(())
        }
    }

    let _ = tree.walk(&mut RelationVisitor(each));
}

/// Calls `each` for every expression in the tree, in pre-order, until it returns `Break`.
pub fn walk_expressions(tree: &dyn Walk, each: &mut dyn FnMut(&Expr) -> ControlFlow<()>) {
    struct ExprVisitor<'f>(&'f mut dyn FnMut(&Expr) -> ControlFlow<()>);

    impl AstVisitor for ExprVisitor<'_> {
        fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
            (self.0)(expr)
        }
    }

    let _ = tree.walk(&mut ExprVisitor(each));
}

/// Calls `each` for `root` and every expression in it, in post-order. The nodes that `each` inserts are
/// therefore not visited.
pub fn walk_expressions_mut(root: &mut Expr, each: &mut dyn FnMut(&mut Expr)) {
    struct ExprRewriter<'f>(&'f mut dyn FnMut(&mut Expr));

    impl AstVisitorMut for ExprRewriter<'_> {
        fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
            (self.0)(expr);
            Continue(())
        }
    }

    let _ = root.walk_mut(&mut ExprRewriter(each));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_expression;

    #[test]
    fn expressions_are_read_in_pre_order_until_the_callback_stops() {
        let mut seen = Vec::new();
        walk_expressions(&parse_expression("a + b + c").unwrap(), &mut |expr| {
            seen.push(expr.to_string());
            match expr.to_string() == "b" {
                true => ControlFlow::Break(()),
                false => Continue(()),
            }
        });
        assert_eq!(seen, ["a + b + c", "a + b", "a", "b"]);
    }

    #[test]
    fn expressions_are_modified_in_post_order() {
        let mut seen = Vec::new();
        let mut root = parse_expression("a + b").unwrap();
        walk_expressions_mut(&mut root, &mut |expr| {
            if let Expr::Column(column) = expr {
                column.name.make_ascii_uppercase();
            }
            seen.push(expr.to_string());
        });
        assert_eq!(seen, ["A", "B", "A + B"]);
    }

    #[test]
    fn table_names_are_found_in_nested_queries() {
        let mut seen = Vec::new();
        let root = parse_expression("EXISTS (SELECT 1 FROM t WHERE a IN (SELECT b FROM u))").unwrap();
        walk_relations(&root, &mut |table| seen.push(table.name.to_string()));
        assert_eq!(seen, ["t", "u"]);
    }
}
