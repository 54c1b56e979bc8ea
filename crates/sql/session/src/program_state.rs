//! The part of a session's state that belongs to the stored programs that it is running: their variables and
//! their call stack.
//!
//! The planner resolves a variable's name to a slot through [`Frame::find`], and the values of the slots are
//! the statement's parameters. A plan therefore depends on the [`FrameLayout`], but not on the values.

use std::any::Any;
use std::sync::Arc;

use ilmenite_catalog::ProgramId;
use ilmenite_error::Error;
use ilmenite_parser::TableName;
use ilmenite_planner::same_name;
use ilmenite_program::Target;
use ilmenite_types::{Datum, FieldType, TypeCode};
use jiff::tz::TimeZone;

#[derive(Default)]
pub struct ProgramState {
    /// The variables of the innermost running program.
    pub frame: Frame,
    /// The running programs, outermost first.
    pub call_stack: Vec<ProgramId>,
    /// Whether one of those programs declares a handler for errors.
    pub has_error_handler: bool,
    /// Whether the outermost statement that is running triggers or functions is a SELECT.
    pub(crate) is_called_by_select: bool,
    /// Whether a strict write is waiting for the running program, whose conditions are then strict too.
    pub has_strict_caller: bool,
    /// The destination of the result of the current query or expression.
    pub result_use: ResultUse,
    /// The session's compiled programs and their plans. The frontend defines the type.
    pub cache: Option<Box<dyn Any + Send + Sync>>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum ResultUse {
    /// The client receives the result.
    #[default]
    Sent,
    /// The program stores the result, so quotients keep more digits than they display.
    Stored,
    /// Like `Stored`, and invalid values are errors in strict mode, as in a statement that writes.
    StoredStrictly,
}

/// The parameters and local variables of one call of a program.
#[derive(Default)]
pub struct Frame {
    pub layout: Option<Arc<FrameLayout>>,
    /// The scope whose variables the current statement sees. It is `None` outside a program and for
    /// statements that must see no variables, such as dynamic SQL.
    pub scope: Option<usize>,
    /// Whether a standalone expression is being evaluated, such as that of SET, IF or RETURN.
    pub is_in_expression: bool,
    /// The variables of the running SELECT … INTO, if there is one.
    pub into_targets: Vec<Target>,
    /// The values, by slot. A TIMESTAMP is in UTC, because the program may change the time zone.
    pub values: Vec<Datum>,
}

#[derive(Debug, Clone)]
pub struct FrameLayout {
    pub slots: Vec<Slot>,
    /// The parent of each scope, and the slots that the scope declares.
    pub scopes: Vec<(Option<usize>, Vec<usize>)>,
    /// The tables that the program's own statements may change.
    pub written_tables: Vec<TableName>,
}

#[derive(Debug, Clone)]
pub struct Slot {
    /// `NEW` or `OLD` for a column of a trigger's row.
    pub row: Option<&'static str>,
    pub name: String,
    pub field_type: FieldType,
    /// The errors of a statement that reads or assigns the slot. A trigger's column may have been dropped, or
    /// its definer may lack a privilege on it.
    pub read_error: Option<Error>,
    pub write_error: Option<Error>,
}

/// Converts a TIMESTAMP to the local time of the same instant in the zone `to`. Other types are left unchanged,
/// and so is a value that denotes no instant, such as the zero timestamp.
pub fn convert_instant(value: &mut Datum, field_type: &FieldType, from: &TimeZone, to: &TimeZone) {
    if let (Datum::Time(time), TypeCode::Timestamp) = (value, field_type.tp) {
        *time = time.convert_zone(from, to).unwrap_or(*time);
    }
}

impl Frame {
    /// Returns the values for a statement that runs in the time zone `zone`.
    pub(crate) fn values_in(&self, zone: &TimeZone) -> Vec<Datum> {
        let mut values = self.values.clone();
        let slots = self.layout.as_ref().map_or(&[][..], |layout| &layout.slots);
        for (value, slot) in values.iter_mut().zip(slots) {
            convert_instant(value, &slot.field_type, &TimeZone::UTC, zone);
        }
        values
    }

    /// Returns the layout if the current statement can see variables.
    pub(crate) fn visible_layout(&self) -> Option<&Arc<FrameLayout>> {
        self.scope.and(self.layout.as_ref())
    }

    /// Returns the innermost visible variable `[row.]name` and its position.
    pub fn find(&self, row: Option<&str>, name: &str) -> Option<(usize, &Slot)> {
        let layout = self.visible_layout()?;
        let scopes = std::iter::successors(self.scope, |scope| layout.scopes[*scope].0);
        let visible = scopes.flat_map(|scope| &layout.scopes[scope].1);
        visible.map(|at| (*at, &layout.slots[*at])).find(|(_, slot)| {
            let (own, wanted) = (slot.row.unwrap_or_default(), row.unwrap_or_default());
            own.eq_ignore_ascii_case(wanted) && same_name(&slot.name, name)
        })
    }
}
