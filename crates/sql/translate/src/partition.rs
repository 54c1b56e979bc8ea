//! Translates PARTITION BY into `PartitionInfo`. Partition values are evaluated here, with the session's
//! settings. The DDL job checks whether the table can be partitioned that way.

use ilmenite_alter::PartitionChange as NewPartitions;
use ilmenite_catalog::{
    ColumnInfo, MysqlPlacement, Name, PartitionDefinition, PartitionInfo, PartitionKind, TableInfo, TableRef,
};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, StatementFacts};
use ilmenite_parser::{
    PartitionBy, PartitionChange, PartitionDef, PartitionKeyDef, PartitionMethod, PartitionValue,
    PartitionValues,
};
use ilmenite_table::{ExprOwner, TableExpr, is_allowed_in_column_list};
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::TranslateContext;
use super::interval::{BoundEvaluator, IntervalPartitioner, MAX_PARTITIONS};

/// Translates a PARTITION BY clause for a table with the given `columns`.
pub(crate) fn partition_info(
    by: &PartitionBy,
    columns: &[ColumnInfo],
    ctx: &TranslateContext<'_>,
) -> Result<PartitionInfo> {
    let kind = match by.method {
        PartitionMethod::Range => PartitionKind::Range,
        PartitionMethod::List => PartitionKind::List,
        PartitionMethod::Hash => PartitionKind::Hash,
        PartitionMethod::Key => PartitionKind::Key,
    };
    let (expression, names) = match &by.of {
        PartitionKeyDef::Expression(text) => (text.clone(), Vec::new()),
        PartitionKeyDef::Columns(names) => (String::new(), names.iter().map(Name::new).collect()),
    };
    let values = PartitionValueTranslator {
        kind,
        types: match &by.of {
            PartitionKeyDef::Expression(_) => None,
            PartitionKeyDef::Columns(_) if kind == PartitionKind::Key => None,
            PartitionKeyDef::Columns(_) => Some(types_of(&names, columns)?),
        },
        ctx,
    };
    let definitions = match &by.interval {
        Some(interval) => {
            let width = match values.evaluate(&interval.width)?.0 {
                Datum::Int(width) if width > 0 => width,
                _ => {
                    return Err(Error::unsupported_ddl(
                        "INTERVAL: the value must be a positive integer",
                    ));
                }
            };
            let value_of = |text: &str, of: &str| values.value(text, 0, of);
            let intervals = values.intervals(&expression, columns, &value_of)?;
            intervals.definitions(interval, width)?
        }
        None => values.definitions(by)?,
    };
    Ok(PartitionInfo {
        kind,
        expression,
        columns: names,
        enable: true,
        is_empty_columns: false,
        num: definitions.len() as u64,
        definitions,
        exchanged: false,
        placement: matches!(kind, PartitionKind::Hash | PartitionKind::Key).then_some(MysqlPlacement {
            is_linear: by.is_linear,
            is_algorithm_1: by.is_algorithm_1,
        }),
        compiled: Default::default(),
        unknown: Default::default(),
    })
}

pub(crate) fn partition_change(
    change: &PartitionChange,
    table: Option<&TableRef>,
    ctx: &TranslateContext<'_>,
) -> Result<NewPartitions> {
    let names = |names: &[String]| names.iter().map(Name::new).collect();
    let new = match change {
        PartitionChange::Drop(gone) => return Ok(NewPartitions::Drop(names(gone))),
        PartitionChange::Truncate(emptied) => return Ok(NewPartitions::Truncate(names(emptied))),
        PartitionChange::Unite => return Ok(NewPartitions::Unite),
        PartitionChange::Spread(count) => return Ok(NewPartitions::Spread(*count, Vec::new())),
        PartitionChange::Coalesce(count) => return Ok(NewPartitions::Coalesce(*count)),
        PartitionChange::Divide(by, _) => {
            // Return a placeholder change. The job reports that the table does not exist.
            let Some(table) = table else {
                return Ok(NewPartitions::Unite);
            };
            let columns: Vec<ColumnInfo> = table.public_columns().cloned().collect();
            let partition = partition_info(by, &columns, ctx)?;
            return Ok(NewPartitions::Divide(Box::new(partition)));
        }
        PartitionChange::Exchange {
            partition,
            with,
            validates,
        } => {
            let with = ctx.target(with)?;
            // Reject EXCHANGE PARTITION with a temporary table. The DDL job cannot see temporary tables, and
            // would use the permanent table of the same name instead.
            if ctx.own_table(&with).is_some() {
                return Err(Error::exchange_with_temporary(&with.table));
            }
            return Ok(NewPartitions::Exchange {
                partition: Name::new(partition),
                with,
                validates: *validates,
            });
        }
        PartitionChange::Add(new) | PartitionChange::Reorganize(_, new) => &new[..],
        PartitionChange::First(_) | PartitionChange::Last(_) => &[],
    };
    let Some((table, partition)) = table.and_then(|table| Some((table, table.partition.as_ref()?))) else {
        // Return a placeholder change. The job reports that the table is missing or not partitioned.
        return Ok(NewPartitions::Add(Vec::new()));
    };
    let by_columns = partition.expression.is_empty() && partition.kind != PartitionKind::Key;
    let values = PartitionValueTranslator {
        kind: partition.kind,
        types: match by_columns {
            true => Some(types_of(&partition.columns, &table.columns)?),
            false => None,
        },
        ctx,
    };
    let value_of = |text: &str, of: &str| values.value(text, 0, of);
    let intervals = || values.intervals(&partition.expression, &table.columns, &value_of);
    match change {
        PartitionChange::First(end) => return Ok(NewPartitions::Drop(intervals()?.before(partition, end)?)),
        PartitionChange::Last(end) => return Ok(NewPartitions::Add(intervals()?.up_to(partition, end)?)),
        _ => {}
    }
    let new = new.iter().enumerate();
    let last = new.len();
    let new = new.map(|(at, one)| values.definition(one, at + 1 == last));
    let new = new.collect::<Result<_>>()?;
    Ok(match change {
        PartitionChange::Reorganize(gone, _) => NewPartitions::Reorganize(names(gone), new),
        _ if matches!(partition.kind, PartitionKind::Hash | PartitionKind::Key) => {
            NewPartitions::Spread(0, new)
        }
        _ => match partition.definitions.iter().find(|one| one.takes_others()) {
            // The DEFAULT partition of a LIST-partitioned table may hold rows that belong in the new
            // partitions, so it must be reorganized.
            Some(rest) => {
                let anew = PartitionDefinition {
                    id: 0,
                    ..rest.clone()
                };
                NewPartitions::Reorganize(vec![rest.name.clone()], [anew].into_iter().chain(new).collect())
            }
            None => NewPartitions::Add(new),
        },
    })
}

/// Checks that every partition named in a maintenance statement exists and is named only once. `what` is the
/// operation or table name to show in the error.
pub fn check_partitions_named(table: &TableInfo, names: &[String], what: &str) -> Result<()> {
    let partition = table.partition.as_ref().ok_or_else(Error::not_partitioned)?;
    let mut found: Vec<_> = names.iter().map(|name| partition.find(name)).collect();
    found.sort_unstable();
    match found.contains(&None) || found.windows(2).any(|two| two[0] == two[1]) {
        true => Err(Error::partition_list_wrong(what)),
        false => Ok(()),
    }
}

fn types_of(names: &[Name], columns: &[ColumnInfo]) -> Result<Vec<FieldType>> {
    let types = names.iter().map(|name| {
        let column = columns.iter().find(|column| column.name.lower == name.lower);
        let ty = &column.ok_or_else(Error::partition_field_missing)?.field_type;
        match ty.is_blob() || is_allowed_in_column_list(ty) {
            true => Ok(ty.clone()),
            false => Err(Error::partition_field_type(name)),
        }
    });
    types.collect()
}

struct PartitionValueTranslator<'c> {
    kind: PartitionKind,
    /// The column types for RANGE COLUMNS and LIST COLUMNS. `None` for other partitioning methods.
    types: Option<Vec<FieldType>>,
    ctx: &'c TranslateContext<'c>,
}

impl PartitionValueTranslator<'_> {
    fn definitions(&self, by: &PartitionBy) -> Result<Vec<PartitionDefinition>> {
        let defined = by.partitions.len() as u64;
        let count = match by.count {
            Some(0) => return Err(Error::no_partitions("partitions")),
            Some(count) if defined > 0 && count != defined => return Err(Error::partition_count_differs()),
            Some(count) => count,
            None => defined.max(1),
        };
        if count > MAX_PARTITIONS {
            return Err(Error::too_many_partitions());
        }
        let by_values = matches!(self.kind, PartitionKind::Range | PartitionKind::List);
        if by_values && defined == 0 {
            return Err(Error::partitions_must_be_defined(self.kind.as_str()));
        }
        if defined == 0 {
            let names = (0..count).map(|number| format!("p{number}"));
            return Ok(names.map(PartitionDefinition::named).collect());
        }
        let mut definitions = Vec::with_capacity(by.partitions.len());
        for (at, one) in by.partitions.iter().enumerate() {
            definitions.push(self.definition(one, at + 1 == by.partitions.len())?);
        }
        Ok(definitions)
    }

    fn definition(&self, def: &PartitionDef, last: bool) -> Result<PartitionDefinition> {
        let mut definition = PartitionDefinition::named(&def.name);
        definition.comment.clone_from(&def.comment);
        match (&def.values, self.kind) {
            (PartitionValues::LessThan(values), PartitionKind::Range) => {
                if self.types.is_none() && !last && values.contains(&PartitionValue::MaxValue) {
                    return Err(Error::partition_maxvalue_not_last());
                }
                definition.less_than = self.tuple(values, &def.name)?;
                if definition.less_than.iter().any(|value| value == "NULL") {
                    return Err(Error::null_in_less_than());
                }
            }
            (PartitionValues::In(tuples), PartitionKind::List) => {
                for tuple in tuples {
                    definition.in_values.push(self.tuple(tuple, &def.name)?);
                }
                // Put NULL first, as MySQL does.
                let is_null = |tuple: &Vec<String>| matches!(&tuple[..], [only] if only == "NULL");
                definition.in_values.sort_by_key(|tuple| !is_null(tuple));
            }
            (PartitionValues::None, PartitionKind::Hash | PartitionKind::Key) => {}
            (PartitionValues::None, PartitionKind::Range) => {
                return Err(Error::partition_values_missing("RANGE", "LESS THAN"));
            }
            (PartitionValues::None, PartitionKind::List) => {
                return Err(Error::partition_values_missing("LIST", "IN"));
            }
            (PartitionValues::LessThan(_), _) => {
                return Err(Error::partition_values_of_other_kind("RANGE", "LESS THAN"));
            }
            (PartitionValues::In(_), _) => return Err(Error::partition_values_of_other_kind("LIST", "IN")),
        }
        Ok(definition)
    }

    fn tuple(&self, values: &[PartitionValue], partition: &str) -> Result<Vec<String>> {
        if values == [PartitionValue::Default] && self.kind == PartitionKind::List {
            return Ok(vec!["DEFAULT".into()]);
        }
        match &self.types {
            None if values.len() != 1 => return Err(Error::partition_values_several(self.kind.as_str())),
            Some(types) if types.len() != values.len() => return Err(Error::partition_columns_differ()),
            _ => {}
        }
        let text = |(at, value): (usize, &PartitionValue)| match value {
            PartitionValue::Expression(text) => self.value(text, at, partition),
            PartitionValue::MaxValue if self.kind == PartitionKind::Range => Ok("MAXVALUE".to_owned()),
            PartitionValue::MaxValue => Err(Error::partition_maxvalue_not_last()),
            PartitionValue::Default => Err(Error::partition_value_type()),
        };
        values.iter().enumerate().map(text).collect()
    }

    /// Evaluates a constant partition value and returns it in the catalog's text form.
    fn value(&self, text: &str, at: usize, partition: &str) -> Result<String> {
        let (value, ty) = self.evaluate(text)?;
        let is_integer = matches!(value, Datum::Int(_) | Datum::UInt(_));
        if value == Datum::Null {
            return Ok("NULL".into());
        }
        let given = ilmenite_expr::text_of(&value, &ty);
        let Some(types) = &self.types else {
            return match is_integer {
                true => Ok(String::from_utf8_lossy(&given).into_owned()),
                false => Err(Error::partition_value_not_integer(partition)),
            };
        };
        let ty = &types[at];
        if is_integer != ty.is_integer() {
            return Err(Error::partition_value_type());
        }
        let value =
            Datum::parse_text(&given, ty, self.ctx.dates).map_err(|_| Error::partition_value_type())?;
        let text = value.to_default(ty).ok_or_else(Error::partition_value_type)?;
        Ok(match is_integer {
            true => text,
            false => format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''")),
        })
    }

    /// Prepares interval partitioning. `expression` is the partitioning expression, which is unused for RANGE
    /// COLUMNS. `columns` are the table's columns.
    fn intervals<'v>(
        &self,
        expression: &str,
        columns: &[ColumnInfo],
        value_of: BoundEvaluator<'v>,
    ) -> Result<IntervalPartitioner<'v>> {
        let ty = match self.types.as_deref() {
            _ if self.kind != PartitionKind::Range => {
                return Err(Error::unsupported_ddl(
                    "INTERVAL partitioning with a method other than RANGE",
                ));
            }
            None => {
                let table = TableInfo {
                    columns: columns.to_vec(),
                    ..TableInfo::default()
                };
                let made = TableExpr::new(&table, expression, ExprOwner::Partitions)?;
                made.expr.field_type().clone()
            }
            Some([ty]) if ty.is_integer() || matches!(ty.tp, TypeCode::Date | TypeCode::DateTime) => {
                ty.clone()
            }
            Some(_) => {
                let what = "INTERVAL partitioning: RANGE COLUMNS must have exactly one column, of an integer, \
                     DATE or DATETIME type";
                return Err(Error::unsupported_ddl(what));
            }
        };
        Ok(IntervalPartitioner {
            value_of,
            ty,
            is_column: self.types.is_some(),
        })
    }

    fn evaluate(&self, text: &str) -> Result<(Datum, FieldType)> {
        let expr = TableExpr::new(&TableInfo::default(), text, ExprOwner::Partitions)?.expr;
        let eval = EvalContext::new(StatementFacts {
            now_micros: self.ctx.now.as_microsecond(),
            time_zone: self.ctx.time_zone.clone(),
            ..StatementFacts::default()
        });
        Ok((expr.eval(&[], &eval)?, expr.field_type().clone()))
    }
}
