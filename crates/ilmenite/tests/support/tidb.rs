//! Builds key-value pairs in TiDB 8.5's storage format: JSON schemas, rows and index entries. The encoders
//! follow TiDB's source code and deliberately do not use the codecs under test.

use std::collections::BTreeMap;

use serde_json::{Value, json};

pub(crate) type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

/// Encodes an integer in TiDB's memcomparable key format.
fn number(n: i64) -> [u8; 8] {
    ((n as u64) ^ (1 << 63)).to_be_bytes()
}

/// Encodes bytes in memcomparable format: groups of eight, each followed by a marker that gives the amount of
/// padding.
pub(crate) fn bytes(data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut groups: Vec<&[u8]> = data.chunks(8).collect();
    if data.len().is_multiple_of(8) {
        groups.push(&[]);
    }
    for group in groups {
        out.extend_from_slice(group);
        out.resize(out.len() + 8 - group.len(), 0);
        out.push(255 - (8 - group.len()) as u8);
    }
    out
}

fn hash(name: &str, field: &str) -> Vec<u8> {
    let mut key = [b"m", &bytes(name.as_bytes())[..], &[0, 0, 0, 0, 0, 0, 0, b'h']].concat();
    key.extend(bytes(field.as_bytes()));
    key
}

fn string(name: &str) -> Vec<u8> {
    [b"m", &bytes(name.as_bytes())[..], &[0, 0, 0, 0, 0, 0, 0, b's']].concat()
}

pub(crate) fn name(text: &str) -> Value {
    json!({"O": text, "L": text.to_lowercase()})
}

/// A column value that can be encoded in a row or an index entry.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Cell {
    Null,
    Int(i64),
    /// A VARCHAR with the collation utf8mb4_bin. `Folded` is a VARCHAR with utf8mb4_general_ci.
    Text(&'static str),
    Folded(&'static str),
}

impl Cell {
    /// Encodes the value for a row: integers in the fewest bytes that hold them, and strings unchanged.
    fn stored(&self) -> Vec<u8> {
        match self {
            Cell::Null => Vec::new(),
            Cell::Int(n) if i8::try_from(*n).is_ok() => vec![*n as u8],
            Cell::Int(n) if i16::try_from(*n).is_ok() => (*n as i16).to_le_bytes().to_vec(),
            Cell::Int(n) if i32::try_from(*n).is_ok() => (*n as i32).to_le_bytes().to_vec(),
            Cell::Int(n) => n.to_le_bytes().to_vec(),
            Cell::Text(text) | Cell::Folded(text) => text.as_bytes().to_vec(),
        }
    }

    /// Encodes the value for a key. Strings are encoded as collation weights without trailing spaces.
    fn sorted(&self) -> Vec<u8> {
        match self {
            Cell::Null => vec![0],
            Cell::Int(n) => [&[3], &number(*n)[..]].concat(),
            Cell::Text(text) => [&[1], &bytes(text.trim_end_matches(' ').as_bytes())[..]].concat(),
            Cell::Folded(text) => {
                let upper = text.trim_end_matches(' ').to_uppercase();
                let weights: Vec<u8> = upper.encode_utf16().flat_map(u16::to_be_bytes).collect();
                [&[1], &bytes(&weights)[..]].concat()
            }
        }
    }

    fn cut(&self, length: usize) -> Cell {
        match self {
            Cell::Text(text) => Cell::Text(text.get(..length).unwrap_or(text)),
            other => other.clone(),
        }
    }
}

/// Encodes a row in TiDB's row format version 2, in the small variant with one-byte column ids.
pub(crate) fn row(cells: &[(u8, Cell)]) -> Vec<u8> {
    let mut there: Vec<_> = cells.iter().filter(|(_, cell)| *cell != Cell::Null).collect();
    let mut nulls: Vec<u8> = cells
        .iter()
        .filter(|(_, cell)| *cell == Cell::Null)
        .map(|(id, _)| *id)
        .collect();
    there.sort_by_key(|(id, _)| *id);
    nulls.sort_unstable();
    let mut out = vec![128, 0, there.len() as u8, 0, nulls.len() as u8, 0];
    out.extend(there.iter().map(|(id, _)| *id));
    out.extend(nulls);
    let mut data = Vec::new();
    for (_, cell) in there {
        data.extend(cell.stored());
        out.extend((data.len() as u16).to_le_bytes());
    }
    out.extend(data);
    out
}

#[derive(Debug, Clone)]
pub(crate) enum Handle {
    Int(i64),
    /// The handle of a table with a clustered non-integer primary key.
    Common(Vec<u8>),
}

impl Handle {
    pub(crate) fn of_key(cells: &[Cell]) -> Handle {
        Handle::Common(cells.iter().flat_map(Cell::sorted).collect())
    }

    fn bytes(&self) -> Vec<u8> {
        match self {
            Handle::Int(id) => number(*id).to_vec(),
            Handle::Common(bytes) => bytes.clone(),
        }
    }

    /// Formats the handle as `ilmenite check` prints it.
    pub(crate) fn shown(&self) -> String {
        match self {
            Handle::Int(id) => id.to_string(),
            Handle::Common(bytes) => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
        }
    }
}

/// An index definition. Each column is given by its id and an optional prefix length in characters.
#[derive(Debug, Clone)]
pub(crate) struct Index {
    pub id: i64,
    pub name: &'static str,
    pub unique: bool,
    pub columns: &'static [(u8, Option<usize>)],
    /// For a global index, the id of the partitioned table.
    pub global: Option<i64>,
}

pub(crate) fn record_key(table: i64, handle: &Handle) -> Vec<u8> {
    [b"t", &number(table)[..], b"_r", &handle.bytes()].concat()
}

/// Returns the key and value of a row's index entry. `cells` holds the row's values by column id, and `table`
/// is the table or partition id.
pub(crate) fn entry(table: i64, index: &Index, cells: &[(u8, Cell)], handle: &Handle) -> (Vec<u8>, Vec<u8>) {
    let value_of = |id: u8, length: Option<usize>| {
        let cell = cells
            .iter()
            .find(|(of, _)| *of == id)
            .map_or(Cell::Null, |(_, cell)| cell.clone());
        length.map_or(cell.clone(), |length| cell.cut(length))
    };
    let values: Vec<(u8, Cell)> = index
        .columns
        .iter()
        .map(|(id, length)| (*id, value_of(*id, *length)))
        .collect();
    let distinct = index.unique && values.iter().all(|(_, cell)| *cell != Cell::Null);
    let owner = index.global.unwrap_or(table);
    let mut key = [b"t", &number(owner)[..], b"_i", &number(index.id)].concat();
    key.extend(values.iter().flat_map(|(_, cell)| cell.sorted()));
    let partition = [&[126], &number(table)[..]].concat();
    if !distinct {
        if index.global.is_some() {
            key.extend(&partition);
        }
        if let Handle::Int(_) = handle {
            key.push(3);
        }
        key.extend(handle.bytes());
    }
    // Strings cannot be recovered from collation weights, which also omit trailing spaces. If the index
    // contains a string, the value therefore stores all indexed columns (TiDB's "restored data").
    let restored = values
        .iter()
        .any(|(_, cell)| matches!(cell, Cell::Text(_) | Cell::Folded(_)));
    let strings = if restored { row(&values) } else { Vec::new() };
    let value = match handle {
        Handle::Int(_) if index.global.is_some() && !distinct && !restored => [&[0], &partition[..]].concat(),
        Handle::Int(id) if distinct && restored => [&[8], &strings[..], &id.to_be_bytes()].concat(),
        Handle::Int(id) if distinct => id.to_be_bytes().to_vec(),
        Handle::Int(_) if restored => {
            let mut value = [&[0], &strings[..]].concat();
            let missing = 10_usize.saturating_sub(value.len());
            value[0] = missing as u8;
            value.resize(value.len() + missing, 0);
            value
        }
        Handle::Int(_) => b"0".to_vec(),
        Handle::Common(bytes) if distinct => {
            [&[0, 125, 1, 127], &(bytes.len() as u16).to_be_bytes()[..], bytes].concat()
        }
        Handle::Common(_) => vec![0, 125, 1],
    };
    (key, value)
}

/// Returns TiDB's JSON for a column. `kind` is the MySQL type number.
pub(crate) fn column(id: i64, column: &str, kind: u8, flags: u32, length: i64, collate: &str) -> Value {
    let charset = collate.split('_').next().unwrap_or_default();
    json!({
        "id": id, "name": name(column), "offset": id - 1, "origin_default": null, "origin_default_bit": null,
        "default": null, "default_bit": null, "default_is_expr": false, "generated_expr_string": "",
        "generated_stored": false, "dependences": null,
        "type": {
            "Tp": kind, "Flag": flags, "Flen": length, "Decimal": 0, "Charset": charset, "Collate": collate,
            "Elems": null, "ElemsIsBinaryLit": null, "Array": false
        },
        "state": 5, "comment": "", "hidden": false, "change_state_info": null, "version": 2
    })
}

fn index_json(index: &Index, columns: &[Value]) -> Value {
    let parts = index.columns.iter().map(|(id, length)| {
        let at = usize::from(*id) - 1;
        json!({"name": columns[at]["name"], "offset": at, "length": length.map_or(-1, |length| length as i64)})
    });
    json!({
        "id": index.id, "idx_name": name(index.name), "tbl_name": name(""), "idx_cols": parts.collect::<Vec<_>>(),
        "state": 5, "backfill_state": 0, "comment": "", "index_type": 1, "is_unique": index.unique,
        "is_primary": index.name == "PRIMARY", "is_invisible": false, "is_global": index.global.is_some(), "global_index_version": 1, "mv_index": false,
        "vector_index": null
    })
}

/// Returns TiDB's JSON for a table definition.
pub(crate) fn table(id: i64, of: &str, columns: &[Value], indexes: &[Index]) -> Value {
    let list: Vec<Value> = indexes.iter().map(|index| index_json(index, columns)).collect();
    json!({
        "id": id, "name": name(of), "charset": "utf8mb4", "collate": "utf8mb4_bin", "cols": columns,
        "index_info": if list.is_empty() { Value::Null } else { list.into() },
        "constraint_info": null, "fk_info": null, "state": 5, "pk_is_handle": true, "is_common_handle": false,
        "common_handle_version": 0, "comment": "", "auto_inc_id": 0, "auto_id_cache": 0, "auto_rand_id": 0,
        "max_col_id": columns.len(), "max_idx_id": indexes.len(), "max_fk_id": 0, "max_cst_id": 0,
        "update_timestamp": 455_000_000_000_000_000_u64, "ShardRowIDBits": 0, "max_shard_row_id_bits": 0,
        "auto_random_bits": 0, "auto_random_range_bits": 0, "pre_split_regions": 0, "partition": null, "compression": "",
        "view": null, "sequence": null, "Lock": null, "version": 5, "tiflash_replica": null, "is_columnar": false,
        "temp_table_type": 0, "cache_table_status": 0, "policy_ref_info": null, "stats_options": null,
        "exchange_partition_info": null, "ttl_info": null, "revision": 1
    })
}

/// Returns the metadata of two databases: `mysql` (id 1), which records that new collations are enabled, and
/// `shop` (id 2), which contains `tables`.
pub(crate) fn schemas(tables: &[Value]) -> Pairs {
    let mut pairs = Pairs::new();
    pairs.insert(string("BootstrapKey"), b"218".to_vec());
    pairs.insert(string("SchemaVersionKey"), b"57".to_vec());
    pairs.insert(string("NextGlobalID"), b"900".to_vec());
    for (id, schema) in [(1, "mysql"), (2, "shop")] {
        let row = json!({"id": id, "db_name": name(schema), "charset": "utf8mb4", "collate": "utf8mb4_bin", "state": 5,
            "policy_ref_info": null});
        pairs.insert(hash("DBs", &format!("DB:{id}")), row.to_string().into_bytes());
    }
    let text = |id, of| column(id, of, 15, 1, 1024, "utf8mb4_bin");
    let facts = [
        text(1, "VARIABLE_NAME"),
        text(2, "VARIABLE_VALUE"),
        text(3, "COMMENT"),
    ];
    let mut system = table(20, "tidb", &facts, &[]);
    system["pk_is_handle"] = false.into();
    pairs.insert(hash("DB:1", "Table:20"), system.to_string().into_bytes());
    let fact = [
        (1, Cell::Text("new_collation_enabled")),
        (2, Cell::Text("True")),
        (3, Cell::Text("If the new collations are enabled.")),
    ];
    pairs.insert(record_key(20, &Handle::Int(1)), row(&fact));
    for table in tables {
        pairs.insert(
            hash("DB:2", &format!("Table:{}", table["id"])),
            table.to_string().into_bytes(),
        );
    }
    pairs
}
