//! Compiles `BEGIN … END` and its declarations.
//!
//! A block's instructions have this order: the initial values of its variables, the reset of its cursors, a
//! jump over its handlers' bodies, those bodies, its statements, and the reset of its cursors again.

use std::collections::HashSet;
use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_parser::{
    BodyStatement, ConditionValue, DataType, Declaration, HandlerCondition, ParsedStatement, sql,
};

use super::Compiler;
use super::names::BlockNames;
use crate::instruction::{Cursor, Handler, Op, VariableKind};

/// The maximum memory for the members of ENUM and SET types in a program. Each variable has a copy of its
/// type, so one DECLARE with many names could otherwise take memory that is quadratic in its length.
const MAX_MEMBER_BYTES: usize = 16 << 20;

/// The state of a block whose declarations are being compiled.
#[derive(Default)]
struct OpenBlock {
    /// The scope around the block.
    outer_scope: usize,
    cursors: Vec<usize>,
    /// The handlers, whose `exit_to` and `block` are completed at the end of the block.
    handlers: Vec<Handler>,
    handled: HashSet<ConditionValue>,
    /// The index of the jump over the handlers' bodies.
    jump: Option<usize>,
}

impl Compiler {
    pub(super) fn block(
        &mut self,
        label: Option<&str>,
        declarations: &[Declaration],
        statements: &[BodyStatement],
    ) -> Result<()> {
        let mut block = OpenBlock {
            outer_scope: self.scope,
            ..OpenBlock::default()
        };
        self.open_label(label, None)?;
        self.blocks.push(BlockNames::default());
        for declaration in declarations {
            self.declaration(declaration, &mut block)?;
        }
        if let Some(jump) = block.jump {
            self.land(jump);
            self.open_scope();
        }
        let handler_scope = self.scope;
        self.statements(statements)?;
        self.close_label();
        // The range starts after the jump, because the block's first instruction may also be the first of an
        // enclosing handler's body.
        let (start, end) = (block.jump.map_or(0, |jump| jump + 1), self.here());
        for mut handler in block.handlers {
            handler.exit_to = handler.exit_to.map(|_| end);
            handler.block = start..end;
            self.program.scopes[handler_scope].handlers.push(handler);
        }
        self.blocks.pop();
        self.scope = block.outer_scope;
        for cursor in block.cursors {
            self.emit(Op::ResetCursor(cursor));
        }
        Ok(())
    }

    fn declaration(&mut self, declaration: &Declaration, block: &mut OpenBlock) -> Result<()> {
        let has_handlers = !block.handlers.is_empty();
        match declaration {
            Declaration::Variables { .. } | Declaration::Condition { .. }
                if has_handlers || !block.cursors.is_empty() =>
            {
                Err(Error::variable_after_cursor_or_handler())
            }
            Declaration::Cursor { .. } if has_handlers => Err(Error::cursor_after_handler()),
            Declaration::Variables {
                names,
                data_type,
                default,
            } => self.declare_variables(names, data_type, default.as_ref(), block),
            Declaration::Condition { name, value } => {
                match self.block_names().conditions.insert(name.to_lowercase(), *value) {
                    Some(_) => Err(Error::duplicate_condition(name)),
                    None => Ok(()),
                }
            }
            Declaration::Cursor { name, query } => self.declare_cursor(name, query, block),
            Declaration::Handler {
                exits,
                conditions,
                body,
            } => self.declare_handler(*exits, conditions, body, block),
        }
    }

    fn declare_variables(
        &mut self,
        names: &[String],
        data_type: &DataType,
        default: Option<&Arc<sql::Expr>>,
        block: &OpenBlock,
    ) -> Result<()> {
        if let Some(default) = default {
            self.visit_expr(default)?;
        }
        let members = data_type.members.iter();
        self.member_bytes += names.len()
            * members
                .map(|member| size_of::<String>() + member.len())
                .sum::<usize>();
        if self.member_bytes > MAX_MEMBER_BYTES {
            let what = "more than 16 MiB of ENUM and SET members in the variables of a stored program";
            return Err(Error::not_supported_yet(what));
        }
        let first = self.program.variables.len();
        for name in names {
            let slot = self.add_variable(name, VariableKind::Local(data_type.clone()));
            let value = default.cloned();
            self.emit(Op::Set { slot, value });
        }
        // The default value must see neither these variables nor later ones. If it is a literal, they can
        // share a scope with the earlier ones, which keeps the chain of scopes short.
        let has_names = default.is_some_and(|default| !matches!(**default, sql::Expr::Literal(_)));
        if has_names || self.scope == block.outer_scope {
            self.open_scope();
        }
        for (slot, name) in (first..).zip(names) {
            if !self.make_visible(slot) {
                return Err(Error::duplicate_variable(name));
            }
        }
        Ok(())
    }

    fn declare_cursor(
        &mut self,
        name: &str,
        query: &Arc<ParsedStatement>,
        block: &mut OpenBlock,
    ) -> Result<()> {
        self.visit_statement(&query.statement)?;
        let cursor = self.program.cursors.len();
        if self
            .block_names()
            .cursors
            .insert(name.to_lowercase(), cursor)
            .is_some()
        {
            return Err(Error::duplicate_cursor(name));
        }
        self.program.cursors.push(Cursor {
            query: query.clone(),
            scope: self.scope,
        });
        block.cursors.push(cursor);
        self.emit(Op::ResetCursor(cursor));
        Ok(())
    }

    fn declare_handler(
        &mut self,
        exits: bool,
        conditions: &[HandlerCondition],
        body: &BodyStatement,
        block: &mut OpenBlock,
    ) -> Result<()> {
        let mut values = Vec::with_capacity(conditions.len());
        for condition in conditions {
            let value = match condition {
                HandlerCondition::Value(value) => *value,
                HandlerCondition::Named(name) => self.condition(name)?,
            };
            if !block.handled.insert(value) {
                return Err(Error::duplicate_handler());
            }
            values.push(value);
        }
        if block.jump.is_none() {
            block.jump = Some(self.emit(Op::Jump(0)));
        }
        block.handlers.push(Handler {
            conditions: values,
            body: self.here(),
            exit_to: exits.then_some(0),
            block: 0..0,
        });
        // A handler cannot jump out of its body, so the labels around it are hidden.
        let labels = std::mem::take(&mut self.labels);
        self.statement(body)?;
        self.labels = labels;
        self.emit(Op::HandlerReturn);
        Ok(())
    }

    pub(super) fn on_cursor(&mut self, name: &str, op: fn(usize) -> Op) -> Result<()> {
        self.emit(op(self.cursor(name)?));
        Ok(())
    }

    pub(super) fn fetch(&mut self, cursor: &str, variables: &[String]) -> Result<()> {
        let cursor = self.cursor(cursor)?;
        let slots = variables.iter().map(|name| self.variable(name));
        let slots = slots.collect::<Result<_>>()?;
        self.emit(Op::Fetch { cursor, slots });
        Ok(())
    }
}
