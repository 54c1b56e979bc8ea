//! Builds encoded key ranges from column bounds at execution time, when the values of the bounds are known.

mod array_elements;
mod cells;
mod describe;
mod unsigned_handle;

use std::cmp::Ordering;

use ilmenite_catalog::{ColumnInfo, IndexInfo, TableInfo};
use ilmenite_codec::ColumnCodec;
use ilmenite_codec::memcomparable::{INT_FLAG, i64_bytes};
use ilmenite_table::ArrayElementConverter;
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::bound_conversion::to_column;
use crate::column_bound::{ColumnBound, Interval, IntervalEndpoint, like_prefix};
use crate::spans::{Span, after, intersect, merge};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Comparer, EvalContext, Op};

/// The position of a bound value in a column's key order.
enum BoundPosition {
    /// The bound is NULL, so no value satisfies the comparison.
    Null,
    /// The position cannot be determined, so the bound does not restrict the range.
    Unknown,
    /// The encoded key of the nearest column value, and the ordering of that value relative to the bound.
    At(Vec<u8>, Ordering),
}

/// A half-open range of complete encoded keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BytesRange {
    pub start: Vec<u8>,
    /// The exclusive end key. If it is empty, the range extends to the end of the key prefix.
    pub end: Vec<u8>,
    /// Whether every bounded column is fixed to a single value. If so, `start` is the encoding of those
    /// values.
    pub point: bool,
}

/// The maximum number of ranges in the cross product of several columns' values. Beyond this limit, the
/// remaining columns are checked by the filter instead.
const MAX_RANGES: usize = 8192;

#[derive(Debug)]
struct KeyColumn {
    /// The codec for full column values.
    codec: ColumnCodec,
    ty: FieldType,
    /// The codec for value prefixes, if the key stores only a prefix of the column.
    prefix: Option<ColumnCodec>,
    /// Whether the column is stored in descending order, with its key bytes inverted.
    descending: bool,
    /// The element converter, if the column is the array of a multi-valued index. Each key then holds one
    /// element.
    elements: Option<ArrayElementConverter>,
}

/// Builds key ranges for one table or index. It is created once for each scan.
#[derive(Debug)]
pub struct KeyBuilder {
    prefix: Vec<u8>,
    columns: Vec<KeyColumn>,
    /// `Some(is_unsigned)` if the key is an integer row handle, and `None` otherwise. A handle is encoded
    /// without a type flag, and an unsigned handle is encoded as if it were signed.
    int_handle: Option<bool>,
    /// Whether the last column is an unsigned integer handle that follows the index columns.
    ends_unsigned: bool,
}

impl KeyBuilder {
    /// Creates a builder for the record keys of a table.
    pub(crate) fn for_rows(table: &TableInfo) -> Result<Self> {
        let prefix = ilmenite_codec::record_prefix(table.id).to_vec();
        if let Some(column) = table.handle_column() {
            let ty = column.field_type.clone();
            let unsigned = ty.is_unsigned();
            let columns = vec![KeyColumn {
                codec: ColumnCodec::new(&ty)?,
                ty,
                prefix: None,
                descending: false,
                elements: None,
            }];
            return Ok(KeyBuilder {
                prefix,
                columns,
                int_handle: Some(unsigned),
                ends_unsigned: false,
            });
        }
        let columns = match table.primary_index() {
            Some(index) if table.is_common_handle => key_columns(table, index)?,
            _ => Vec::new(),
        };
        Ok(KeyBuilder {
            prefix,
            columns,
            int_handle: None,
            ends_unsigned: false,
        })
    }

    /// Creates a builder that encodes the given columns as an index would, but without the table and index
    /// prefix.
    pub(crate) fn for_columns(table: &TableInfo, columns: &[usize]) -> Result<Self> {
        let columns = columns.iter().map(|at| {
            let ty = table.columns[*at].field_type.clone();
            Ok(KeyColumn {
                codec: ColumnCodec::new(&ty)?,
                ty,
                prefix: None,
                descending: false,
                elements: None,
            })
        });
        Ok(KeyBuilder {
            prefix: Vec::new(),
            columns: columns.collect::<Result<_>>()?,
            int_handle: None,
            ends_unsigned: false,
        })
    }

    pub(crate) fn for_index(table: &TableInfo, index: &IndexInfo) -> Result<Self> {
        let prefix = ilmenite_codec::index_prefix(table.id, index.id).to_vec();
        let mut columns = key_columns(table, index)?;
        let behind: Vec<usize> = handle_behind(table, index).collect();
        columns.extend(Self::for_columns(table, &behind)?.columns);
        Ok(KeyBuilder {
            prefix,
            columns,
            int_handle: None,
            ends_unsigned: !behind.is_empty() && has_unsigned_handle(table),
        })
    }

    /// Returns the prefix of `key` that covers its first `columns` columns, which must be ascending. If
    /// `with_null` is set and the next column is NULL, the prefix includes that column too.
    pub fn beginning<'k>(&self, key: &'k [u8], columns: usize, with_null: bool) -> Result<&'k [u8]> {
        let mut len = self.prefix.len();
        for column in &self.columns[..columns] {
            len += column.codec.decode_key(&key[len..], None)?.1;
        }
        if with_null && let (Datum::Null, null) = self.columns[columns].codec.decode_key(&key[len..], None)? {
            len += null;
        }
        Ok(&key[..len])
    }

    /// Returns the ranges of the keys that start with `group`, and whose column `at` is within `bound`. `group` is
    /// a `beginning` of `at` columns.
    pub fn ranges_in_group(
        &self,
        (group, at): (&[u8], usize),
        bound: &ColumnBound,
        ctx: &EvalContext,
    ) -> Result<Vec<BytesRange>> {
        let spans = self.spans(bound, &self.columns[at], &[], ctx)?;
        Ok(spans.into_iter().map(|span| whole(group, span)).collect())
    }

    /// Returns a test of whether a key is within `bounds`, if they restrict each column to single values.
    pub(crate) fn matcher(
        &self,
        bounds: &[ColumnBound],
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Option<impl Fn(&[u8]) -> bool + use<>>> {
        let spans = |(bound, column)| self.spans(bound, column, row, ctx);
        let columns: Vec<Vec<Span>> = bounds
            .iter()
            .zip(&self.columns)
            .map(spans)
            .collect::<Result<_>>()?;
        let (are_points, prefix) = (columns.iter().flatten().all(|span| span.point), self.prefix.len());
        Ok(are_points.then_some(move |key: &[u8]| {
            let rest = columns.iter().try_fold(&key[prefix..], |rest, values| {
                let below = values.partition_point(|value| value.start[..] <= *rest);
                rest.strip_prefix(&values[..below].last()?.start[..])
            });
            rest.is_some()
        }))
    }

    /// Returns the range that covers the whole table or index.
    pub fn everything(&self) -> BytesRange {
        BytesRange {
            start: self.prefix.clone(),
            end: ilmenite_codec::prefix_next(&self.prefix),
            point: false,
        }
    }

    /// Returns disjoint key ranges, in ascending order, for `bounds` on the leading key columns. For an
    /// unsigned integer handle, the ranges are in value order. That differs from key order, in which the
    /// upper half of the values comes first.
    pub(crate) fn ranges(
        &self,
        bounds: &[ColumnBound],
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Vec<BytesRange>> {
        if bounds.is_empty() {
            return Ok(match self.int_handle {
                Some(true) => unsigned_handle::halves(&self.prefix, &[self.not_null()]),
                _ => vec![self.everything()],
            });
        }
        if let Some(range) = self.of_ints(bounds, row, ctx) {
            return Ok(vec![range]);
        }
        if let Some(is_unsigned) = self.int_handle {
            let spans = self.spans(&bounds[0], &self.columns[0], row, ctx)?;
            return Ok(match is_unsigned {
                true => unsigned_handle::halves(&self.prefix, &spans),
                false => spans.into_iter().map(|span| whole(&self.prefix, span)).collect(),
            });
        }
        // The key prefixes formed by the equality columns processed so far.
        let mut pinned: Vec<Vec<u8>> = vec![self.prefix.clone()];
        let mut last: Option<Vec<Span>> = None;
        let mut point = true;
        for (at, (bound, column)) in bounds.iter().zip(&self.columns).enumerate() {
            let spans = self.spans(bound, column, row, ctx)?;
            if spans.is_empty() {
                return Ok(Vec::new());
            }
            let fits = pinned.len().min(spans.len()) == 1 || pinned.len() * spans.len() <= MAX_RANGES;
            if fits && self.ends_unsigned && at + 1 == self.columns.len() {
                let halves = pinned
                    .iter()
                    .flat_map(|prefix| unsigned_handle::halves_in_index(prefix, &spans));
                return Ok(halves.collect());
            }
            if fits && spans.iter().all(|span| span.point) {
                let mut longer = Vec::with_capacity(pinned.len() * spans.len());
                for prefix in &pinned {
                    for span in &spans {
                        let mut key = Vec::with_capacity(prefix.len() + span.start.len());
                        key.extend_from_slice(prefix);
                        key.extend_from_slice(&span.start);
                        longer.push(key);
                    }
                }
                pinned = longer;
            } else {
                (last, point) = (fits.then_some(spans), false);
                break;
            }
        }
        let Some(spans) = last else {
            return Ok(pinned
                .into_iter()
                .map(|start| BytesRange {
                    end: ilmenite_codec::prefix_next(&start),
                    start,
                    point,
                })
                .collect());
        };
        let mut ranges = Vec::with_capacity(pinned.len() * spans.len());
        for prefix in &pinned {
            ranges.extend(spans.iter().map(|span| whole(prefix, span.clone())));
        }
        Ok(ranges)
    }

    /// Returns the single range for bounds that equate each column with a signed integer column, constant or
    /// parameter. This fast path covers most joins and short statements, and avoids allocating intermediate
    /// lists.
    fn of_ints(&self, bounds: &[ColumnBound], row: &[Datum], ctx: &EvalContext) -> Option<BytesRange> {
        let int = |bound: &ColumnBound, column: &KeyColumn| {
            let value = bound.only_int()?;
            let (Op::Column { .. } | Op::Outer { .. } | Op::Const { .. } | Op::Param(_)) = value.op else {
                return None;
            };
            let is_plain = column.ty.is_signed_integer() && !column.descending && column.elements.is_none();
            match *value.eval_ref(row, ctx).ok()? {
                Datum::Int(value) if is_plain && column.prefix.is_none() => Some(value),
                _ => None,
            }
        };
        let mut start = Vec::new();
        for (bound, column) in bounds.iter().zip(&self.columns) {
            let value = int(bound, column)?;
            if start.is_empty() {
                // Reserve one extra byte, so that the caller can turn the key into a single-key range without
                // reallocating.
                start.reserve_exact(self.prefix.len() + 9 * bounds.len() + 1);
                start.extend_from_slice(&self.prefix);
            }
            start.extend(self.int_handle.is_none().then_some(INT_FLAG));
            start.extend_from_slice(&i64_bytes(value));
        }
        (!start.is_empty()).then(|| BytesRange {
            end: after(&start),
            start,
            point: true,
        })
    }

    /// Returns the ranges of encoded column values that satisfy all predicates of `bound`, in key order.
    fn spans(
        &self,
        bound: &ColumnBound,
        column: &KeyColumn,
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Vec<Span>> {
        let mut result: Option<Vec<Span>> = None;
        for union in &bound.all {
            let mut spans = Vec::with_capacity(union.len());
            for interval in union {
                if let Interval::Cells(search) = interval {
                    spans.extend(self.cells(search.area(&column.ty, row, ctx)));
                    continue;
                }
                if let (Interval::Elements { of, any }, Some(elements)) = (interval, &column.elements) {
                    let document = of.eval(row, ctx)?;
                    spans.extend(self.elements(&document, *any, elements, &column.codec)?);
                    continue;
                }
                if let Interval::Selected {
                    subquery,
                    column: at,
                    comparer,
                    ..
                } = interval
                    && let (Op::Subquery { id, .. }, Some(subqueries)) = (&subquery.op, ctx.subqueries.get())
                {
                    for selected in subqueries.rows(*id)?.iter() {
                        ctx.check_cancelled()?;
                        spans.extend(self.point(&selected[*at], comparer, column, ctx)?);
                    }
                    continue;
                }
                if let Some(span) = self.span(interval, column, row, ctx)? {
                    spans.push(span);
                }
            }
            spans.sort_unstable_by(|a, b| a.start.cmp(&b.start));
            let spans = merge(spans);
            result = Some(match result {
                None => spans,
                Some(so_far) => intersect(&so_far, &spans),
            });
        }
        let spans = result.unwrap_or_default();
        Ok(if column.descending {
            spans.into_iter().rev().map(Span::inverted).collect()
        } else {
            spans
        })
    }

    /// Returns the span of all non-NULL values.
    fn not_null(&self) -> Span {
        match self.int_handle {
            Some(_) => Span {
                start: vec![0; 8],
                end: Vec::new(),
                point: false,
            },
            None => Span {
                start: vec![1],
                end: Vec::new(),
                point: false,
            },
        }
    }

    /// Converts an interval to a span of encoded values. Returns `None` if no value of the column is in the
    /// interval.
    fn span(
        &self,
        interval: &Interval,
        column: &KeyColumn,
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Option<Span>> {
        match interval {
            Interval::Elements { .. } | Interval::Cells(_) => Err(Error::bug(
                "a bound on array elements or cells was applied to an ordinary key column",
            )),
            Interval::Selected { .. } => Err(Error::bug(
                "a key range depends on a subquery whose result is not available",
            )),
            Interval::Prefix { pattern, escape } => {
                let prefix = like_prefix(&pattern.eval(row, ctx)?, *escape);
                let codec = column.prefix.as_ref().unwrap_or(&column.codec);
                Ok(Some(match codec.keys_beginning_with(prefix.as_bytes()) {
                    Some([start, end]) => Span {
                        start,
                        end,
                        point: false,
                    },
                    None => self.not_null(),
                }))
            }
            Interval::Null if self.int_handle.is_some() => Ok(None),
            Interval::Null => Ok(Some(Span {
                start: vec![0],
                end: vec![1],
                point: true,
            })),
            Interval::Point {
                value,
                comparer,
                null_safe,
            } => {
                let value = value.eval(row, ctx)?;
                if value == Datum::Null && *null_safe {
                    return self.span(&Interval::Null, column, row, ctx);
                }
                self.point(&value, comparer, column, ctx)
            }
            Interval::Between { low, high } => {
                let edges = [(low.as_deref(), true), (high.as_deref(), false)];
                self.between(edges, column, row, ctx)
            }
        }
    }

    /// Returns the span between two optional endpoints. Each entry of `edges` has a flag that is true for the
    /// lower endpoint.
    fn between(
        &self,
        edges: [(Option<&IntervalEndpoint>, bool); 2],
        column: &KeyColumn,
        row: &[Datum],
        ctx: &EvalContext,
    ) -> Result<Option<Span>> {
        let mut span = self.not_null();
        for (edge, is_low) in edges {
            let Some(edge) = edge else { continue };
            let value = edge.value.eval(row, ctx)?;
            match self.place(&value, is_low, &edge.comparer, column, ctx)? {
                BoundPosition::Null => return Ok(None),
                BoundPosition::Unknown => {}
                BoundPosition::At(key, order) if is_low => {
                    let inclusive = order.is_gt() || (order.is_eq() && edge.inclusive);
                    span.start = if inclusive || column.prefix.is_some() {
                        key
                    } else {
                        after(&key)
                    };
                    // The range starts after the greatest possible value, so it is empty.
                    if span.start.is_empty() {
                        return Ok(None);
                    }
                }
                BoundPosition::At(key, order) => {
                    let inclusive = order.is_lt() || (order.is_eq() && edge.inclusive);
                    span.end = if inclusive { after(&key) } else { key };
                    // The range has an exclusive end at the smallest possible value, so it is empty.
                    if !span.end.is_empty() && span.end.iter().all(|b| *b == 0) {
                        return Ok(None);
                    }
                }
            }
        }
        Ok((span.end.is_empty() || span.start < span.end).then_some(span))
    }

    fn point(
        &self,
        value: &Datum,
        comparer: &Comparer,
        column: &KeyColumn,
        ctx: &EvalContext,
    ) -> Result<Option<Span>> {
        if *value == Datum::Null {
            return Ok(None);
        }
        let value = match to_column(value, &column.ty, comparer, ctx)? {
            Some((value, Ordering::Equal)) => value,
            // The column's type cannot represent the value exactly, so no row can equal it.
            Some(_) => return Ok(None),
            None => return Ok(Some(self.not_null())),
        };
        let Some(key) = self.encode(&value, column, ctx)? else {
            return Ok(Some(self.not_null()));
        };
        let last = self.encode_last(&value, column, ctx)?;
        let end = after(last.as_ref().unwrap_or(&key));
        let start = match &column.prefix {
            Some(prefix) => least_key(prefix, &value, false)?,
            None => key,
        };
        Ok(Some(Span {
            start,
            end,
            point: column.prefix.is_none() && last.is_none(),
        }))
    }

    /// Returns the position of a bound value in the column's key order.
    fn place(
        &self,
        value: &Datum,
        is_low: bool,
        comparer: &Comparer,
        column: &KeyColumn,
        ctx: &EvalContext,
    ) -> Result<BoundPosition> {
        if *value == Datum::Null {
            return Ok(BoundPosition::Null);
        }
        let Some((nearest, order)) = to_column(value, &column.ty, comparer, ctx)? else {
            return Ok(BoundPosition::Unknown);
        };
        if let Some(prefix) = column.prefix.as_ref().filter(|_| is_low) {
            return Ok(BoundPosition::At(least_key(prefix, &nearest, true)?, order));
        }
        let key = match self.encode_last(&nearest, column, ctx)? {
            Some(last) if !is_low => Some(last),
            _ => self.encode(&nearest, column, ctx)?,
        };
        Ok(match key {
            Some(key) => BoundPosition::At(key, order),
            None => BoundPosition::Unknown,
        })
    }

    /// Encodes the later occurrence of a local TIMESTAMP that is ambiguous because clocks were set back.
    /// Returns `None` for any other value.
    fn encode_last(&self, value: &Datum, column: &KeyColumn, ctx: &EvalContext) -> Result<Option<Vec<u8>>> {
        let Datum::Time(time) = value else { return Ok(None) };
        if column.ty.tp != TypeCode::Timestamp {
            return Ok(None);
        }
        let Some(again) = time.again(&ctx.time_zone) else {
            return Ok(None);
        };
        let mut out = Vec::with_capacity(16);
        column.codec.encode_key(&Datum::Time(again), None, &mut out)?;
        Ok(Some(out))
    }

    fn encode(&self, value: &Datum, column: &KeyColumn, ctx: &EvalContext) -> Result<Option<Vec<u8>>> {
        if let Some(unsigned) = self.int_handle {
            return Ok(match (unsigned, value) {
                (false, Datum::Int(n)) => Some(i64_bytes(*n).to_vec()),
                (true, Datum::UInt(n)) => Some(n.to_be_bytes().to_vec()),
                _ => {
                    return Err(Error::bug(
                        "the bound on an integer primary key is not an integer of the key's signedness",
                    ));
                }
            });
        }
        let mut out = Vec::with_capacity(16);
        let first = match value {
            Datum::Time(time) => &Datum::Time(time.first()),
            other => other,
        };
        // A time outside the column's range, such as a TIMESTAMP before 1970, cannot be encoded and does not
        // restrict the range.
        match column.codec.encode_key(first, Some(&ctx.time_zone), &mut out) {
            Ok(()) => Ok(Some(out)),
            Err(_) if column.ty.is_time() => Ok(None),
            Err(e) => Err(e.into()),
        }
    }
}

fn whole(prefix: &[u8], span: Span) -> BytesRange {
    let end = if span.end.is_empty() {
        ilmenite_codec::prefix_next(prefix)
    } else {
        [prefix, &span.end].concat()
    };
    BytesRange {
        start: [prefix, &span.start].concat(),
        end,
        point: span.point,
    }
}

/// Returns the spans of column values that `bound` allows, in the encoding that column statistics use. The
/// bound must not reference any row.
pub(crate) fn values_within(
    column: &ColumnInfo,
    bound: &ColumnBound,
    ctx: &EvalContext,
) -> Result<Vec<Span>> {
    let ty = column.field_type.clone();
    let column = KeyColumn {
        codec: ColumnCodec::with_prefix(&ty, Some(ilmenite_stats::PREFIX_CHARS))?,
        ty,
        prefix: None,
        descending: false,
        elements: None,
    };
    let alone = KeyBuilder {
        prefix: Vec::new(),
        columns: Vec::new(),
        int_handle: None,
        ends_unsigned: false,
    };
    alone.spans(bound, &column, &[], ctx)
}

/// Returns the primary key columns that follow an index's own columns in its keys and can serve as extra key
/// columns (index extensions). They are a prefix of the clustered primary key. Unique and global indexes have
/// none.
pub fn handle_behind<'t>(table: &'t TableInfo, index: &'t IndexInfo) -> impl Iterator<Item = usize> + 't {
    let clustered = table.primary_index().filter(|_| table.is_common_handle);
    let parts = clustered.into_iter().flat_map(|key| &key.columns);
    let parts = parts.map_while(|part| (part.length < 0 && !part.descending).then_some(part.offset));
    let is_new = |column: &usize| index.columns.iter().all(|part| part.offset != *column);
    let handle = table
        .handle_column()
        .map(|column| column.offset)
        .into_iter()
        .chain(parts);
    handle.take_while(move |column| !index.unique && !index.is_global() && is_new(column))
}

pub fn has_unsigned_handle(table: &TableInfo) -> bool {
    table
        .handle_column()
        .is_some_and(|column| column.field_type.is_unsigned())
}

fn key_columns(table: &TableInfo, index: &IndexInfo) -> Result<Vec<KeyColumn>> {
    index
        .columns
        .iter()
        .map(|part| {
            let ty = table.columns[part.offset].field_type.clone();
            let prefix_len = usize::try_from(part.length).ok();
            Ok(KeyColumn {
                codec: ColumnCodec::new(&ty)?,
                prefix: match prefix_len {
                    Some(_) => Some(ColumnCodec::with_prefix(&ty, prefix_len)?),
                    None => None,
                },
                descending: part.descending,
                elements: ArrayElementConverter::for_column(table, &table.columns[part.offset])?,
                ty,
            })
        })
        .collect()
}

/// For a prefix index column, returns the smallest key of any value that equals `value`, or that is greater
/// than or equal to `value` if `or_after` is set.
fn least_key(prefix: &ColumnCodec, value: &Datum, or_after: bool) -> Result<Vec<u8>> {
    let mut key = Vec::with_capacity(16);
    prefix.encode_least_key(value, or_after, &mut key)?;
    Ok(key)
}
