//! Visits the names inside queries and expressions. The visit allocates the slots of NEW and OLD, checks the
//! variables in LIMIT clauses, and collects the program's references.

use std::ops::ControlFlow;

use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::{self, AstVisitor, Walk};
use ilmenite_parser::{
    CASE_OPERAND, CreateTable, Ddl, ExplainTarget, SetExpr, SetItem, ShowFilter, Statement, TableName,
    TypeName,
};

use super::Compiler;
use super::names::TriggerRow;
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
        let limits = query.limit.iter();
        let mut values = limits.flat_map(|limit| [Some(&limit.count), limit.offset.as_ref()]);
        let checked = values.try_for_each(|value| self.compiler.check_limit(value));
        self.flow(checked)
    }

    fn pre_visit_relation(&mut self, table: &sql::NamedTable) -> ControlFlow<()> {
        self.compiler.program.names.tables.insert(qualified(&table.name));
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &sql::Expr) -> ControlFlow<()> {
        let names = &mut self.compiler.program.names;
        if let sql::Expr::Function(call) = expr {
            names.functions.insert((call.database.clone(), call.name.clone()));
        } else if let sql::Expr::SystemVariable { name, .. } = expr {
            names.system_variables.insert(name.to_lowercase());
        }
        ControlFlow::Continue(())
    }

    fn visit_column(&mut self, column: &sql::ColumnRef) -> ControlFlow<()> {
        let is_slot = self.compiler.visit_name(column);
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
    fn visit_name(&mut self, column: &sql::ColumnRef) -> Result<bool> {
        let name = &column.name;
        match (&column.table, self.row_of(column)) {
            (_, Some(row)) => self.row_column(row, name).map(|_| true),
            (None, _) if name == CASE_OPERAND || self.find_variable(name).is_some() => Ok(true),
            _ => {
                self.program.names.columns.insert(name.to_lowercase());
                Ok(false)
            }
        }
    }

    /// Returns the trigger's row to which a name such as `NEW.a` refers.
    pub(super) fn row_of(&self, column: &sql::ColumnRef) -> Option<TriggerRow> {
        self.trigger_row(column.table.as_ref().filter(|_| column.database.is_none())?)
    }

    /// Checks that a name in LIMIT or OFFSET is a variable of an integer type.
    fn check_limit(&self, limit: Option<&sql::Expr>) -> Result<()> {
        use TypeName::{BigInt, Bool, Int, MediumInt, Serial, SmallInt, TinyInt};
        let Some(sql::Expr::Column(column)) = limit else {
            return Ok(());
        };
        let name = &column.name;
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

    /// Visits the query of a view or of CREATE TABLE … SELECT.
    fn visit_ddl(&mut self, ddl: &Ddl) -> Result<()> {
        match ddl {
            Ddl::CreateTable(CreateTable {
                select: Some(select), ..
            }) => self.visit(select.query()).map(drop),
            Ddl::CreateView(view) if self.visit(view.query.query())? => Err(Error::view_select_variable()),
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
                self.program
                    .names
                    .written_tables
                    .insert(qualified(&insert.table.name));
                self.add_columns(insert.columns.iter());
                self.add_columns(insert.on_duplicate.iter().map(|set| &set.column));
                Ok(())
            }
            sql::Statement::Update(update) => {
                self.add_written_tables(&update.tables);
                self.add_columns(update.assignments.iter().map(|set| &set.column));
                self.check_limit(update.limit.as_ref())
            }
            sql::Statement::Delete(delete) => {
                self.add_written_tables(&delete.tables);
                self.check_limit(delete.limit.as_ref())
            }
            sql::Statement::Query(_) => Ok(()),
        }
    }

    fn add_columns<'c>(&mut self, columns: impl Iterator<Item = &'c sql::ColumnRef>) {
        let names = columns.map(|column| column.name.to_lowercase());
        self.program.names.columns.extend(names);
    }

    fn add_written_tables(&mut self, tables: &[sql::TableRef]) {
        let names = sql::TableRef::named_tables(tables).map(|table| qualified(&table.name));
        self.program.names.written_tables.extend(names);
    }
}

fn qualified(name: &TableName) -> QualifiedName {
    (name.database.clone(), name.name.clone())
}
