//! What it takes for columns to have other types.
//!
//! Of a type that has its values stored just as they are, nothing; or, where it has room for fewer of them, a look at every row
//! ([`ilmenite_table::NewTypes`]). Else, or where an index over the column has other keys then, a *copy* is made: a column nobody
//! sees, computed from the other, which rows get in addition. What reads the column, be it another column, a condition or an index,
//! gets a copy as well, which reads the copy: names in what is new are those of what is new ([`ilmenite_table::TableExpr`]). At the
//! publish, which has the table for itself, the copies' values and entries become those of what they are copies of; so nobody ever
//! goes by both.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_catalog::{
    CheckInfo, Checks, ColumnId, ColumnInfo, Generated, IndexColumn, IndexInfo, Present, SchemaState,
    TableInfo,
};
use ilmenite_table::AS_IT_WAS;
use ilmenite_types::{FieldFlags, FieldType, TypeCode};

use super::compare::{Comparison, compare};
use super::derived::condition_reads;
use super::index::{check_parts, over_partitions};
use super::resolve::Found;
use super::subjob::SubJob;
use super::{leaves_clustered_key, remove_column};
use crate::error::{DdlError, Result};
use crate::ids::JobId;
use crate::statement::{AlterAction, IndexSpec};

/// Compares the columns of the table as it is with those it is to have, whichever actions make them so, and puts what the change
/// takes into `before`. Returns the making of copies, as more actions of the same statement.
/// `zone`: that of the session, in which TIMESTAMPs are other times.
pub(super) fn begin_retype(
    before: &mut TableInfo,
    after: &TableInfo,
    job: JobId,
    zone: &str,
) -> Result<Vec<SubJob>> {
    // Characters may be longer now.
    after
        .indexes
        .iter()
        .try_for_each(|index| check_parts(after, index))?;
    let Comparison { changes, differing } = compare(before, after)?;
    super::partition::check_rows_stay(before, &differing)?;
    let mut copies = Vec::new();
    let mut copied = BTreeMap::new();
    for change in changes {
        let (offset, new) = (change.old.offset, change.new);
        if change.copies {
            let copy = add_copy(before, offset, new, zone)?;
            copied.insert(offset, copy.offset);
            copies.push(stand_in(
                AlterAction::AddColumn {
                    column: Box::new(copy.clone()),
                    position: None,
                    if_not_exists: false,
                },
                Found {
                    column_id: Some(copy.id),
                    ..Found::default()
                },
                new.id,
            ));
        } else if change.looks {
            before.columns[offset].changing_type = Some(new.field_type.clone());
        }
    }
    copy_checks(before, after, &differing);
    // Indexes go first: while they are settled, their columns are still apart.
    let mut all = copy_indexes(before, after, &copied, &differing, job)?;
    all.append(&mut copies);
    Ok(all)
}

fn stand_in(action: AlterAction, about: Found, of: i64) -> SubJob {
    SubJob {
        stands_in_for: Some(of),
        ..SubJob::new(action, about, None)
    }
}

/// The change is made, or given up.
pub(super) fn end_retype(table: &mut TableInfo) {
    for column in &mut table.columns {
        column.changing_type = None;
    }
    let names = table
        .checks
        .list
        .iter()
        .filter(|check| check.state == SchemaState::Public);
    let names: Vec<String> = names.map(|check| check.name.lower.clone()).collect();
    // Of copies the other one stays.
    let is_copy = |check: &CheckInfo| check.state != SchemaState::Public && names.contains(&check.name.lower);
    table.checks.list.retain(|check| !is_copy(check));
}

/// Conditions on columns that differ hold for the columns as they are to be, too, from now on.
fn copy_checks(before: &mut TableInfo, after: &TableInfo, differing: &BTreeSet<String>) {
    let Checks { list, max_id } = &mut before.checks;
    let concerned = |check: &&CheckInfo| {
        check.enforced
            && after
                .checks
                .find(&check.name.lower)
                .is_some_and(|kept| kept.enforced)
            && check.columns.iter().any(|read| differing.contains(&read.lower))
    };
    for mut copy in list.iter().filter(concerned).cloned().collect::<Vec<_>>() {
        *max_id += 1;
        copy.id = *max_id;
        copy.state = SchemaState::WriteOnly;
        list.push(copy);
    }
}

/// Of the column at `offset`, which is to be `new`. It bears its name, so that messages do: names find what comes first.
fn add_copy(table: &mut TableInfo, offset: usize, new: &ColumnInfo, zone: &str) -> Result<ColumnInfo> {
    let of = &table.columns[offset];
    let mut field_type = new.field_type.clone();
    for flag in [
        FieldFlags::PRI_KEY,
        FieldFlags::UNIQUE_KEY,
        FieldFlags::MULTIPLE_KEY,
        FieldFlags::AUTO_INCREMENT,
        FieldFlags::ON_UPDATE_NOW,
    ] {
        field_type.flags.set(flag, false);
    }
    let generated = match new.is_generated() {
        true => new.generated.clone(),
        false => Generated {
            expression: converted(of, &field_type, zone)?,
            stored: true,
            reads: [(of.name.lower.clone(), Present {})].into(),
            hidden: false,
        },
    };
    table.max_col_id += 1;
    let copy = ColumnInfo {
        id: table.max_col_id,
        name: new.name.clone(),
        offset: table.columns.len(),
        field_type,
        state: SchemaState::WriteOnly,
        default: None,
        default_is_expr: false,
        origin_default: None,
        comment: String::new(),
        generated: Generated {
            // A hidden one goes with the last index over it, and this one may have none.
            hidden: false,
            ..generated
        },
        changing_type: None,
        changing_name: None,
        first_id: None,
        unknown: Default::default(),
    };
    table.columns.push(copy.clone());
    Ok(copy)
}

/// The column's value for a column of the type, as an expression.
fn converted(column: &ColumnInfo, ty: &FieldType, zone: &str) -> Result<String> {
    let name = format!("`{AS_IT_WAS}`.`{}`", column.name.original.replace('`', "``"));
    let is_instant = |ty: &FieldType| ty.tp == TypeCode::Timestamp;
    let moved = |what: &str, from: &str, to: &str| format!("CONVERT_TZ({what}, '{from}', '{to}')");
    // The date of zeros is the same in all zones.
    let or_as_it_is = |value: String| format!("COALESCE({value}, {name})");
    // Expressions of tables have TIMESTAMPs in UTC.
    match (is_instant(&column.field_type), is_instant(ty)) {
        (true, false) => Ok(or_as_it_is(moved(&name, "+00:00", zone))),
        (false, true) if column.field_type.is_time() => {
            // CONVERT_TZ leaves what is before the first TIMESTAMP as it is, which east of Greenwich may look like one.
            let first = "'1970-01-01 00:00:01'";
            let (first_here, in_utc) = (moved(first, "+00:00", zone), moved(&name, zone, "+00:00"));
            let early = format!("TIMESTAMPADD(SECOND, TIMESTAMPDIFF(SECOND, {first_here}, {first}), {name})");
            Ok(or_as_it_is(format!(
                "IF({name} < {first_here}, {early}, {in_utc})"
            )))
        }
        (false, true) => Err(DdlError::unsupported(format!(
            "modify column '{}': make it a DATETIME first, then a TIMESTAMP",
            column.name
        ))),
        _ => Ok(name),
    }
}

/// Indexes that have other entries afterwards: for a column they are over or one that they lose, or since rows' keys are about to
/// be made of no column. `copied`: where columns stand, and where their copies do.
fn copy_indexes(
    before: &mut TableInfo,
    after: &TableInfo,
    copied: &BTreeMap<usize, usize>,
    differing: &BTreeSet<String>,
    job: JobId,
) -> Result<Vec<SubJob>> {
    let leaves_key = leaves_clustered_key(before, after);
    let all_anew = leaves_key && before.is_common_handle;
    let mut copies = Vec::new();
    // Those that the same statement drops are not among them.
    for kept in &after.indexes {
        if before.kept_index(kept.id).is_some() {
            // It comes back as it was.
            continue;
        }
        let known = before.indexes.iter().position(|index| index.id == kept.id);
        let mut index = known.map_or(kept, |at| &before.indexes[at]).clone();
        let is_new = index.state != SchemaState::Public;
        // With NULLs, entries of a unique index have row ids in their keys, and those may be equal in two partitions.
        let global = over_partitions(after, kept.is_global(), kept.unique, &kept.columns);
        if known.is_some() && !is_new && !all_anew {
            let is_copied = index.columns.iter().any(|part| copied.contains_key(&part.offset));
            let has_others = condition_reads(after, kept)?.any(|name| differing.contains(&name));
            let is_laid_out_alike = global.version <= index.global.version;
            if !is_copied && !has_others && is_laid_out_alike && kept.columns.len() == index.columns.len() {
                continue;
            }
        }
        index.columns = parts_in(before, after, kept, copied)?;
        index.global.version = index.global.version.max(global.version);
        // While the clustered key is there, no other is the primary one.
        index.primary &= !leaves_key;
        index.value_version = if all_anew { 2 } else { 1 };
        if let Some(at) = known.filter(|_| is_new) {
            // Its copy would be the only one.
            before.indexes[at] = index;
            continue;
        }
        index.name = kept.name.clone();
        index.state = SchemaState::DeleteOnly;
        index.building_job = Some(job);
        index.readable_since = 0;
        let spec = IndexSpec {
            name: Some(kept.name.clone()),
            columns: Vec::new(),
            unique: index.unique,
            primary: kept.primary,
            invisible: index.invisible,
            comment: index.comment.clone(),
            condition: None,
            global: index.is_global(),
            implicit: index.implicit,
            if_not_exists: false,
        };
        if known.is_some() {
            before.max_idx_id += 1;
            index.id = before.max_idx_id;
        }
        let about = Found {
            index_id: Some(index.id),
            ..Found::default()
        };
        let action = AlterAction::AddIndex(spec);
        copies.push(match known {
            Some(_) => stand_in(action, about, kept.id),
            // The clustered key had no entries.
            None => SubJob::new(action, about, None),
        });
        before.indexes.push(index);
    }
    Ok(copies)
}

/// The parts of an index that `after` has, over the columns of `before` or their copies.
fn parts_in(
    before: &TableInfo,
    after: &TableInfo,
    index: &IndexInfo,
    copied: &BTreeMap<usize, usize>,
) -> Result<Vec<IndexColumn>> {
    let mut parts = index.columns.clone();
    for part in &mut parts {
        let ColumnInfo {
            id, ref field_type, ..
        } = after.columns[part.offset];
        let own = before.columns.iter().position(|column| column.id == id);
        let own = own.ok_or_else(|| DdlError::bug(format!("column {id} of an index is gone")))?;
        part.offset = copied.get(&own).copied().unwrap_or(own);
        part.name = before.columns[part.offset].name.clone();
        part.length = length_in(part.length, field_type);
    }
    Ok(parts)
}

/// Of part of an index: a prefix as long as the column is all of it.
pub(super) fn length_in(length: i32, ty: &FieldType) -> i32 {
    match ty.is_string() && (ty.is_blob() || length < ty.flen) {
        true => length,
        false => -1,
    }
}

/// What the copy stood in for has its entries, or its values, from here on. Nobody else uses the table.
pub(super) fn settle_copy(table: &mut TableInfo, subjob: &SubJob, of: i64) -> Result<()> {
    let gone = || DdlError::bug(format!("a copy of {of}, or what it is a copy of, is gone"));
    if let Some(id) = subjob.added_index() {
        let at = table
            .indexes
            .iter()
            .position(|index| index.id == id)
            .ok_or_else(gone)?;
        let copy = table.indexes.remove(at);
        let index = table
            .indexes
            .iter_mut()
            .find(|index| index.id == of)
            .ok_or_else(gone)?;
        index.id = copy.id;
        index.value_version = copy.value_version;
        index.global = copy.global;
        index.columns = copy.columns;
        return Ok(());
    }
    let position = |id: ColumnId| table.columns.iter().position(|column| column.id == id);
    let (copy, own) = subjob
        .added_column()
        .and_then(position)
        .zip(position(of))
        .ok_or_else(gone)?;
    for part in table.indexes.iter_mut().flat_map(|index| &mut index.columns) {
        if part.offset == copy {
            part.offset = own;
        }
    }
    table.columns[own].first_id.get_or_insert(of);
    table.columns[own].id = table.columns[copy].id;
    table.columns[own].origin_default = None;
    table.columns[copy].id = of;
    remove_column(table, Some(of))
}
