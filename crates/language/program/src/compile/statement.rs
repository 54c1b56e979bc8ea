//! Compiles assignments, and the statements that are also valid outside a program.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_parser::{
    BodyAssignment, ConditionValue, Ddl, Maintenance, ParsedStatement, ProgramDdl, ProgramKind, SetExpr,
    SetItem, Signal, SignalCondition, Statement, VariableName, sql,
};

use super::Compiler;
use crate::instruction::{Op, Target};

impl Compiler {
    pub(super) fn sql_statement(&mut self, parsed: &Arc<ParsedStatement>) -> Result<()> {
        check_allowed(&parsed.statement)?;
        self.program.effects.add(&parsed.statement);
        self.visit_statement(&parsed.statement)?;
        let op = self.own_instruction(&parsed.statement)?;
        self.emit(op.unwrap_or_else(|| Op::Statement(parsed.clone())));
        Ok(())
    }

    /// Returns the instruction for a statement that the interpreter runs itself, and `None` for the others.
    pub(super) fn own_instruction(&mut self, statement: &Statement) -> Result<Option<Op>> {
        Ok(Some(match statement {
            Statement::Call(call) => Op::Call {
                call: call.clone(),
                targets: call.args.iter().map(|arg| self.argument_target(arg)).collect(),
            },
            Statement::Signal(signal) => self.signal(signal)?,
            Statement::GetDiagnostics(get) => {
                let items = get.items.iter();
                let items = items.map(|(name, item)| Ok((self.target(name)?, *item)));
                Op::GetDiagnostics {
                    stacked: get.stacked,
                    condition: get.condition.clone().map(Arc::new),
                    items: items.collect::<Result<_>>()?,
                }
            }
            _ => return Ok(None),
        }))
    }

    /// Returns the variable that an OUT parameter would assign to, if the argument is such a variable.
    fn argument_target(&mut self, argument: &sql::Expr) -> Option<Target> {
        match argument.without_parentheses() {
            sql::Expr::UserVariable(name) => Some(Target::User(name.to_lowercase())),
            sql::Expr::Column(column) if column.table.is_none() => {
                self.find_variable(&column.name).map(Target::Slot)
            }
            sql::Expr::Column(column) => {
                let row = self.row_of(column)?;
                self.writable_row_column(row, &column.name).ok().map(Target::Slot)
            }
            _ => None,
        }
    }

    fn signal(&self, signal: &Signal) -> Result<Op> {
        let sql_state = match &signal.condition {
            None => None,
            Some(SignalCondition::SqlState(state)) => Some(*state),
            Some(SignalCondition::Named(name)) => match self.condition(name)? {
                ConditionValue::SqlState(state) => Some(state),
                _ => return Err(Error::signal_needs_sql_state()),
            },
        };
        let items = signal.items.clone();
        Ok(match sql_state {
            Some(sql_state) if !signal.resignal => Op::Signal { sql_state, items },
            _ => Op::Resignal { sql_state, items },
        })
    }

    pub(super) fn select_into(
        &mut self,
        query: &Arc<ParsedStatement>,
        targets: &[VariableName],
    ) -> Result<()> {
        self.visit_statement(&query.statement)?;
        let targets = targets.iter().map(|name| self.target(name));
        let targets = targets.collect::<Result<_>>()?;
        let query = query.clone();
        self.emit(Op::SelectInto { query, targets });
        Ok(())
    }

    pub(super) fn assignment(&mut self, assignment: &BodyAssignment) -> Result<()> {
        let parsed = &assignment.statement;
        let Statement::Set(items) = &parsed.statement else {
            return Err(Error::bug("an assignment is not a SET statement"));
        };
        let [SetItem::Variable { value, .. }] = &items[..] else {
            return self.sql_statement(parsed);
        };
        let slot = match &assignment.target {
            Some((None, name)) => self.find_variable(name),
            Some((Some(qualifier), column)) => match self.trigger_row(qualifier) {
                Some(row) => Some(self.writable_row_column(row, column)?),
                None => None,
            },
            None => None,
        };
        let Some(slot) = slot else {
            return self.sql_statement(parsed);
        };
        let value = self.assigned_value(value)?;
        self.visit_expr(&value)?;
        let value = Some(value);
        self.emit(Op::Set { slot, value });
        Ok(())
    }

    /// Returns the expression that is assigned to a local variable or a column of NEW.
    fn assigned_value(&self, value: &SetExpr) -> Result<Arc<sql::Expr>> {
        Ok(Arc::new(match value {
            SetExpr::Default => return Err(Error::syntax("near 'DEFAULT' at line 1")),
            SetExpr::Word(word) if word.eq_ignore_ascii_case("ON") && self.find_variable(word).is_none() => {
                sql::Expr::string("ON")
            }
            SetExpr::Word(word) => sql::Expr::column(word),
            SetExpr::Expr(expr) => sql::deep_clone::<sql::Expr>(expr),
        }))
    }
}

/// Fails for a statement that no stored program may contain. The parser has refused nested definitions.
fn check_allowed(statement: &Statement) -> Result<()> {
    let refused = match statement {
        Statement::Use(_) => "USE",
        Statement::LockTables(_) => "LOCK",
        Statement::UnlockTables => "UNLOCK",
        Statement::LoadData(_) => "LOAD DATA",
        Statement::Maintain {
            kind: Maintenance::Check,
            ..
        } => "CHECK",
        Statement::Ddl(ddl) => match &**ddl {
            Ddl::CreateView(view) if view.alter => "ALTER VIEW",
            Ddl::Program(ProgramDdl::AlterRoutine { kind, .. } | ProgramDdl::Drop { kind, .. })
                if matches!(kind, ProgramKind::Procedure | ProgramKind::Function) =>
            {
                return Err(Error::nested_routine_change(kind.as_str()));
            }
            _ => return Ok(()),
        },
        _ => return Ok(()),
    };
    Err(Error::not_allowed_in_stored_program(refused))
}
