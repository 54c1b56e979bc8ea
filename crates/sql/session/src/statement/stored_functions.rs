//! Checks whether the stored functions of a cached plan are still current.

use ilmenite_catalog::RoutineKind;
use ilmenite_plan::PlannedStatement;

use crate::context::SessionContext;

/// Returns whether each function that the plan calls still has the definition for which the plan was built.
pub(super) fn same_functions(ctx: &SessionContext, planned: &PlannedStatement) -> bool {
    if !planned.calls_stored_functions() {
        return true;
    }
    let view = ctx.engine.catalog.view();
    planned.variables.functions.iter().all(|call| {
        let current = view.routine(&call.database, RoutineKind::Function, &call.name);
        current.is_some_and(|function| function.id == call.id)
    })
}
