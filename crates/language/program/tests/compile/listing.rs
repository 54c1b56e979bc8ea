//! Prints a compiled program. Embedded statements are shown by their digests, which do not depend on
//! comments or spacing.

use std::fmt::Write;

use ilmenite_parser::ConditionValue;
use ilmenite_program::{Op, Program, Scope, VariableKind};

pub(crate) fn listing(program: &Program) -> String {
    let mut out = String::new();
    for (at, scope) in program.scopes.iter().enumerate() {
        let _ = writeln!(out, "scope {at}{}", scope_text(program, scope));
    }
    for (at, cursor) in program.cursors.iter().enumerate() {
        let _ = writeln!(
            out,
            "cursor {at} [{}] {}",
            cursor.scope,
            cursor.query.digest.text()
        );
    }
    for (at, instruction) in program.instructions.iter().enumerate() {
        let _ = write!(out, "{at} [{}] {}", instruction.scope, op_text(&instruction.op));
        if instruction.continue_at != at + 1 {
            let _ = write!(out, "; continue at {}", instruction.continue_at);
        }
        out.push('\n');
    }
    out
}

fn scope_text(program: &Program, scope: &Scope) -> String {
    let mut out = scope
        .parent
        .map(|parent| format!(" in {parent}"))
        .unwrap_or_default();
    for slot in &scope.variables {
        let variable = &program.variables[*slot];
        let prefix = match &variable.kind {
            VariableKind::Parameter(mode, _) => format!("{mode:?} "),
            VariableKind::New => "NEW.".into(),
            VariableKind::Old => "OLD.".into(),
            VariableKind::Local(_) | VariableKind::CaseValue => String::new(),
        };
        let _ = write!(out, ", ${slot} {prefix}{}", variable.name);
    }
    for handler in &scope.handlers {
        let conditions = handler.conditions.iter().map(|condition| match condition {
            ConditionValue::SqlState(state) => state.escape_ascii().to_string(),
            other => format!("{other:?}"),
        });
        let conditions = conditions.collect::<Vec<_>>().join(" ");
        let _ = write!(out, ", on {conditions} run {}", handler.body);
        if let Some(exit) = handler.exit_to {
            let _ = write!(out, " and leave {:?} for {exit}", handler.block);
        }
    }
    out
}

fn op_text(op: &Op) -> String {
    match op {
        Op::Statement(statement) => statement.digest.text().into_owned(),
        Op::SelectInto { query, targets } => format!("{} INTO {targets:?}", query.digest.text()),
        Op::Call { call, targets } => format!("CALL {} {targets:?}", call.name.name),
        Op::Set { slot, value: None } => format!("${slot} := NULL"),
        Op::Set {
            slot,
            value: Some(value),
        } => format!("${slot} := {value}"),
        Op::JumpUnless { condition, to } => format!("Jump({to}) unless {condition}"),
        Op::Return(value) => format!("RETURN {value}"),
        Op::Signal { sql_state, items } => {
            format!("SIGNAL {} with {} items", sql_state.escape_ascii(), items.len())
        }
        Op::Resignal { sql_state, items } => {
            let state = sql_state.unwrap_or(*b"-----");
            format!("RESIGNAL {} with {} items", state.escape_ascii(), items.len())
        }
        Op::GetDiagnostics { stacked, items, .. } => format!("GET stacked={stacked} {items:?}"),
        other => format!("{other:?}"),
    }
}
