//! Compiles IF, CASE, loops, LEAVE, ITERATE and RETURN into jumps.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_parser::{BodyStatement, Branch, CASE_OPERAND, LoopTest, ProgramKind, sql};

use super::Compiler;
use crate::instruction::{Op, VariableKind};

/// An enclosing block or loop.
pub(super) struct Label {
    /// The label in lowercase, if there is one.
    name: Option<String>,
    /// The index of a loop's first instruction. It is `None` for a block.
    loop_start: Option<usize>,
    /// The jumps of LEAVE statements, which lead to the end.
    leaves: Vec<usize>,
}

/// The instructions of an IF, CASE or loop that refer to the end of the statement.
#[derive(Default)]
struct Exits {
    jumps: Vec<usize>,
    /// The instructions that evaluate a test. After an error in one, a CONTINUE handler resumes at the end.
    tests: Vec<usize>,
}

impl Compiler {
    pub(super) fn open_label(&mut self, name: Option<&str>, loop_start: Option<usize>) -> Result<()> {
        if let Some(name) = name.filter(|name| self.find_label(name).is_some()) {
            return Err(Error::duplicate_label(name));
        }
        self.labels.push(Label {
            name: name.map(str::to_lowercase),
            loop_start,
            leaves: Vec::new(),
        });
        Ok(())
    }

    pub(super) fn close_label(&mut self) {
        for jump in self.labels.pop().into_iter().flat_map(|label| label.leaves) {
            self.land(jump);
        }
    }

    fn find_label(&self, name: &str) -> Option<usize> {
        let name = Some(name.to_lowercase());
        self.labels.iter().position(|label| label.name == name)
    }

    pub(super) fn leave(&mut self, name: &str) -> Result<()> {
        let label = self.find_label(name);
        let label = label.ok_or_else(|| Error::unknown_label("LEAVE", name))?;
        let jump = self.emit(Op::Jump(0));
        self.labels[label].leaves.push(jump);
        Ok(())
    }

    pub(super) fn iterate(&mut self, name: &str) -> Result<()> {
        let start = self.find_label(name).and_then(|at| self.labels[at].loop_start);
        self.emit(Op::Jump(
            start.ok_or_else(|| Error::unknown_label("ITERATE", name))?,
        ));
        Ok(())
    }

    pub(super) fn return_statement(&mut self, value: &Arc<sql::Expr>) -> Result<()> {
        if self.kind != ProgramKind::Function {
            return Err(Error::return_outside_function());
        }
        self.visit_expr(value)?;
        self.emit(Op::Return(value.clone()));
        Ok(())
    }

    /// Emits a jump to `to` that is taken unless the condition is true, and returns its index.
    fn test(&mut self, condition: &Arc<sql::Expr>, to: usize, exits: &mut Exits) -> Result<usize> {
        self.visit_expr(condition)?;
        let condition = condition.clone();
        let test = self.emit(Op::JumpUnless { condition, to });
        exits.tests.push(test);
        Ok(test)
    }

    fn end_statement(&mut self, exits: Exits) {
        let end = self.here();
        for jump in exits.jumps {
            self.land(jump);
        }
        for test in exits.tests {
            self.program.instructions[test].continue_at = end;
        }
    }

    /// Compiles the branches of an IF or CASE, whose tests are evaluated in `test_scope`.
    fn branches(&mut self, branches: &[Branch], test_scope: usize, exits: &mut Exits) -> Result<()> {
        for branch in branches {
            let test = self.test(&branch.test, 0, exits)?;
            self.program.instructions[test].scope = test_scope;
            self.statements(&branch.statements)?;
            exits.jumps.push(self.emit(Op::Jump(0)));
            self.land(test);
        }
        Ok(())
    }

    pub(super) fn if_statement(&mut self, branches: &[Branch], otherwise: &[BodyStatement]) -> Result<()> {
        let mut exits = Exits::default();
        self.branches(branches, self.scope, &mut exits)?;
        self.statements(otherwise)?;
        self.end_statement(exits);
        Ok(())
    }

    pub(super) fn case_statement(
        &mut self,
        operand: Option<&Arc<sql::Expr>>,
        branches: &[Branch],
        otherwise: &[BodyStatement],
    ) -> Result<()> {
        let mut exits = Exits::default();
        let outer_scope = self.scope;
        if let Some(operand) = operand {
            self.visit_expr(operand)?;
            let slot = self.add_variable(CASE_OPERAND, VariableKind::CaseValue);
            let value = Some(operand.clone());
            exits.tests.push(self.emit(Op::Set { slot, value }));
            self.open_scope();
            self.program.scopes[self.scope].variables.push(slot);
        }
        let test_scope = std::mem::replace(&mut self.scope, outer_scope);
        self.branches(branches, test_scope, &mut exits)?;
        if otherwise.is_empty() {
            self.emit(Op::CaseNotFound);
        }
        self.statements(otherwise)?;
        self.end_statement(exits);
        Ok(())
    }

    pub(super) fn repetition(
        &mut self,
        label: Option<&str>,
        test: &LoopTest,
        statements: &[BodyStatement],
    ) -> Result<()> {
        let (start, mut exits) = (self.here(), Exits::default());
        self.open_label(label, Some(start))?;
        if let LoopTest::While(condition) = test {
            let test = self.test(condition, 0, &mut exits)?;
            exits.jumps.push(test);
        }
        self.statements(statements)?;
        match test {
            LoopTest::Until(condition) => self.test(condition, start, &mut exits)?,
            _ => self.emit(Op::Jump(start)),
        };
        self.close_label();
        self.end_statement(exits);
        Ok(())
    }
}
