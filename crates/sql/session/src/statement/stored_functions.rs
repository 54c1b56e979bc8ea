//! Checks whether the stored functions of a cached plan are still current.

use ilmenite_catalog::RoutineKind;
use ilmenite_plan::PlannedStatement;

use crate::context::SessionContext;

/// Returns whether each function that the plan calls still has the definition for which the plan was built.
pub(super) fn same_functions(ctx: &SessionContext, planned: &PlannedStatement) -> bool {
    let (called, absent) = (&planned.variables.functions, &planned.variables.absent_functions);
    if called.is_empty() && absent.is_empty() {
        return true;
    }
    let view = ctx.engine.catalog.view();
    let id_of = |database: &str, name: &str| Some(view.routine(database, RoutineKind::Function, name)?.id);
    called
        .iter()
        .all(|call| id_of(&call.database, &call.name) == Some(call.id))
        && absent
            .iter()
            .all(|(database, name)| id_of(database, name).is_none())
}
