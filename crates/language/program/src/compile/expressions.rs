//! Visits the names inside queries and expressions. The visit allocates the slots of NEW and OLD, checks the
//! variables in LIMIT clauses, and collects the program's references.

use std::ops::ControlFlow;

use ilmenite_error::{Error, Result};
use ilmenite_parser::{
    AstVisitor, CASE_OPERAND, CreateTable, Ddl, ExplainTarget, SetExpr, SetItem, ShowFilter, Statement,
    TypeName, Walk, parse_single,
};
use sqlparser::ast as sql;

use super::Compiler;
use crate::instruction::VariableKind;
use crate::references::QualifiedName;

struct NameVisitor<'c> {
    compiler: &'c mut Compiler,
    /// Whether the tree reads a local variable or a column of NEW or OLD.
    reads_slots: bool,
    error: Option<Error>,
}

impl NameVisitor<'_> {
    fn flow(&mut self, result: Result<()>) -> ControlFlow<()> {
        self.error = result.err();
        match self.error {
            Some(_) => ControlFlow::Break(()),
            None => ControlFlow::Continue(()),
        }
    }
}

impl AstVisitor for NameVisitor<'_> {
    fn pre_visit_query(&mut self, query: &sql::Query) -> ControlFlow<()> {
        let limits = match &query.limit_clause {
            Some(sql::LimitClause::LimitOffset { limit, offset, .. }) => {
                [limit.as_ref(), offset.as_ref().map(|offset| &offset.value)]
            }
            Some(sql::LimitClause::OffsetCommaLimit { offset, limit }) => [Some(offset), Some(limit)],
            None => [None, None],
        };
        let checked = limits
            .into_iter()
            .try_for_each(|limit| self.compiler.check_limit(limit));
        self.flow(checked)
    }

    fn pre_visit_relation(&mut self, name: &sql::ObjectName) -> ControlFlow<()> {
        self.compiler.program.names.tables.extend(qualified(name));
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &sql::Expr) -> ControlFlow<()> {
        let is_slot = match expr {
            sql::Expr::Identifier(name) => self.compiler.visit_name(std::slice::from_ref(name)),
            sql::Expr::CompoundIdentifier(parts) => self.compiler.visit_name(parts),
            sql::Expr::Function(function) => {
                self.compiler
                    .program
                    .names
                    .functions
                    .extend(qualified(&function.name));
                Ok(false)
            }
            _ => Ok(false),
        };
        let visited = is_slot.map(|is_slot| self.reads_slots |= is_slot);
        self.flow(visited)
    }
}

impl Compiler {
    /// Visits a syntax tree, and returns whether it reads a slot.
    fn visit(&mut self, tree: &dyn Walk) -> Result<bool> {
        let mut visitor = NameVisitor {
            compiler: self,
            reads_slots: false,
            error: None,
        };
        let _ = tree.walk(&mut visitor);
        visitor.error.map_or(Ok(visitor.reads_slots), Err)
    }

    pub(super) fn visit_expr(&mut self, expr: &sql::Expr) -> Result<()> {
        self.visit(expr).map(drop)
    }

    /// Visits a possibly qualified name in an expression, and returns whether it is a slot.
    fn visit_name(&mut self, parts: &[sql::Ident]) -> Result<bool> {
        let (Some(first), Some(last)) = (parts.first(), parts.last()) else {
            return Ok(false);
        };
        if first.quote_style.is_none() && first.value.starts_with('@') {
            if let Some(name) = first.value.strip_prefix("@@") {
                let scopes = ["GLOBAL", "SESSION", "LOCAL"];
                let has_scope =
                    parts.len() > 1 && scopes.iter().any(|scope| name.eq_ignore_ascii_case(scope));
                let rest = parts[1..].iter().map(|part| part.value.as_str());
                let name: Vec<&str> = std::iter::once(name).chain(rest).skip(has_scope.into()).collect();
                self.program
                    .names
                    .system_variables
                    .insert(name.join(".").to_lowercase());
            }
            return Ok(false);
        }
        match (parts.len(), self.trigger_row(&first.value)) {
            (2, Some(row)) => self.row_column(row, &last.value).map(|_| true),
            (1, _) if last.value == CASE_OPERAND || self.find_variable(&last.value).is_some() => Ok(true),
            _ => {
                self.program.names.columns.insert(last.value.to_lowercase());
                Ok(false)
            }
        }
    }

    /// Checks that a name in LIMIT or OFFSET is a variable of an integer type.
    fn check_limit(&self, limit: Option<&sql::Expr>) -> Result<()> {
        use TypeName::{BigInt, Bool, Int, MediumInt, Serial, SmallInt, TinyInt};
        let Some(sql::Expr::Identifier(name)) = limit else {
            return Ok(());
        };
        let name = &name.value;
        if name.starts_with('@') {
            return Err(Error::syntax(format!("near '{name}' at line 1")));
        }
        match &self.program.variables[self.variable(name)?].kind {
            VariableKind::Parameter(_, declared) | VariableKind::Local(declared)
                if matches!(
                    declared.name,
                    TinyInt | SmallInt | MediumInt | Int | BigInt | Serial | Bool
                ) =>
            {
                Ok(())
            }
            _ => Err(Error::syntax(format!(
                "near '{name}': a variable in LIMIT must have an integer type"
            ))),
        }
    }

    pub(super) fn visit_statement(&mut self, statement: &Statement) -> Result<()> {
        match statement {
            Statement::Query(query) => self.visit_query_or_dml(query),
            Statement::Explain(explain) => match &explain.target {
                ExplainTarget::Query(query) => self.visit(&**query).map(drop),
                _ => Ok(()),
            },
            Statement::Do(values) => values.iter().try_for_each(|value| self.visit_expr(value)),
            Statement::Kill { connection_id, .. } => self.visit_expr(connection_id),
            Statement::Call(call) => {
                let name = (call.name.database.clone(), call.name.name.clone());
                self.program.names.procedures.insert(name);
                call.args.iter().try_for_each(|arg| self.visit_expr(arg))
            }
            Statement::Signal(signal) => signal
                .items
                .iter()
                .try_for_each(|(_, value)| self.visit_expr(value)),
            Statement::GetDiagnostics(get) => get.condition.iter().try_for_each(|at| self.visit_expr(at)),
            Statement::Set(items) => items.iter().try_for_each(|item| self.visit_set_item(item)),
            Statement::Show(show) => match &show.filter {
                Some(ShowFilter::Where(condition)) => self.visit_expr(condition),
                _ => Ok(()),
            },
            Statement::Ddl(ddl) => self.visit_ddl(ddl),
            _ => Ok(()),
        }
    }

    /// Visits the query of a view or of CREATE TABLE … SELECT, which the syntax tree holds as text.
    fn visit_ddl(&mut self, ddl: &Ddl) -> Result<()> {
        let (text, is_view) = match ddl {
            Ddl::CreateTable(CreateTable {
                select: Some(text), ..
            }) => (text, false),
            Ddl::CreateView(view) => (&view.query, true),
            _ => return Ok(()),
        };
        match &parse_single(text.as_bytes(), self.mode)?.statement {
            Statement::QueryInto { .. } if is_view => Err(Error::view_select_clause("INTO")),
            Statement::Query(query) if self.visit(&**query)? && is_view => Err(Error::view_select_variable()),
            _ => Ok(()),
        }
    }

    fn visit_set_item(&mut self, item: &SetItem) -> Result<()> {
        if let SetItem::Variable { name, .. } = item {
            self.program.names.system_variables.insert(name.clone());
        }
        match item {
            SetItem::UserVariable { value, .. }
            | SetItem::Variable {
                value: SetExpr::Expr(value),
                ..
            } => self.visit_expr(value),
            _ => Ok(()),
        }
    }

    fn visit_query_or_dml(&mut self, statement: &sql::Statement) -> Result<()> {
        self.visit(statement)?;
        match statement {
            sql::Statement::Insert(insert) => {
                if let sql::TableObject::TableName(name) = &insert.table {
                    self.program.names.written_tables.extend(qualified(name));
                }
                self.add_columns(&insert.columns);
                self.add_assigned_columns(&insert.assignments);
                if let Some(sql::OnInsert::DuplicateKeyUpdate(assignments)) = &insert.on {
                    self.add_assigned_columns(assignments);
                }
                Ok(())
            }
            sql::Statement::Update(update) => {
                self.add_written_tables(std::slice::from_ref(&update.table));
                self.add_assigned_columns(&update.assignments);
                self.check_limit(update.limit.as_ref())
            }
            sql::Statement::Delete(delete) => {
                let (sql::FromTable::WithFromKeyword(from) | sql::FromTable::WithoutKeyword(from)) =
                    &delete.from;
                self.add_written_tables(delete.using.as_ref().unwrap_or(from));
                self.check_limit(delete.limit.as_ref())
            }
            _ => Ok(()),
        }
    }

    fn add_columns(&mut self, columns: &[sql::ObjectName]) {
        let names = columns.iter().filter_map(|name| name.0.last()?.as_ident());
        let names = names.map(|name| name.value.to_lowercase());
        self.program.names.columns.extend(names);
    }

    fn add_assigned_columns(&mut self, assignments: &[sql::Assignment]) {
        for assignment in assignments {
            match &assignment.target {
                sql::AssignmentTarget::ColumnName(name) => self.add_columns(std::slice::from_ref(name)),
                sql::AssignmentTarget::Tuple(names) => self.add_columns(names),
            }
        }
    }

    fn add_written_tables(&mut self, tables: &[sql::TableWithJoins]) {
        let mut pending: Vec<&sql::TableWithJoins> = tables.iter().collect();
        while let Some(table) = pending.pop() {
            for factor in table
                .joins
                .iter()
                .map(|join| &join.relation)
                .chain([&table.relation])
            {
                match factor {
                    sql::TableFactor::Table { name, .. } => {
                        self.program.names.written_tables.extend(qualified(name))
                    }
                    sql::TableFactor::NestedJoin { table_with_joins, .. } => pending.push(table_with_joins),
                    _ => {}
                }
            }
        }
    }
}

fn qualified(name: &sql::ObjectName) -> Option<QualifiedName> {
    let mut parts = name.0.iter().rev().filter_map(|part| part.as_ident());
    let name = parts.next()?.value.clone();
    Some((parts.next().map(|database| database.value.clone()), name))
}
