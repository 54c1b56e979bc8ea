//! Compiles function calls, both to registered functions and to special functions whose arguments are not all
//! values.

use ilmenite_error::{Error, Result, code};
use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_kernel::types;
use sqlparser::ast::{
    BinaryOperator, DuplicateTreatment, Expr as Ast, Function, FunctionArg, FunctionArgExpr,
    FunctionArguments, ObjectName,
};

use super::ExprBuilder;
use super::names::{column_name, object_name};
use crate::agg::call::AggregateKind;
use crate::func;
use crate::node::{Expr, Op};
use crate::typing::{control_flow, time};
use crate::window::WindowFunction;

/// Returns the arguments of a call that look like column names but are keywords or other names: time units,
/// sequence names, and `ERROR` in `JSON_VALUE`.
pub fn words_of_call(function: &Function) -> impl Iterator<Item = &Ast> {
    let places = match &*object_name(&function.name).to_ascii_uppercase() {
        "TIMESTAMPADD" | "TIMESTAMPDIFF" | "GET_FORMAT" | "NEXTVAL" | "LASTVAL" | "SETVAL" => 0..1,
        "JSON_VALUE" => 3..5,
        _ => 0..0,
    };
    let args = match &function.args {
        FunctionArguments::List(list) => list.args.get(places),
        _ => None,
    };
    args.into_iter().flatten().filter_map(|arg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)) => Some(arg),
        _ => None,
    })
}

impl ExprBuilder<'_> {
    pub(super) fn call(&mut self, name: &str, args: &[&Ast]) -> Result<Expr> {
        let args = self.operands(args)?;
        self.call_built(name, args)
    }

    fn operands(&mut self, args: &[&Ast]) -> Result<Vec<Expr>> {
        args.iter().map(|arg| self.operand(arg)).collect()
    }

    pub(super) fn call_built(&mut self, name: &str, args: Vec<Expr>) -> Result<Expr> {
        let def = func::find(name).ok_or_else(|| self.no_such_function(name))?;
        let built = func::build(def, args, self.options)?;
        self.finish(built)
    }

    fn no_such_function(&self, name: &str) -> Error {
        let name = name.to_lowercase();
        match &self.options.database {
            Some(db) if !name.contains('.') => Error::does_not_exist("FUNCTION", format!("{db}.{name}")),
            _ => Error::does_not_exist("FUNCTION", name),
        }
    }

    pub(super) fn function(&mut self, function: &Function) -> Result<Expr> {
        let written = object_name(&function.name);
        let name = written.to_ascii_uppercase();
        let (args, clauses, distinct) = match &function.args {
            FunctionArguments::None => (&[][..], &[][..], false),
            FunctionArguments::List(list) => {
                let distinct = matches!(list.duplicate_treatment, Some(DuplicateTreatment::Distinct));
                (&list.args[..], &list.clauses[..], distinct)
            }
            FunctionArguments::Subquery(_) => return Err(Error::syntax(format!("'{written}'"))),
        };
        if let Some(over) = &function.over {
            return self.window(&name, function, over, (args, clauses, distinct));
        }
        if let Some(kind) = AggregateKind::from_name(&name) {
            return self.aggregate(kind, args, clauses, distinct);
        }
        if distinct || !clauses.is_empty() || WindowFunction::from_name(&name).is_some() {
            return Err(Error::syntax(format!("'{written}'")));
        }
        let args = args
            .iter()
            .map(|arg| match arg {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)) => Ok(arg),
                _ => Err(Error::syntax(format!("'{arg}'"))),
            })
            .collect::<Result<Vec<&Ast>>>()?;
        self.special(&name, &function.name, &args)
    }

    fn stored_call(&mut self, written: &ObjectName, args: &[&Ast]) -> Result<Expr> {
        let parts = written.0.iter().filter_map(|part| part.as_ident());
        let (database, name) = match parts.collect::<Vec<_>>()[..] {
            [name] => (None, name),
            [database, name] => (Some(&*database.value), name),
            _ => return Err(Error::syntax(format!("'{written}'"))),
        };
        let args = self.operands(args)?;
        let call = self.scope.stored_function(database, &name.value, args)?;
        call.ok_or_else(|| self.no_such_function(&object_name(written)))
    }

    /// Compiles a call of DISTANCE. MySQL's community edition lacks that function, and many applications give the
    /// name to a stored function, which therefore takes precedence.
    fn distance_call(&mut self, args: &[&Ast]) -> Result<Expr> {
        let args = self.operands(args)?;
        let unavailable = [
            code::does_not_exist,
            code::no_database_selected,
            code::routine_access_denied,
        ];
        match self.scope.stored_function(None, "distance", args.clone()) {
            Ok(Some(call)) => Ok(call),
            Err(error) if !unavailable.contains(&error.code) => Err(error),
            _ => self.call_built("DISTANCE", args),
        }
    }

    /// Resolves a sequence name and returns its database and name as two string constants. `moves` is true if
    /// the call changes the sequence.
    fn sequence_name(&mut self, name: &Ast, moves: bool) -> Result<Vec<Expr>> {
        let (database, name) = match name {
            Ast::Identifier(name) => (None, name),
            Ast::CompoundIdentifier(parts) => match &parts[..] {
                [database, name] => (Some(&database.value), name),
                [name] => (None, name),
                _ => return Err(Error::syntax(format!("'{name}'"))),
            },
            _ => return Err(Error::syntax(format!("'{name}'"))),
        };
        let database = database.or(self.options.database.as_ref());
        let database = database.ok_or_else(Error::no_database_selected)?;
        self.scope.check_sequence(database, &name.value, moves)?;
        Ok(vec![self.string(database), self.string(&name.value)])
    }

    /// Compiles functions whose arguments are not all values, and functions that map to operators, such as
    /// `IF` and `MOD`. Other names are looked up in the function registry, and then among stored functions.
    fn special(&mut self, name: &str, written: &ObjectName, args: &[&Ast]) -> Result<Expr> {
        let wrong_count = || Error::wrong_param_count(name);
        match (name, args) {
            ("IF", [condition, then, otherwise]) => {
                let case = control_flow::case(self.operands(&[condition, then, otherwise])?, "if")?;
                self.finish(case)
            }
            ("IFNULL", [_, _]) | ("COALESCE", [_, ..]) => {
                let coalesce = control_flow::coalesce(self.operands(args)?, &name.to_lowercase())?;
                self.finish(coalesce)
            }
            ("NULLIF", [a, b]) => {
                let (a, b) = (self.operand(a)?, self.operand(b)?);
                let null_if = control_flow::null_if(a, b)?;
                self.finish(null_if)
            }
            ("GROUPING", [_, ..]) => {
                let args = self.operands(args)?;
                self.scope.grouping(args)
            }
            ("MATCH", [columns @ .., text, mode]) => self.match_against(columns, text, mode),
            ("ISNULL", [x]) => self.is_null(x, false),
            ("DATE_ADD" | "ADDDATE", [date, Ast::Interval(interval)]) => {
                self.date_arith(date, interval, false)
            }
            ("DATE_SUB" | "SUBDATE", [date, Ast::Interval(interval)]) => {
                self.date_arith(date, interval, true)
            }
            ("ADDDATE" | "SUBDATE", [date, days]) => {
                let (date, days) = (self.operand(date)?, self.operand(days)?);
                let built = time::date_arith(date, days, IntervalUnit::Day, name == "SUBDATE");
                self.finish(built)
            }
            ("TIMESTAMPADD", [Ast::Identifier(unit), amount, date]) => {
                let unit = IntervalUnit::from_name(&unit.value)?;
                let (amount, date) = (self.operand(amount)?, self.operand(date)?);
                let built = time::date_arith(date, amount, unit, false);
                self.finish(built)
            }
            ("TIMESTAMPDIFF", [Ast::Identifier(unit), a, b]) => {
                let unit = IntervalUnit::from_name(&unit.value)?;
                let (a, b) = (self.operand(a)?, self.operand(b)?);
                self.finish(Expr::new(Op::TimestampDiff(unit), vec![a, b], types::int(21)))
            }
            ("GET_FORMAT", [Ast::Identifier(kind), place]) => {
                let args = vec![self.string(&kind.value), self.operand(place)?];
                self.call_built(name, args)
            }
            ("AES_ENCRYPT" | "AES_DECRYPT", [_, _] | [_, _, _]) => {
                let mut args = self.operands(args)?;
                args.push(self.system_variable("block_encryption_mode", false)?);
                self.call_built(name, args)
            }
            ("AES_ENCRYPT" | "AES_DECRYPT", [_, _, _, _, ..]) => Err(Error::not_supported_yet(
                "key derivation functions in AES_ENCRYPT and AES_DECRYPT",
            )),
            ("NEXTVAL" | "LASTVAL", [Ast::Identifier(_) | Ast::CompoundIdentifier(_)])
            | ("SETVAL", [Ast::Identifier(_) | Ast::CompoundIdentifier(_), _]) => {
                let mut named = self.sequence_name(args[0], name != "LASTVAL")?;
                named.extend(self.operands(&args[1..])?);
                self.call_built(name, named)
            }
            ("NEXTVAL" | "LASTVAL" | "SETVAL", _) => Err(wrong_count()),
            ("MOD", [l, r]) => self.binary(l, l, &BinaryOperator::Modulo, r),
            ("VALUES", [Ast::Identifier(column)]) => {
                let parts = std::slice::from_ref(column);
                self.scope.inserted_value(&column_name(parts)?)
            }
            ("VALUES", [Ast::CompoundIdentifier(parts)]) => self.scope.inserted_value(&column_name(parts)?),
            ("DEFAULT", [Ast::Identifier(column)]) => {
                let parts = std::slice::from_ref(column);
                self.scope.default_value(&column_name(parts)?)
            }
            ("DEFAULT", [Ast::CompoundIdentifier(parts)]) => self.scope.default_value(&column_name(parts)?),
            ("ROW", [_, _, ..]) => self.row(args.iter().copied()),
            ("JSON_VALUE", [document, path, returned, on_empty, on_error]) => {
                self.json_value(document, path, returned, [on_empty, on_error])
            }
            (
                "IF" | "IFNULL" | "COALESCE" | "NULLIF" | "ISNULL" | "DATE_ADD" | "DATE_SUB" | "ADDDATE"
                | "SUBDATE" | "TIMESTAMPADD" | "TIMESTAMPDIFF" | "MOD" | "VALUES" | "JSON_VALUE",
                _,
            ) => Err(wrong_count()),
            ("DISTANCE", _) => self.distance_call(args),
            _ if func::find(name).is_some() => self.call(name, args),
            _ => self.stored_call(written, args),
        }
    }
}
