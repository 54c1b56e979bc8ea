//! Traverses sqlparser's syntax trees with dynamically dispatched visitors.
//!
//! sqlparser's traversal is generic over the visitor, and any subtree can contain a whole statement. Each
//! visitor type would therefore compile the traversal of every node type again. This module has the only two
//! implementations of sqlparser's visitor traits, and they forward to [`AstVisitor`] and [`AstVisitorMut`].
//! The functions that start a traversal must be neither generic nor inlined, or else the calling crate would
//! compile its own copy.

use std::ops::ControlFlow;

use sqlparser::ast::{
    self as sql, Expr, ObjectName, Query, Select, Statement, TableFactor, Visit, VisitMut, Visitor,
    VisitorMut,
};

/// Defines a visitor trait with the given hooks, and an adapter that forwards sqlparser's hooks of the same
/// names to it.
macro_rules! visitor {
    (
        $(#[$doc:meta])*
        $vis:vis trait $name:ident, $adapter:ident: $adapted:ident { $($hook:ident($node:ty);)* }
    ) => {
        $(#[$doc])*
        $vis trait $name {
            $(fn $hook(&mut self, _node: $node) -> ControlFlow<()> {
                ControlFlow::Continue(())
            })*
        }

        struct $adapter<'v>(&'v mut dyn $name);

        impl $adapted for $adapter<'_> {
            type Break = ();

            $(fn $hook(&mut self, node: $node) -> ControlFlow<()> {
                self.0.$hook(node)
            })*
        }
    };
}

visitor! {
    /// The hooks of a read-only traversal. A `pre_` hook runs before the node's children, and a `post_` hook
    /// runs after them. A hook that returns `Break` ends the whole traversal.
    pub trait AstVisitor, Adapter: Visitor {
        pre_visit_query(&Query);
        post_visit_query(&Query);
        pre_visit_table_factor(&TableFactor);
        post_visit_table_factor(&TableFactor);
        pre_visit_relation(&ObjectName);
        pre_visit_expr(&Expr);
        post_visit_expr(&Expr);
    }
}

visitor! {
    /// The hooks of a traversal that modifies the tree. They run in the same order as in [`AstVisitor`].
    pub(crate) trait AstVisitorMut, AdapterMut: VisitorMut {
        pre_visit_statement(&mut Statement);
        pre_visit_query(&mut Query);
        pre_visit_select(&mut Select);
        pre_visit_table_factor(&mut TableFactor);
        pre_visit_expr(&mut Expr);
        post_visit_expr(&mut Expr);
    }
}

/// A syntax tree node at which a read-only traversal can start.
pub trait Walk {
    /// Traverses the node and its descendants depth-first. Returns `Break` if the visitor stopped early.
    fn walk(&self, visitor: &mut dyn AstVisitor) -> ControlFlow<()>;
}

/// A syntax tree node at which a modifying traversal can start.
pub(crate) trait WalkMut {
    /// Traverses the node and its descendants depth-first. Returns `Break` if the visitor stopped early.
    fn walk_mut(&mut self, visitor: &mut dyn AstVisitorMut) -> ControlFlow<()>;
}

macro_rules! impl_walk {
    ($($root:ty),*) => {$(
        impl Walk for $root {
            #[inline(never)]
            fn walk(&self, visitor: &mut dyn AstVisitor) -> ControlFlow<()> {
                Visit::visit(self, &mut Adapter(visitor))
            }
        }
    )*};
}

macro_rules! impl_walk_mut {
    ($($root:ty),*) => {$(
        impl WalkMut for $root {
            #[inline(never)]
            fn walk_mut(&mut self, visitor: &mut dyn AstVisitorMut) -> ControlFlow<()> {
                VisitMut::visit(self, &mut AdapterMut(visitor))
            }
        }
    )*};
}

impl_walk!(Statement, Query, Select, Expr, sql::SetExpr, sql::SelectItem);
impl_walk!(sql::Update, sql::Delete, sql::TableObject, Option<sql::OnInsert>);
impl_walk_mut!(Statement, Box<Query>, Expr);

/// Calls `each` for every table name in the tree.
pub fn walk_relations(tree: &dyn Walk, each: &mut dyn FnMut(&ObjectName)) {
    struct RelationVisitor<'f>(&'f mut dyn FnMut(&ObjectName));

    impl AstVisitor for RelationVisitor<'_> {
        fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<()> {
            (self.0)(name);
            ControlFlow::Continue(())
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
            ControlFlow::Continue(())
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
                false => ControlFlow::Continue(()),
            }
        });
        assert_eq!(seen, ["a + b + c", "a + b", "a", "b"]);
    }

    #[test]
    fn expressions_are_modified_in_post_order() {
        let mut seen = Vec::new();
        let mut root = parse_expression("a + b").unwrap();
        walk_expressions_mut(&mut root, &mut |expr| {
            if let Expr::Identifier(name) = expr {
                name.value.make_ascii_uppercase();
            }
            seen.push(expr.to_string());
        });
        assert_eq!(seen, ["A", "B", "A + B"]);
    }

    #[test]
    fn table_names_are_found_in_nested_queries() {
        let mut seen = Vec::new();
        let root = parse_expression("EXISTS (SELECT 1 FROM t WHERE a IN (SELECT b FROM u))").unwrap();
        walk_relations(&root, &mut |name| seen.push(name.to_string()));
        assert_eq!(seen, ["t", "u"]);
    }
}
