//! The values and types of user and system variables as expressions see them.

use std::collections::HashMap;
use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{UserVariable, Variables};
use ilmenite_plan::UsedVariables;
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};
use ilmenite_vars::{Globals, Scope, SessionVars, VariableKind, find};
use parking_lot::Mutex;

/// The user variables (`@x`) and system variables (`@@x`) visible during one statement.
pub(crate) struct StatementVariables {
    pub user: Arc<Mutex<HashMap<String, UserVariable>>>,
    /// The values of the system variables that the statement references, which are fixed while it runs.
    pub system: HashMap<(String, bool), Datum>,
}

impl Variables for StatementVariables {
    fn user_variable(&self, name: &str) -> Datum {
        let variables = self.user.lock();
        variables
            .get(name)
            .map_or(Datum::Null, |variable| variable.value.clone())
    }

    fn set_user_variable(&self, name: &str, variable: UserVariable) -> Result<()> {
        self.user.lock().insert(name.to_owned(), variable);
        Ok(())
    }

    fn system_variable(&self, name: &str, global: bool) -> Result<Datum> {
        self.system
            .get(&(name.to_owned(), global))
            .cloned()
            .ok_or_else(|| {
                Error::bug(format!(
                    "system variable {name} was not loaded before the statement started"
                ))
            })
    }
}

/// Returns the variables for expressions that run outside any session. No user variable is set, and the
/// `used` system variables have their values in `vars`.
pub(crate) fn variables_without_session(
    vars: &SessionVars,
    globals: &Globals,
    used: &UsedVariables,
) -> Result<Arc<dyn Variables>> {
    let mut system = HashMap::new();
    for (name, global) in &used.system {
        let scope = if *global { Scope::Global } else { Scope::Any };
        let value = variable_datum(find(name)?.1.kind, &vars.get(globals, name, scope)?);
        system.insert((name.clone(), *global), value);
    }
    Ok(Arc::new(StatementVariables {
        user: Arc::default(),
        system,
    }))
}

/// Converts a system variable's text to the value that `SELECT @@x` returns.
pub(crate) fn variable_datum(kind: VariableKind, text: &str) -> Datum {
    let bytes = || Datum::Bytes(text.to_owned().into_bytes().into());
    match kind {
        VariableKind::Bool => match text {
            "ON" => Datum::Int(1),
            "OFF" => Datum::Int(0),
            _ => bytes(),
        },
        VariableKind::Int { .. } => text.parse().map_or_else(|_| bytes(), Datum::Int),
        VariableKind::UInt { .. } | VariableKind::UIntOrMinusOne { .. } | VariableKind::Bytes { .. } => {
            text.parse().map_or_else(|_| bytes(), Datum::UInt)
        }
        VariableKind::Double { .. } => text.parse().map_or_else(|_| bytes(), Datum::Double),
        VariableKind::Charset { nullable: true }
        | VariableKind::StopwordTable
        | VariableKind::OptionalText
            if text.is_empty() =>
        {
            Datum::Null
        }
        _ => bytes(),
    }
}

/// Returns the type of a system variable in expressions, or error 1193 if the variable does not exist.
pub(crate) fn variable_type(name: &str) -> Result<FieldType> {
    let (_, def) = find(name)?;
    let mut ty = match def.kind {
        VariableKind::Bool | VariableKind::Int { .. } => FieldType::new(TypeCode::LongLong),
        VariableKind::UInt { .. } | VariableKind::UIntOrMinusOne { .. } | VariableKind::Bytes { .. } => {
            let mut ty = FieldType::new(TypeCode::LongLong);
            ty.flags.set(FieldFlags::UNSIGNED, true);
            ty
        }
        VariableKind::Double { .. } => FieldType::new(TypeCode::Double),
        _ => FieldType::new(TypeCode::VarString),
    };
    ty.flen = match ty.tp {
        TypeCode::LongLong => 20,
        TypeCode::Double => 23,
        _ => 1024,
    };
    Ok(ty)
}
