//! Plans the clauses that revert a job's changes to columns.

use ilmenite_catalog::{ColumnId, ColumnInfo, DefaultKind, current_timestamp_default};
use ilmenite_types::{DateFlags, Datum, FieldFlags, FieldType, TypeCode};

use super::merge::{Merge, Versions};
use super::snapshot::Definition;
use crate::error::Result;
use crate::statement::undo::ColumnRule;
use crate::statement::{AlterAction, ColumnPosition};

/// The flags that are attributes of a column, and not of its data type.
const ATTRIBUTE_FLAGS: u32 = FieldFlags::NOT_NULL
    | FieldFlags::AUTO_INCREMENT
    | FieldFlags::ON_UPDATE_NOW
    | FieldFlags::NO_DEFAULT_VALUE;

pub(super) fn data_type(column: &ColumnInfo) -> FieldType {
    let mut ty = column.field_type.clone();
    ty.flags.set(ATTRIBUTE_FLAGS, false);
    ty
}

fn has_no_default(column: &ColumnInfo) -> bool {
    column.field_type.flags.has(FieldFlags::NO_DEFAULT_VALUE)
}

impl Merge<'_> {
    pub(super) fn revert_columns(&mut self, moved: &[ColumnId]) -> Result<()> {
        self.name_columns()?;
        let versions = self.snapshots.map(|table| &table.columns);
        let mut columns =
            self.merge_objects(versions, moved, |merge, column| merge.reverted_column(column))?;
        self.order_restored(None, &versions.before.order, &mut columns, |column| {
            Some(column.lineage)
        });
        for added in versions
            .now
            .list
            .iter()
            .filter(|column| !self.column_names.contains_key(&column.lineage))
        {
            self.actions.push(AlterAction::DropColumn {
                name: added.definition.name(),
                if_exists: false,
            });
        }
        let mut position = ColumnPosition::First;
        for merged in &mut columns {
            let column = &mut merged.definition;
            let position = Some(std::mem::replace(
                &mut position,
                ColumnPosition::After(column.name()),
            ));
            let Some(now) = versions.now.get(merged.lineage) else {
                self.prepare_restored(column)?;
                self.actions.push(AlterAction::AddColumn {
                    column: Box::new(column.clone()),
                    position,
                    if_not_exists: false,
                });
                continue;
            };
            let converts = data_type(column) != data_type(now) || column.generated != now.generated;
            // A later job may have converted the column back. Its type is then right, but its values are not.
            let restores = |old: &&ColumnInfo| {
                let retained = self.table.kept_column(old.id).filter(|_| !column.is_generated());
                converts || retained.is_some_and(|retained| retained.job == self.target.job)
            };
            let old_id = versions
                .before
                .get(merged.lineage)
                .filter(restores)
                .map_or(0, |old| old.id);
            let position = position.filter(|_| moved.contains(&merged.lineage));
            self.actions
                .extend(narrowest_clause(now, column, position, old_id));
        }
        self.columns = columns;
        Ok(())
    }

    /// Determines which columns the table has after the undo, and their names.
    fn name_columns(&mut self) -> Result<()> {
        let versions = self.snapshots.map(|table| &table.columns);
        for column in versions.now.list.iter().chain(&versions.before.list) {
            let names = versions.map(|columns| columns.get(column.lineage).map(|column| &column.name));
            let name = match (names.before, names.after, names.now) {
                (Some(before), Some(after), Some(now)) => {
                    self.merge_attribute("name", after, Versions { before, after, now })?
                }
                (_, None, Some(name)) | (Some(name), None, None) => name,
                _ => continue,
            };
            self.column_names.insert(column.lineage, name.clone());
        }
        let mut seen = std::collections::BTreeSet::new();
        match self.column_names.values().find(|name| !seen.insert(&name.lower)) {
            Some(name) => {
                Err(self.cannot_undo_error(format!("another column is named '{name}' now; rename it first")))
            }
            None => Ok(()),
        }
    }

    /// Checks that a dropped column can return, and completes its definition.
    fn prepare_restored(&mut self, column: &mut ColumnInfo) -> Result<()> {
        let name = column.name();
        if let Some(missing) = column.missing_column() {
            if column.is_generated() {
                return Err(self.cannot_undo_error(format!(
                    "column '{name}' is computed from column '{missing}', which no longer exists"
                )));
            }
            self.warn(format!("The undo restores column '{name}' without its default, because column '{missing}' no longer exists"));
            (column.default, column.default_is_expr) = (None, false);
            let ty = &mut column.field_type;
            ty.flags.set(FieldFlags::NO_DEFAULT_VALUE, ty.is_not_null());
        }
        if column.is_generated() {
            // The values are computed again, under a new id.
            (column.first_id, column.id) = (Some(column.lineage()), 0);
            return Ok(());
        }
        if self.table.kept_column(column.id).is_none() {
            return Err(
                self.cannot_undo_error(format!("the values of column '{name}' are no longer retained"))
            );
        }
        if let Some(error) = self
            .target
            .omission_reason(ColumnRule::NotNull)
            .filter(|_| ilmenite_table::lacks_default(column))
        {
            self.warn(format!(
                "The undo restores column '{name}' without NOT NULL: {error}"
            ));
            column
                .field_type
                .flags
                .set(FieldFlags::NOT_NULL | FieldFlags::NO_DEFAULT_VALUE, false);
        }
        Ok(())
    }

    /// Merges the attributes of a column that the job modified.
    fn reverted_column(&self, versions: Versions<&ColumnInfo>) -> Result<ColumnInfo> {
        let name = &versions.now.name;
        let mut column = ColumnInfo {
            name: self.merge_attribute("name", name, versions.map(ColumnInfo::name))?,
            field_type: self.merge_attribute("type", name, versions.map(data_type))?,
            comment: self.merge_attribute("comment", name, versions.map(|column| column.comment.clone()))?,
            invisible: self.merge_attribute("visibility", name, versions.map(|column| column.invisible))?,
            generated: self.merge_attribute(
                "expression",
                name,
                versions.map(|column| column.generated.clone()),
            )?,
            ..versions.now.clone()
        };
        // The values that an expression or a conversion has replaced can return only in their own type.
        let retained = self
            .table
            .kept_column(versions.before.id)
            .filter(|_| !column.is_generated());
        let regains_values = (!versions.before.is_generated() && versions.after.is_generated())
            || retained.is_some_and(|retained| retained.job == self.target.job);
        if regains_values && column.field_type != data_type(versions.before) {
            return Err(self.conflict("type", name));
        }
        let defaults = versions.map(|column| (column.default.clone(), column.default_is_expr));
        (column.default, column.default_is_expr) = self.merge_attribute("default", name, defaults)?;
        let flags = versions.map(|column| column.field_type.flags.0 & ATTRIBUTE_FLAGS);
        let changed = flags.before ^ flags.after;
        column.field_type.flags.0 |= (flags.before & changed) | (flags.now & !changed);
        let has_existed = |known: &ColumnInfo| {
            (&known.field_type, &known.default, &known.generated)
                == (&column.field_type, &column.default, &column.generated)
        };
        // A TIMESTAMP's default is stored in UTC, so it denotes another time in a column of any other type.
        let is_timestamp = |column: &ColumnInfo| column.field_type.tp == TypeCode::Timestamp;
        let keeps_meaning = column.default.is_none()
            || column.default_is_expr
            || [versions.before, versions.now]
                .into_iter()
                .any(|known| known.default == column.default && is_timestamp(known) == is_timestamp(&column));
        let is_known = has_existed(versions.before) || has_existed(versions.now);
        if !is_known && (!keeps_meaning || reconcile_default(&mut column).is_none()) {
            let what = match data_type(versions.now) == data_type(versions.after) {
                true => "definition",
                false => "type",
            };
            return Err(self.cannot_undo_error(format!(
                "the {what} of '{name}' has been changed since the job ran, so its DEFAULT or ON UPDATE clause would be invalid"
            )));
        }
        Ok(column)
    }
}

/// Adapts the default of a column whose attributes come from different statements. Returns `None` if the
/// attributes are incompatible.
pub(super) fn reconcile_default(column: &mut ColumnInfo) -> Option<()> {
    let is_now = column.default_kind() == DefaultKind::CurrentTimestamp;
    let (is_generated, ty) = (column.is_generated(), &mut column.field_type);
    let is_auto_increment = ty.flags.has(FieldFlags::AUTO_INCREMENT);
    let updates = ty.flags.has(FieldFlags::ON_UPDATE_NOW);
    let has_time = matches!(ty.tp, TypeCode::DateTime | TypeCode::Timestamp);
    if (updates && !has_time) || (is_generated && (is_auto_increment || updates || column.default.is_some()))
    {
        return None;
    }
    match column.default.as_deref() {
        Some(text) if !column.default_is_expr => {
            let value = Datum::parse_default(text, ty, DateFlags::ANY).ok()?;
            if let (Datum::Time(time), TypeCode::Timestamp) = (&value, ty.tp) {
                time.check_timestamp_range(&jiff::tz::TimeZone::UTC).ok()?;
            }
            column.default = value.to_default(ty);
        }
        Some(_) if is_now => {
            let digits = has_time.then_some(ty.decimal.max(0) as u64)?;
            column.default = Some(current_timestamp_default(digits).to_owned());
        }
        _ => {}
    }
    ty.flags
        .set(FieldFlags::NOT_NULL, ty.is_not_null() || is_auto_increment);
    let needs_value = ty.is_not_null() && column.default.is_none() && !is_auto_increment && !is_generated;
    ty.flags.set(FieldFlags::NO_DEFAULT_VALUE, needs_value);
    Some(())
}

/// Returns the narrowest clause that turns `now` into `column`. `old_id` identifies the retained values from
/// before a conversion, or is 0.
fn narrowest_clause(
    now: &ColumnInfo,
    column: &ColumnInfo,
    position: Option<ColumnPosition>,
    old_id: ColumnId,
) -> Option<AlterAction> {
    let differs_only_in = |change: &dyn Fn(&mut ColumnInfo)| {
        let mut changed = now.clone();
        change(&mut changed);
        position.is_none() && old_id == 0 && changed == *column
    };
    if differs_only_in(&|_| {}) {
        return None;
    }
    let only_default = differs_only_in(&|now| {
        (now.default, now.default_is_expr) = (column.default.clone(), column.default_is_expr);
        now.field_type
            .flags
            .set(FieldFlags::NO_DEFAULT_VALUE, has_no_default(column));
    });
    Some(if differs_only_in(&|now| now.name = column.name()) {
        AlterAction::RenameColumn {
            from: now.name(),
            to: column.name(),
        }
    } else if differs_only_in(&|now| now.invisible = column.invisible) {
        AlterAction::ColumnVisibility {
            column: now.name(),
            invisible: column.invisible,
        }
    } else if only_default && has_no_default(column) {
        AlterAction::DropDefault { column: now.name() }
    } else if only_default && (column.default.is_some() || !column.field_type.is_not_null()) {
        AlterAction::SetDefault {
            column: now.name(),
            default: column.default.clone(),
            is_expr: column.default_is_expr,
        }
    } else {
        AlterAction::ModifyColumn {
            name: now.name(),
            column: Box::new(ColumnInfo {
                id: old_id,
                ..column.clone()
            }),
            position,
        }
    })
}
