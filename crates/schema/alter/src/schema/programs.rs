//! Computes the effect of CREATE TRIGGER and ALTER EVENT on their definitions.

use ilmenite_catalog::{EventInfo, ProgramContext, TableInfo, TriggerInfo};
use ilmenite_error::Error;

use crate::error::Result;
use crate::statement::program::{EventChange, TriggerPosition};

/// Adds a trigger to the table at its position in the firing order. Fails with error 3011 if `position` does
/// not name a trigger of this table with the same timing and event.
pub fn add_trigger(
    table: &mut TableInfo,
    trigger: TriggerInfo,
    position: Option<&TriggerPosition>,
) -> Result<()> {
    let (anchor, offset) = match position {
        Some(TriggerPosition::Precedes(anchor)) => (anchor, 0),
        Some(TriggerPosition::Follows(anchor)) => (anchor, 1),
        None => {
            table.triggers.push(trigger);
            return Ok(());
        }
    };
    let is_anchor = |other: &TriggerInfo| {
        other.name.lower == anchor.lower && (other.timing, other.event) == (trigger.timing, trigger.event)
    };
    let at = table.triggers.iter().position(is_anchor);
    let at = at.ok_or_else(|| Error::referenced_trigger_missing(anchor))?;
    table.triggers.insert(at + offset, trigger);
    Ok(())
}

/// Returns the definition of an event after ALTER EVENT, still with its old revision.
pub fn altered_event(old: &EventInfo, change: EventChange) -> EventInfo {
    let (schedule, time_zone) = change
        .schedule
        .unwrap_or_else(|| (old.schedule, old.time_zone.clone()));
    let settings = match change.body {
        Some(_) => change.context.clone(),
        None => old.context.clone(),
    };
    EventInfo {
        id: old.id,
        revision: old.revision,
        name: change.rename.map_or_else(|| old.name.clone(), |to| to.table),
        schedule,
        status: change.status.unwrap_or(old.status),
        preserve: change.preserve.unwrap_or(old.preserve),
        time_zone,
        originator: old.originator,
        recovered_seconds: old.recovered_seconds,
        comment: change.comment.unwrap_or_else(|| old.comment.clone()),
        body: change.body.unwrap_or_else(|| old.body.clone()),
        context: ProgramContext {
            definer: change.context.definer,
            created_micros: old.context.created_micros,
            altered_micros: change.context.altered_micros,
            ..settings
        },
    }
}
