//! Compiles the syntax tree of a stored program into instructions, and reports the errors that MySQL reports
//! at CREATE. Tables, columns and routines are not resolved, because they need to exist only at run time.
//!
//! The compiler makes one pass over the tree:
//!
//! - `block` compiles `BEGIN … END` with its declarations, and `control_flow` compiles branches and loops. A
//!   forward jump is emitted without a destination, which is filled in when it becomes known.
//! - `statement` compiles assignments and ordinary SQL statements.
//! - `expressions` visits the names inside queries and expressions.
//! - `names` resolves variables, conditions, cursors and the columns of a trigger's rows.

mod block;
mod control_flow;
mod expressions;
mod names;
mod statement;

use std::collections::HashMap;

use ilmenite_error::{Error, Result};
use ilmenite_parser::{
    BodyStatement, Ddl, LexMode, ParsedStatement, ProgramDdl, ProgramKind, Statement, TableName,
    TriggerEvent, TriggerTiming, parse_single,
};

use crate::instruction::{Instruction, Op, Program, Scope, VariableKind};
use crate::references::References;
use control_flow::Label;
use names::{BlockNames, TriggerRow};

/// The free stack with which a statement is compiled, which suffices for traversing its expressions.
const FREE_STACK_BYTES: usize = 512 << 10;

/// Compiles the body that a statement defines. Returns `None` if the statement has no body.
pub fn compile(ddl: &ProgramDdl) -> Result<Option<Program>> {
    let Some(body) = ddl.body() else {
        return Ok(None);
    };
    let mut compiler = Compiler::new(ProgramKind::Event);
    match ddl {
        ProgramDdl::CreateRoutine(routine) => {
            compiler.kind = routine.kind();
            for parameter in &routine.parameters {
                let kind = VariableKind::Parameter(parameter.mode, parameter.data_type.clone());
                let slot = compiler.add_variable(&parameter.name, kind);
                if !compiler.make_visible(slot) {
                    return Err(Error::duplicate_parameter(&parameter.name));
                }
            }
        }
        ProgramDdl::CreateTrigger(trigger) => {
            compiler.kind = ProgramKind::Trigger;
            compiler.trigger = Some((trigger.timing, trigger.event));
        }
        _ => {}
    }
    compiler.statement(&body.statement)?;
    let Compiler { program, kind, .. } = compiler;
    if matches!(kind, ProgramKind::Function | ProgramKind::Trigger) {
        program.effects.check_in_function_or_trigger(kind)?;
    }
    let returns = |instruction: &Instruction| matches!(instruction.op, Op::Return(_));
    match ddl {
        ProgramDdl::CreateRoutine(function)
            if kind == ProgramKind::Function && !program.instructions.iter().any(returns) =>
        {
            let TableName { database, name } = &function.name;
            Err(Error::function_without_return(match database {
                Some(database) => format!("{database}.{name}"),
                None => name.clone(),
            }))
        }
        _ => Ok(Some(program)),
    }
}

/// Parses and compiles the CREATE statement of a stored program.
pub fn compile_definition(create_statement: &str, mode: LexMode) -> Result<Program> {
    let parsed = parse_single(create_statement.as_bytes(), mode)?;
    program_of(&parsed)?
        .ok_or_else(|| Error::bug("the definition of a stored program is not a CREATE statement"))
}

/// Returns the names that a definition uses. It is the CREATE statement of a stored program or a view, or a view's
/// query.
pub fn references_of(definition: &str, mode: LexMode) -> Result<References> {
    let parsed = parse_single(definition.as_bytes(), mode)?;
    if let Some(program) = program_of(&parsed)? {
        return Ok(program.references());
    }
    let mut compiler = Compiler::new(ProgramKind::Procedure);
    compiler.visit_statement(&parsed.statement)?;
    Ok(compiler.program.references())
}

fn program_of(parsed: &ParsedStatement) -> Result<Option<Program>> {
    if let Statement::Ddl(ddl) = &parsed.statement
        && let Ddl::Program(definition) = &**ddl
    {
        return compile(definition);
    }
    Ok(None)
}

/// Compiles SIGNAL, RESIGNAL or GET DIAGNOSTICS outside a stored program.
pub fn compile_statement(statement: &ParsedStatement) -> Result<Program> {
    let mut compiler = Compiler::new(ProgramKind::Procedure);
    let op = compiler.own_instruction(&statement.statement)?;
    compiler.emit(op.ok_or_else(|| Error::bug("the statement has no instruction of its own"))?);
    Ok(compiler.program)
}

struct Compiler {
    program: Program,
    kind: ProgramKind,
    trigger: Option<(TriggerTiming, TriggerEvent)>,
    /// The scope of the next instruction.
    scope: usize,
    /// The declarations of each enclosing block, innermost last. The first entry has the parameters.
    blocks: Vec<BlockNames>,
    /// The enclosing labels that the next statement may name, innermost last.
    labels: Vec<Label>,
    /// The slots of the columns of NEW and OLD, by lowercase name.
    row_columns: HashMap<(TriggerRow, String), usize>,
    /// The memory for the ENUM and SET members in the types of the local variables so far.
    member_bytes: usize,
}

impl Compiler {
    fn new(kind: ProgramKind) -> Self {
        Compiler {
            program: Program {
                scopes: vec![Scope::default()],
                ..Program::default()
            },
            kind,
            trigger: None,
            scope: 0,
            blocks: vec![BlockNames::default()],
            labels: Vec::new(),
            row_columns: HashMap::new(),
            member_bytes: 0,
        }
    }

    /// Returns the index of the next instruction.
    fn here(&self) -> usize {
        self.program.instructions.len()
    }

    /// Appends an instruction and returns its index.
    fn emit(&mut self, op: Op) -> usize {
        let at = self.here();
        self.program.instructions.push(Instruction {
            op,
            scope: self.scope,
            continue_at: at + 1,
        });
        at
    }

    /// Makes the jump at index `jump` lead to the next instruction.
    fn land(&mut self, jump: usize) {
        let here = self.here();
        if let Op::Jump(to) | Op::JumpUnless { to, .. } = &mut self.program.instructions[jump].op {
            *to = here;
        }
    }

    /// Makes a new child of the current scope the current scope.
    fn open_scope(&mut self) {
        self.program.scopes.push(Scope {
            parent: Some(self.scope),
            ..Scope::default()
        });
        self.scope = self.program.scopes.len() - 1;
    }

    fn statements(&mut self, statements: &[BodyStatement]) -> Result<()> {
        statements
            .iter()
            .try_for_each(|statement| self.statement(statement))
    }

    /// Compiles one statement. The parser has bounded the depth of this recursion.
    fn statement(&mut self, statement: &BodyStatement) -> Result<()> {
        stacker::maybe_grow(FREE_STACK_BYTES, 4 * FREE_STACK_BYTES, || match statement {
            BodyStatement::Sql(parsed) => self.sql_statement(parsed),
            BodyStatement::SelectInto { query, targets } => self.select_into(query, targets),
            BodyStatement::Set(assignments) => assignments.iter().try_for_each(|one| self.assignment(one)),
            BodyStatement::Block {
                label,
                declarations,
                statements,
            } => self.block(label.as_deref(), declarations, statements),
            BodyStatement::If { branches, otherwise } => self.if_statement(branches, otherwise),
            BodyStatement::Case {
                operand,
                branches,
                otherwise,
            } => self.case_statement(operand.as_ref(), branches, otherwise),
            BodyStatement::Loop {
                label,
                test,
                statements,
            } => self.repetition(label.as_deref(), test, statements),
            BodyStatement::Leave(label) => self.leave(label),
            BodyStatement::Iterate(label) => self.iterate(label),
            BodyStatement::Return(value) => self.return_statement(value),
            BodyStatement::Open(cursor) => self.on_cursor(cursor, Op::Open),
            BodyStatement::Close(cursor) => self.on_cursor(cursor, Op::Close),
            BodyStatement::Fetch { cursor, variables } => self.fetch(cursor, variables),
        })
    }
}
