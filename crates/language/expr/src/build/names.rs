//! Compiles references to columns and variables.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::types;
use sqlparser::ast::{Expr as Ast, Ident, ObjectName};

use super::ExprBuilder;
use crate::node::{Coercibility, Expr, Op};
use crate::scope::ColumnName;
use crate::typing::cast;

impl ExprBuilder<'_> {
    pub(super) fn identifier(&mut self, ident: &Ident) -> Result<Expr> {
        if ident.quote_style.is_none() {
            if let Some(name) = ident.value.strip_prefix("@@") {
                return self.system_variable(name, false);
            }
            if let Some(name) = ident.value.strip_prefix('@') {
                return Ok(self.user_variable(name));
            }
        }
        self.column(&ColumnName {
            schema: None,
            table: None,
            column: &ident.value,
        })
    }

    pub(super) fn compound(&mut self, parts: &[Ident]) -> Result<Expr> {
        if let [scope, name] = parts
            && let Some(scope) = scope.value.strip_prefix("@@")
        {
            let global = scope.eq_ignore_ascii_case("global");
            if global || scope.eq_ignore_ascii_case("session") || scope.eq_ignore_ascii_case("local") {
                return self.system_variable(&name.value, global);
            }
        }
        self.column(&column_name(parts)?)
    }

    fn user_variable(&mut self, name: &str) -> Expr {
        let name = variable_name(name);
        let (ty, assigned) = self.scope.user_variable(&name);
        let name = name.as_str().into();
        Expr::new(Op::UserVariable { name, assigned }, Vec::new(), ty)
            .with_coercibility(Coercibility::Implicit)
    }

    /// Compiles the user variable assignment `@x := value`.
    pub(super) fn assignment(&mut self, variable: &Ast, value: &Ast) -> Result<Expr> {
        let name = match variable {
            Ast::Identifier(ident) => ident.value.strip_prefix('@'),
            _ => None,
        };
        let name = variable_name(name.ok_or_else(|| Error::syntax("':='"))?);
        let value = cast::members_to_text(self.operand(value)?);
        self.scope.assign_variable(&name, value.field_type())?;
        let ty = types::without_key_flags(value.field_type());
        let coercibility = value.coercibility;
        let assignment = Expr::new(Op::Assign(name.as_str().into()), vec![value], ty);
        Ok(assignment.with_coercibility(coercibility.min(Coercibility::Implicit)))
    }

    pub(super) fn system_variable(&mut self, name: &str, global: bool) -> Result<Expr> {
        let name = name.trim_matches('`').to_lowercase();
        let ty = self.scope.system_variable(&name, global)?;
        let op = Op::SystemVariable {
            name: name.as_str().into(),
            global,
        };
        Ok(Expr::new(op, Vec::new(), ty).with_coercibility(Coercibility::SystemConstant))
    }
}

fn variable_name(written: &str) -> String {
    written.trim_matches(['`', '\'', '"']).to_lowercase()
}

pub(super) fn column_name(parts: &[Ident]) -> Result<ColumnName<'_>> {
    Ok(match parts {
        [column] => ColumnName {
            schema: None,
            table: None,
            column: &column.value,
        },
        [table, column] => ColumnName {
            schema: None,
            table: Some(&table.value),
            column: &column.value,
        },
        [schema, table, column] => ColumnName {
            schema: Some(&schema.value),
            table: Some(&table.value),
            column: &column.value,
        },
        _ => return Err(Error::syntax("'.'")),
    })
}

pub(super) fn object_name(name: &ObjectName) -> String {
    let parts: Vec<&str> = name
        .0
        .iter()
        .filter_map(|part| part.as_ident().map(|ident| ident.value.as_str()))
        .collect();
    parts.join(".")
}
