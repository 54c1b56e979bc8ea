//! Column pruning: tracks which columns later operators read.

use ahash::AHashSet;
use ilmenite_expr::Expr;
use ilmenite_plan::Slot;

/// The slots (row positions) that operators higher in the plan read. `None` means all slots.
#[derive(Clone)]
pub(super) struct NeededSlots(Option<AHashSet<Slot>>);

impl NeededSlots {
    pub(super) fn of<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> NeededSlots {
        NeededSlots(Some(AHashSet::new())).and(exprs)
    }

    pub(super) fn has(&self, slot: Slot) -> bool {
        self.0.as_ref().is_none_or(|slots| slots.contains(&slot))
    }

    pub(super) fn all() -> NeededSlots {
        NeededSlots(None)
    }

    pub(super) fn only(slots: impl Iterator<Item = Slot>) -> NeededSlots {
        NeededSlots(Some(slots.collect()))
    }

    /// Returns the needed slots in ascending order. If all slots are needed, there is no explicit list, and
    /// the result is empty.
    pub(super) fn into_slots(self) -> Vec<Slot> {
        let mut slots: Vec<Slot> = self.0.into_iter().flatten().collect();
        slots.sort_unstable();
        slots
    }

    /// Adds the slots that `exprs` read.
    pub(super) fn and<'e>(mut self, exprs: impl IntoIterator<Item = &'e Expr>) -> NeededSlots {
        if let Some(slots) = &mut self.0 {
            let mut read = Vec::new();
            exprs.into_iter().for_each(|expr| expr.slots(&mut read));
            slots.extend(read);
        }
        self
    }
}
