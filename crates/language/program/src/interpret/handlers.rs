//! Chooses the handler for a condition, by MySQL's rules of scope and precedence.

use ilmenite_error::{Warning, WarningLevel, Warnings};
use ilmenite_parser::ConditionValue;

use crate::instruction::{Handler, Program};

/// A handler whose body is running.
pub(super) struct RunningHandler<'a> {
    pub handler: &'a Handler,
    /// The condition that is being handled.
    pub condition: Warning,
    /// The instruction at which the program continues after the body.
    pub resume_at: usize,
    /// The diagnostics area and ROW_COUNT() when the handler started, for GET STACKED DIAGNOSTICS and
    /// RESIGNAL.
    pub stacked: Warnings,
    pub row_count: i64,
}

/// Returns the handler for a condition that an instruction in `scope` raised. The innermost block with any
/// matching handler decides. Within the block, the most specific handler wins, and then the first.
pub(super) fn find_handler<'a>(
    program: &'a Program,
    scope: usize,
    condition: &Warning,
) -> Option<&'a Handler> {
    let mut scopes = std::iter::successors(program.scopes.get(scope), |scope| {
        program.scopes.get(scope.parent?)
    });
    scopes.find_map(|scope| {
        let matching = scope.handlers.iter().filter_map(|handler| {
            let ranks = handler
                .conditions
                .iter()
                .filter_map(|value| rank(*value, condition));
            Some((ranks.min()?, handler))
        });
        matching.min_by_key(|(rank, _)| *rank).map(|(_, handler)| handler)
    })
}

/// Returns how specifically `value` matches the condition, where 0 is the most specific, or `None` if it does
/// not match.
fn rank(value: ConditionValue, condition: &Warning) -> Option<u8> {
    let class = &condition.sqlstate[..2];
    let (matches, rank) = match value {
        ConditionValue::ErrorCode(code) => (code == u32::from(condition.code), 0),
        ConditionValue::SqlState(state) => (state == condition.sqlstate, 1),
        // Most of MySQL's warnings have the SQLSTATE of the error that strict mode would raise instead.
        ConditionValue::Warning => (class == b"01" || condition.level == WarningLevel::Warning, 2),
        ConditionValue::NotFound => (class == b"02", 2),
        ConditionValue::Exception => {
            let is_exception = !matches!(class, b"00" | b"01" | b"02");
            (is_exception && condition.level == WarningLevel::Error, 2)
        }
    };
    matches.then_some(rank)
}
