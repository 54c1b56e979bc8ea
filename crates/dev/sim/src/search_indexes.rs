//! Adds SPATIAL or VECTOR indexes to the workload, and checks their entries without using their encoders.
//!
//! The tables get a stored generated column `g`, which changes with the column `a`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ilmenite_alter::IndexSpec;
use ilmenite_catalog::{ColumnInfo, IndexInfo, SchemaState, TableInfo, VectorMetric};
use ilmenite_codec::Handle;
use ilmenite_codec::key::index_prefix;
use ilmenite_table::{IndexCodec, term_number};
use ilmenite_types::{FieldFlags, FieldType, GeometryType};

use crate::settings::SearchKind;
use crate::sim::Sim;
use crate::table;

/// The number of different vectors. Many rows share each of them, so a stale entry differs from its peers.
const VECTORS: i64 = 23 * 17;
/// The lists of the NULL vectors and of an untrained index. The lists of a model follow them.
const NULL_LIST: u128 = 0;
const UNTRAINED_LIST: u128 = 1;

pub(crate) fn column(kind: SearchKind) -> ColumnInfo {
    let (field_type, expression) = match kind {
        SearchKind::Vector => (
            FieldType::vector(2),
            "to_vector(concat('[', a % 23, ',', a % 17, ']'))",
        ),
        SearchKind::Spatial => (
            FieldType::geometry(GeometryType::Geometry, Some(0)),
            "linestring(point(id, ifnull(a, -1)), point(id + 1, ifnull(a, -1) + 1))",
        ),
    };
    let mut column = ColumnInfo::new("g", field_type);
    column
        .field_type
        .flags
        .set(FieldFlags::NOT_NULL, kind == SearchKind::Spatial);
    (column.generated.expression, column.generated.stored) = (expression.into(), true);
    column
}

pub(crate) fn index(name: &str, kind: SearchKind) -> IndexSpec {
    IndexSpec {
        spatial: kind == SearchKind::Spatial,
        vector: (kind == SearchKind::Vector).then_some(VectorMetric::Euclidean),
        ..table::index(name, &["g"], false)
    }
}

/// The cell or list of an entry, and the entry's value.
type Entry = (u128, Bytes);

/// Checks that every public SPATIAL and VECTOR index has the right entries for each row, and no others.
pub(crate) fn entries_match_rows(sim: &Sim, table: &TableInfo, rows: &table::Rows) {
    let is_checked =
        |index: &&IndexInfo| (index.is_spatial() || index.is_vector()) && index.state == SchemaState::Public;
    for index in table.indexes.iter().filter(is_checked) {
        let Some(mut entries) = entries_by_row(sim, table, index) else {
            return sim.violation(format!("cannot decode an entry of index {}", index.name));
        };
        let mut peers = BTreeMap::new();
        for (id, (a, _)) in rows {
            let own = entries.remove(id).unwrap_or_default();
            let is_right = match index.is_spatial() {
                true => covers_unit_square(&own, [*id, a.unwrap_or(-1)]),
                false => is_in_its_list(&own, a.map(|a| a % VECTORS), index, &mut peers),
            };
            if !is_right {
                return sim.violation(format!(
                    "WRONG INDEX {}: row {id} with {a:?} has {own:?}",
                    index.name
                ));
            }
        }
        if !entries.is_empty() {
            sim.violation(format!(
                "WRONG INDEX {}: entries without rows: {entries:?}",
                index.name
            ));
        } else if !rows.is_empty() {
            ilmenite_base::mark(match (index.is_spatial(), index.vector_model()) {
                (true, _) => "SPATIAL index checked",
                (false, Some(_)) => "trained VECTOR index checked",
                (false, None) => "untrained VECTOR index checked",
            });
        }
    }
}

fn entries_by_row(sim: &Sim, table: &TableInfo, index: &IndexInfo) -> Option<BTreeMap<i64, Vec<Entry>>> {
    let (codec, mut entries) = (IndexCodec::new(table, index).ok()?, BTreeMap::<_, Vec<_>>::new());
    for physical_id in table.physical_ids() {
        for (key, value) in sim.world.pairs(&index_prefix(physical_id, index.id)) {
            let Handle::Int(id) = codec.row_of(&key, &value).ok()?.handle else {
                return None;
            };
            let (term, _) = term_number(&key, 0, &mut Vec::new()).ok()?;
            entries.entry(id).or_default().push((term, value));
        }
    }
    Some(entries)
}

/// Returns whether the cells contain all corners of the unit square at `origin`, and each contains one.
fn covers_unit_square(entries: &[Entry], origin: [i64; 2]) -> bool {
    // A cell is a Z-order position, followed by a byte with its depth. Each axis has 56 bits, 20 of which are
    // fractional, and its middle is zero.
    let contains = |cell: u128, point: [i64; 2]| {
        let [x, y] = point.map(|coordinate| ((coordinate << 20) + (1 << 55)) as u128);
        let position = cell >> 8;
        let is_equal_at = |bit: u32| position >> (2 * bit) & 3 == (x >> bit & 1) << 1 | y >> bit & 1;
        (0..56).rev().take(cell as u8 as usize).all(is_equal_at)
    };
    let corners = [[0, 0], [0, 1], [1, 0], [1, 1]].map(|[x, y]| [origin[0] + x, origin[1] + y]);
    let cell_of = |corner| entries.iter().position(|(cell, _)| contains(*cell, corner));
    let used: BTreeSet<Option<usize>> = corners.into_iter().map(cell_of).collect();
    used.into_iter().eq((0..entries.len()).map(Some))
}

/// Returns whether a row has one entry in a list that suits its vector, with the same code as the earlier rows
/// with that vector. `peers` collects their entries.
fn is_in_its_list(
    entries: &[Entry],
    vector: Option<i64>,
    index: &IndexInfo,
    peers: &mut BTreeMap<i64, Entry>,
) -> bool {
    match (entries, vector, index.vector_model()) {
        ([(list, _)], None, _) => *list == NULL_LIST,
        ([(list, _)], Some(_), None) => *list == UNTRAINED_LIST,
        ([entry], Some(vector), Some(_)) => {
            entry.0 > UNTRAINED_LIST && peers.entry(vector).or_insert_with(|| entry.clone()) == entry
        }
        _ => false,
    }
}
