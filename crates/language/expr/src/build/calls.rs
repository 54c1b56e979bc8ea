//! Compiles function calls, both to registered functions and to special functions whose arguments are not all
//! values.

use ilmenite_error::{Error, Result, code};
use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_parser::sql::{BinaryOp, Expr as Ast, Function};

use super::ExprBuilder;
use crate::agg::call::AggregateKind;
use crate::func;
use crate::node::Expr;
use crate::typing::{control_flow, time};

/// Returns the arguments of a call that look like column names, but name a sequence.
pub fn words_of_call(function: &Function) -> impl Iterator<Item = &Ast> {
    let mut names = ["NEXTVAL", "LASTVAL", "SETVAL"].into_iter();
    let has_sequence =
        function.database.is_none() && names.any(|name| name.eq_ignore_ascii_case(&function.name));
    function.args.iter().take(has_sequence.into())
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
        let def = func::find(name).ok_or_else(|| self.no_such_function(None, name))?;
        let built = func::build(def, args, self.options)?;
        self.finish(built)
    }

    fn no_such_function(&self, database: Option<&str>, name: &str) -> Error {
        let name = name.to_lowercase();
        match database.or(self.options.database.as_deref()) {
            Some(database) => Error::does_not_exist("FUNCTION", format!("{database}.{name}")),
            None => Error::does_not_exist("FUNCTION", name),
        }
    }

    pub(super) fn function(&mut self, function: &Function) -> Result<Expr> {
        let name = function.name.to_ascii_uppercase();
        if let Some(over) = &function.over {
            return self.window(&name, function, over);
        }
        if function.database.is_some()
            || (func::is_extension(&name) && self.scope.overrides_built_in(&function.name))
        {
            return match self.stored_call(function) {
                // The argument of `NEXTVAL(s)` is no column or variable but a sequence, so the call is built in.
                Err(error) if error.code == code::unknown_column && self.names_sequence(function) => {
                    self.special(&name, function)
                }
                call => call,
            };
        }
        match AggregateKind::from_name(&name) {
            // The names of aggregate functions are keywords, so a quoted one may name a stored function.
            Some(kind) if !function.quoted || !self.scope.overrides_built_in(&function.name) => {
                self.aggregate(kind, function)
            }
            _ => self.special(&name, function),
        }
    }

    fn names_sequence(&self, function: &Function) -> bool {
        let Some(Ast::Column(name)) = words_of_call(function).next() else {
            return false;
        };
        let database = name.table.as_ref().or(self.options.database.as_ref());
        database.is_some_and(|database| self.scope.has_sequence(database, &name.name))
    }

    fn stored_call(&mut self, function: &Function) -> Result<Expr> {
        let (database, name) = (function.database.as_deref(), &function.name);
        let args = function
            .args
            .iter()
            .map(|arg| self.operand(arg))
            .collect::<Result<_>>()?;
        let call = self.scope.stored_function(database, name, args)?;
        call.ok_or_else(|| self.no_such_function(database, name))
    }

    /// Compiles NEXTVAL, LASTVAL or SETVAL. `rest` has the arguments after the sequence's name.
    pub(super) fn sequence_call(
        &mut self,
        function: &str,
        database: Option<&String>,
        sequence: &str,
        rest: &[&Ast],
    ) -> Result<Expr> {
        let database = database.or(self.options.database.as_ref());
        let database = database.ok_or_else(Error::no_database_selected)?;
        self.scope
            .check_sequence(database, sequence, function != "LASTVAL")?;
        let mut args = vec![self.string(database), self.string(sequence)];
        args.extend(self.operands(rest)?);
        self.call_built(function, args)
    }

    /// Compiles an XML function, with the variables of its XPath expression as further arguments.
    fn xml_call(&mut self, name: &str, args: &[&Ast]) -> Result<Expr> {
        let mut args = self.operands(args)?;
        for variable in func::xml::xpath_variables(&args[1])? {
            args.push(match variable.strip_prefix('@') {
                Some(name) => self.user_variable(name),
                None => {
                    let local = self
                        .operand(&Ast::column(&variable))
                        .ok()
                        .filter(Expr::is_constant);
                    local.ok_or_else(|| func::xml::unknown_xpath_variable(&variable))?
                }
            });
        }
        self.call_built(name, args)
    }

    /// Compiles functions whose arguments are not all values, and functions that map to operators, such as
    /// `IF` and `MOD`. Other names are looked up in the function registry, and then among stored functions.
    fn special(&mut self, name: &str, function: &Function) -> Result<Expr> {
        let args = &function.args.iter().collect::<Vec<_>>()[..];
        match (name, args) {
            ("IF", [condition, then, otherwise]) => {
                let case = control_flow::case(self.operands(&[condition, then, otherwise])?, "if")?;
                self.finish_choice(case)
            }
            ("IFNULL", [_, _]) | ("COALESCE", [_, ..]) => {
                let coalesce = control_flow::coalesce(self.operands(args)?, &name.to_lowercase())?;
                self.finish(coalesce)
            }
            ("NULLIF", [a, b]) => {
                let (a, b) = (self.operand(a)?, self.operand(b)?);
                let null_if = control_flow::null_if(a, b, self.scope.usage())?;
                self.finish(null_if)
            }
            ("GROUPING", [_, ..]) => {
                let args = self.operands(args)?;
                self.scope.grouping(args)
            }
            ("ISNULL", [x]) => self.is_null(x, false),
            ("DATE_ADD" | "ADDDATE", [date, Ast::Interval { amount, unit }]) => {
                self.date_arith(date, amount, *unit, false)
            }
            ("DATE_SUB" | "SUBDATE", [date, Ast::Interval { amount, unit }]) => {
                self.date_arith(date, amount, *unit, true)
            }
            ("ADDDATE" | "SUBDATE", [date, days]) => {
                let (date, days) = (self.operand(date)?, self.operand(days)?);
                let built = time::date_arith(date, days, IntervalUnit::Day, name == "SUBDATE");
                self.finish(built)
            }
            ("AES_ENCRYPT" | "AES_DECRYPT", [_, _] | [_, _, _]) => {
                let mut args = self.operands(args)?;
                args.push(self.system_variable("block_encryption_mode", false)?);
                self.call_built(name, args)
            }
            ("AES_ENCRYPT" | "AES_DECRYPT", [_, _, _, _, ..]) => Err(Error::not_supported_yet(
                "key derivation functions in AES_ENCRYPT and AES_DECRYPT",
            )),
            ("NEXTVAL" | "LASTVAL", [Ast::Column(sequence)]) | ("SETVAL", [Ast::Column(sequence), _, ..])
                if sequence.database.is_none() =>
            {
                self.sequence_call(name, sequence.table.as_ref(), &sequence.name, &args[1..])
            }
            ("EXTRACTVALUE", [_, _]) | ("UPDATEXML", [_, _, _]) => self.xml_call(name, args),
            ("VEC_DISTANCE", [_, _]) => {
                let args = self.operands(args)?;
                let metric = args.iter().find_map(|arg| self.scope.indexed_metric(arg));
                self.call_built(
                    metric.and_then(func::vector::function_of_metric).unwrap_or(name),
                    args,
                )
            }
            ("MOD", [l, r]) => self.binary(l, BinaryOp::Modulo, r),
            (
                "IF" | "IFNULL" | "COALESCE" | "NULLIF" | "ISNULL" | "DATE_ADD" | "DATE_SUB" | "ADDDATE"
                | "SUBDATE" | "EXTRACTVALUE" | "UPDATEXML" | "MOD" | "NEXTVAL" | "LASTVAL" | "SETVAL",
                _,
            ) => Err(Error::wrong_param_count(name)),
            _ if func::find(name).is_some() => self.call(name, args),
            _ => self.stored_call(function),
        }
    }
}
