//! Translates index definitions.

use ilmenite_alter::{IndexPart, IndexSpec};
use ilmenite_catalog::{Name, VectorMetric};
use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::{CastType, Expr};
use ilmenite_parser::{
    ColumnDef, IndexDef, IndexKind, IndexPartDef, VectorDistance, split_time_zone, with_time_zone,
};
use ilmenite_types::{Charset, Collation};

/// Returns the indexes implied by PRIMARY KEY and UNIQUE in a column definition, each with its CLUSTERED or
/// NONCLUSTERED setting if one is given. As in MySQL, a column with both gets two indexes.
pub(crate) fn column_keys(def: &ColumnDef) -> impl Iterator<Item = (IndexSpec, Option<bool>)> {
    let kinds = [def.primary.then_some(true), def.unique.then_some(false)];
    kinds
        .into_iter()
        .flatten()
        .map(|is_primary| column_key(def, is_primary))
}

fn column_key(def: &ColumnDef, is_primary: bool) -> (IndexSpec, Option<bool>) {
    let index = IndexSpec {
        columns: vec![IndexPart {
            column: Name::new(&def.name),
            column_id: None,
            length: None,
            expression: None,
            descending: false,
        }],
        unique: true,
        primary: is_primary,
        global: def.global,
        ..IndexSpec::default()
    };
    (index, def.clustered.filter(|_| is_primary))
}

/// Rejects primary key columns that are explicitly declared NULL. Columns without a declaration implicitly
/// become NOT NULL.
pub(crate) fn check_primary_parts<'d>(
    primary: &IndexSpec,
    mut columns: impl Iterator<Item = &'d ColumnDef>,
) -> Result<()> {
    let is_part = |column: &ColumnDef| {
        let name = Name::new(&column.name);
        primary.columns.iter().any(|part| part.column.lower == name.lower)
    };
    match columns.any(|column| column.nullable == Some(true) && is_part(column)) {
        true => Err(Error::primary_cant_have_null()),
        false => Ok(()),
    }
}

/// Adds an explicit COLLATE to an index expression of the form `CAST(… AS CHAR)`. The cast takes the
/// connection's collation, and the index must record it to match the same expression in queries.
fn with_collation(text: &str, expr: &Expr, collation: Collation, implied: Collation) -> String {
    if let Expr::Cast(cast) = expr.without_parentheses() && let CastType::Char { charset, binary: false, .. } = &cast.target && !cast.array
// The stored text names utf8mb4 if the cast has no character set.
&& Charset::by_name(charset.as_deref().unwrap_or("utf8mb4")) == Some(collation.charset()) && collation != implied
    {
        let (text, zone) = split_time_zone(text);
        return with_time_zone(&format!("({text} collate {})", collation.name()), zone);
    }
    text.to_owned()
}

/// Returns the metric of a VECTOR index, and replaces TiDB's key part `(VEC_L2_DISTANCE(v))` with its column.
fn vector_metric(def: &IndexDef, columns: &mut [IndexPart]) -> Result<Option<VectorMetric>> {
    let IndexKind::Vector(distance) = def.kind else {
        return Ok(None);
    };
    let mut metric = distance.map(|distance| match distance {
        VectorDistance::Euclidean => VectorMetric::Euclidean,
        VectorDistance::Cosine => VectorMetric::Cosine,
        VectorDistance::InnerProduct => VectorMetric::InnerProduct,
    });
    if let (Some(IndexPartDef::Expression { expr, .. }), Some(last)) = (def.parts.last(), columns.last_mut())
        && let Expr::Function(call) = expr.without_parentheses()
        && let [Expr::Column(column)] = &call.args[..]
        && let Some(named) = VectorMetric::ALL
            .into_iter()
            .find(|of| Some(of.distance()) == ilmenite_expr::metric_of_function(&call.name))
        && *metric.get_or_insert(named) == named
    {
        (last.column, last.expression) = (Name::new(&column.name), None);
    }
    match columns.iter().any(|part| part.expression.is_some()) {
        true => Err(Error::wrong_arguments(
            "VECTOR INDEX: only its last part can be an expression, which must name its distance, as in (VEC_COSINE_DISTANCE(column))",
        )),
        false => Ok(metric.or(Some(VectorMetric::Euclidean))),
    }
}

/// Translates an index definition. `collation` is the connection's collation, and `implied` is the one that
/// the table gives to a cast.
pub(crate) fn index_spec(def: &IndexDef, collation: Collation, implied: Collation) -> Result<IndexSpec> {
    let mut columns: Vec<IndexPart> = Vec::with_capacity(def.parts.len());
    for part in &def.parts {
        match part {
            IndexPartDef::Column {
                name,
                length,
                descending,
            } => {
                if *length == Some(0) {
                    return Err(Error::key_part_zero(name));
                }
                let column = Name::new(name);
                if columns.iter().any(|c| c.column.lower == column.lower) {
                    return Err(Error::duplicate_column(name));
                }
                let length = length.map(|n| u32::try_from(n).unwrap_or(u32::MAX));
                columns.push(IndexPart {
                    column,
                    column_id: None,
                    length,
                    expression: None,
                    descending: *descending,
                });
            }
            IndexPartDef::Expression {
                text,
                expr,
                descending,
            } => columns.push(IndexPart {
                column: Name::new(""),
                column_id: None,
                length: None,
                expression: Some(with_collation(text, expr, collation, implied)),
                descending: *descending,
            }),
        }
    }
    Ok(IndexSpec {
        name: def.name.as_deref().map(Name::new),
        vector: vector_metric(def, &mut columns)?,
        columns,
        unique: matches!(def.kind, IndexKind::Unique | IndexKind::Primary),
        primary: def.kind == IndexKind::Primary,
        invisible: def.invisible,
        comment: def.comment.clone(),
        if_not_exists: def.if_not_exists,
        implicit: false,
        fulltext: super::fulltext::default_settings(def)?,
        spatial: def.kind == IndexKind::Spatial,
        using_btree: def.using_btree,
        condition: def.condition.clone(),
        global: def.global,
    })
}
