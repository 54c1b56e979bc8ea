//! Calls of stored functions. A function may read and write tables, so every call is volatile and blocking.

use std::sync::Arc;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::stored_functions::StoredFunctionCall;
use ilmenite_types::Datum;

use crate::node::{Expr, Op};

impl Expr {
    /// Returns whether both expressions are written alike. Unlike `==`, this also holds for two calls of one
    /// stored function, although they may give different values.
    pub fn is_written_like(&self, other: &Expr) -> bool {
        let is_same_operator = match (&self.op, &other.op) {
            (Op::StoredFunction(one), Op::StoredFunction(other)) => one == other,
            (one, other) => one == other,
        };
        let mut args = self.args.iter().zip(&other.args);
        is_same_operator
            && self.ty == other.ty
            && self.args.len() == other.args.len()
            && args.all(|(one, other)| one.is_written_like(other))
    }

    pub(crate) fn calls_stored_function(&self) -> bool {
        matches!(self.op, Op::StoredFunction(_)) || self.args.iter().any(Expr::calls_stored_function)
    }

    pub(crate) fn call_stored(
        &self,
        call: &Arc<StoredFunctionCall>,
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Datum> {
        ctx.waits.once(self.place(), || {
            let Some(functions) = ctx.functions.get() else {
                return Err(Error::not_supported_yet("stored functions in this context"));
            };
            let arguments = self.args.iter().map(|arg| arg.eval_exact(row, ctx));
            let arguments = arguments.collect::<Result<Vec<Datum>>>()?;
            let (functions, call) = (functions.clone(), call.clone());
            Err(ctx.wait(self.place(), async move {
                functions.call(call, arguments).await.map(Some)
            }))
        })
    }
}
