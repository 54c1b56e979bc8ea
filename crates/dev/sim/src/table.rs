//! Defines the simulated tables and their schema changes. Also pins, locks and writes the tables in the same
//! way as a SQL session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_alter::{
    AlterAction, CreateTable, DdlStatement, IndexPart, IndexSpec, PartitionChange, TableName,
};
use ilmenite_catalog::{
    Catalog, CheckInfo, ColumnId, ColumnInfo, Name, PartitionDefinition, PartitionInfo, PartitionKind,
    PinOutcome, SchemaState, TableId, TableInfo, TableRef, TransactionPins,
};
use ilmenite_codec::key::record_key;
use ilmenite_codec::row::Cell;
use ilmenite_codec::{Handle, RowDecoder, RowView};
use ilmenite_expr::{EvalContext, StatementFacts};
use ilmenite_store::{StoreRef, Transaction, TxnMode};
use ilmenite_table::{
    OldRow, Partitioner, Row, RowChange, RowOutcome, TableWriter, WriteOptions, handle_layout, row_column,
};
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};
use rand::RngExt;
use rand::rngs::StdRng;

/// The lock wait timeout.
const LOCK_WAIT: Duration = Duration::from_secs(4);

/// The values of a row's nullable column `a` and of its column `b`.
pub type Values = (Option<i64>, String);

pub(crate) type Rows = BTreeMap<i64, Values>;

/// A write to one row, identified by its integer primary key.
#[derive(Debug, Clone)]
pub enum Change {
    Insert(i64, Values),
    Update(i64, Values),
    Delete(i64),
}

impl Change {
    pub fn id(&self) -> i64 {
        match self {
            Change::Insert(id, _) | Change::Update(id, _) | Change::Delete(id) => *id,
        }
    }

    pub fn after(&self) -> Option<&Values> {
        match self {
            Change::Insert(_, values) | Change::Update(_, values) => Some(values),
            Change::Delete(_) => None,
        }
    }
}

fn text(tp: TypeCode) -> FieldType {
    let mut ty = FieldType {
        flen: 20,
        ..FieldType::new(tp)
    };
    ty.flags.set(FieldFlags::NOT_NULL, true);
    ty
}

/// Generates a schema change that preserves all values: replacing the primary key, adding or dropping a
/// CHECK, or changing a column type. `number` must be unique, and is used to name a new constraint.
pub fn remake(table: &TableInfo, number: u64, rng: &mut StdRng) -> Option<Vec<AlterAction>> {
    let action = match rng.random_range(0..4) {
        0 if table.partition.is_none() => {
            // The first time that the primary key is replaced, the old primary key is clustered, and the rows
            // keep their storage keys.
            let key = IndexSpec {
                primary: true,
                ..index("", &["id"], true)
            };
            return Some(vec![AlterAction::DropPrimaryKey, AlterAction::AddIndex(key)]);
        }
        1 => match table
            .checks
            .list
            .iter()
            .find(|check| check.state == SchemaState::Public)
        {
            Some(check) => AlterAction::DropCheck {
                name: check.name.clone(),
            },
            None => AlterAction::AddCheck(CheckInfo {
                id: 0,
                name: Name::new(format!("c{number}")),
                table: table.name.clone(),
                columns: Vec::new(),
                enforced: true,
                in_column: false,
                validates_strictly: false,
                condition: "a IS NULL OR a >= 0 AND b <> ''".into(),
                state: SchemaState::None,
            }),
        },
        _ => retype(table)?,
    };
    Some(vec![action])
}

/// Switches column `b` between VARCHAR and CHAR. The values stay the same, but the rows and index keys are
/// rewritten and the generated column `s` is recomputed.
fn retype(table: &TableInfo) -> Option<AlterAction> {
    let b = table.column("b")?;
    let tp = match b.field_type.tp {
        TypeCode::Varchar => TypeCode::String,
        _ => TypeCode::Varchar,
    };
    Some(AlterAction::ModifyColumn {
        name: b.name.clone(),
        column: Box::new(ColumnInfo::new("b", text(tp))),
        position: None,
    })
}

/// Builds the partitioning `PARTITION BY HASH (column) PARTITIONS count`.
pub(crate) fn hash(column: &str, count: u64) -> PartitionInfo {
    let names = (0..count).map(|number| format!("p{number}"));
    PartitionInfo {
        kind: PartitionKind::Hash,
        expression: format!("`{column}`"),
        columns: Vec::new(),
        enable: true,
        is_empty_columns: false,
        definitions: names.map(PartitionDefinition::named).collect(),
        num: count,
        exchanged: false,
        placement: None,
        compiled: Default::default(),
        unknown: Default::default(),
    }
}

/// Generates a statement that repartitions a table or truncates one partition. The table must not have a
/// clustered primary key.
pub fn divide(table: &TableInfo, rng: &mut StdRng) -> DdlStatement {
    let mut indexes = Vec::new();
    let change = match &table.partition {
        None => {
            // Make the unique indexes global, which is required for those that do not include the
            // partitioning column `a`.
            let unique = table.indexes.iter().filter(|index| index.unique);
            indexes.extend(unique.map(|index| (index.name.clone(), true)));
            PartitionChange::Divide(Box::new(hash("a", rng.random_range(1..4))))
        }
        Some(partition) => match rng.random_range(0..6) {
            0 => PartitionChange::Unite,
            1 => PartitionChange::Spread(1, Vec::new()),
            2 if partition.definitions.len() > 1 => PartitionChange::Coalesce(1),
            2 => PartitionChange::Spread(2, Vec::new()),
            _ => {
                let at = rng.random_range(0..partition.definitions.len());
                PartitionChange::Truncate(vec![partition.definitions[at].name.clone()])
            }
        },
    };
    DdlStatement::AlterPartitions {
        table: TableName::new("test", table.name.original.clone()),
        change,
        indexes,
    }
}

/// Builds the statement that creates the table of `definition`.
pub fn create_table(name: &str, divided: bool) -> DdlStatement {
    DdlStatement::CreateTable(Box::new(definition(name, divided)))
}

/// Defines a table with the columns `id INT PRIMARY KEY`, `a INT`, `b VARCHAR(20) NOT NULL`
/// and `s VARCHAR(20) NOT NULL AS (CONCAT(b, '!')) STORED`. If `divided` is set, the table is
/// hash-partitioned by `a`.
pub(crate) fn definition(name: &str, divided: bool) -> CreateTable {
    let int = FieldType {
        flen: 11,
        ..FieldType::new(TypeCode::Long)
    };
    let varchar = text(TypeCode::Varchar);
    let mut computed = ColumnInfo::new("s", varchar.clone());
    computed.generated.expression = "CONCAT(b, '!')".into();
    computed.generated.stored = true;
    let columns = vec![
        ColumnInfo::new("id", int.clone()),
        ColumnInfo::new("a", int),
        ColumnInfo::new("b", varchar),
        computed,
    ];
    CreateTable {
        schema: Name::new("test"),
        table: TableInfo {
            id: 0,
            name: Name::new(name),
            charset: "utf8mb4".into(),
            collate: "utf8mb4_bin".into(),
            columns,
            indexes: Vec::new(),
            retained_indexes: Vec::new(),
            kept_columns: Vec::new(),
            keyed_row_ids: false,
            handle_key: Default::default(),
            undone: Default::default(),
            lineage: Default::default(),
            state: SchemaState::None,
            pk_is_handle: false,
            is_common_handle: false,
            common_handle_version: 0,
            comment: String::new(),
            auto_inc_id: 0,
            auto_id_cache: 0,
            auto_random: Default::default(),
            shard_row_id_bits: 0,
            expiry: None,
            max_col_id: 0,
            max_idx_id: 0,
            rows_since: 0,
            obstacle: None,
            update_ts: 0,
            foreign_keys: Default::default(),
            checks: Default::default(),
            view: None,
            sequence: None,
            partition: divided.then(|| Box::new(hash("a", 3))),
            repartition_target: None,
            row_numbering: None,
            exchange_rule: None,
            ends_with_transaction: false,
            ilmenite_byte_order: false,
            expression_collation: None,
            triggers: Vec::new(),
            options: Default::default(),
            unknown: Default::default(),
        },
        indexes: vec![IndexSpec {
            primary: true,
            global: divided,
            ..index("", &["id"], true)
        }],
        foreign_keys: Vec::new(),
        clustered: divided.then_some(false),
        if_not_exists: false,
    }
}

/// Builds the statement of `create_table` for a table with `count` partitions.
pub fn create_partitioned_table(name: &str, count: u64) -> DdlStatement {
    let mut create = definition(name, true);
    create.table.partition = Some(Box::new(hash("a", count)));
    DdlStatement::CreateTable(Box::new(create))
}

/// Builds an index definition. Each element of `columns` has the form `column`, `column(n)` or `=expression`.
pub fn index(name: &str, columns: &[&str], unique: bool) -> IndexSpec {
    let part = |text: &&str| {
        let (column, length, expression) = match (text.strip_prefix('='), text.split_once('(')) {
            (Some(expression), _) => ("", None, Some(expression.to_owned())),
            (None, Some((column, rest))) => (column, rest.trim_end_matches(')').parse().ok(), None),
            (None, None) => (*text, None, None),
        };
        IndexPart {
            column: Name::new(column),
            column_id: None,
            length,
            expression,
            descending: false,
        }
    };
    IndexSpec {
        name: (!name.is_empty()).then(|| Name::new(name)),
        columns: columns.iter().map(part).collect(),
        unique,
        primary: false,
        invisible: false,
        comment: String::new(),
        if_not_exists: false,
        implicit: false,
        fulltext: None,
        spatial: false,
        vector: None,
        using_btree: false,
        condition: None,
        global: false,
    }
}

pub fn alter(table: &str, actions: Vec<AlterAction>) -> DdlStatement {
    DdlStatement::AlterTable {
        table: TableName::new("test", table),
        actions,
    }
}

/// Builds an ADD INDEX action. The index is global if the table is partitioned, unless it is a VECTOR index.
pub fn index_on(table: &TableInfo, index: IndexSpec) -> AlterAction {
    AlterAction::AddIndex(IndexSpec {
        global: table.partition.is_some() && index.vector.is_none(),
        ..index
    })
}

pub fn find(catalog: &Catalog, name: &str) -> Option<TableRef> {
    catalog.view().table("test", name).cloned()
}

/// Applies one row write in a transaction, using the table definition that the transaction has pinned.
pub async fn change(
    store: &StoreRef,
    txn: &mut Transaction,
    table: &TableRef,
    change: &Change,
) -> Result<RowOutcome, ilmenite_table::Error> {
    let writer = TableWriter::new(table.clone())?;
    let options = WriteOptions {
        for_update_ts: store.timestamp().await?,
        wait: LOCK_WAIT,
        zone: None,
        foreign_keys: true,
        duplicates: Default::default(),
        partitions: None,
        catalog: None,
        locks_gaps: true,
        has_locked_old_rows: false,
        updated: None,
    };
    let handle = Handle::Int(change.id());
    let datums = match change.after() {
        Some((a, b)) => {
            let mut datums = vec![
                Datum::Int(change.id()),
                a.map_or(Datum::Null, Datum::Int),
                Datum::text(b),
            ];
            // Add placeholders for the generated columns.
            datums.resize(table.public_columns().count(), Datum::Null);
            writer.complete(None, &mut datums)?;
            let strict = StatementFacts {
                writes: true,
                ..StatementFacts::default()
            };
            writer.derive(&mut datums, None, &EvalContext::new(strict))?;
            Some(datums)
        }
        None => None,
    };
    let place = match Partitioner::for_table(table)? {
        Some(partitions) if !matches!(change, Change::Insert(..)) => {
            // Find the row's partition by reading, as a SQL session would.
            let key = |id: &TableId| Bytes::from(record_key(*id, handle.as_ref()));
            let keys: Vec<Bytes> = partitions.ids().iter().map(key).collect();
            let found = match txn.mode() {
                TxnMode::Pessimistic => txn.lock(keys, options.for_update_ts, options.wait).await?,
                TxnMode::Optimistic => txn.batch_get(&keys).await?,
            };
            partitions.ids()[found.iter().position(Option::is_some).unwrap_or(0)]
        }
        _ => table.id,
    };
    let old = (!matches!(change, Change::Insert(..))).then_some(OldRow {
        table: place,
        handle: &handle,
        stored: None,
    });
    let new = datums.as_ref().map(|datums| Row {
        handle: &handle,
        datums,
    });
    let outcomes = writer.apply(txn, &[RowChange { old, new }], options).await?;
    Ok(outcomes.into_iter().next().unwrap_or(RowOutcome::Missing))
}

/// Pins and returns the table definition that the transaction uses until it ends.
pub fn pin(catalog: &Catalog, pins: &mut TransactionPins, name: &str) -> Option<TableRef> {
    loop {
        let view = catalog.view();
        let table = view.table("test", name)?;
        view.check_usable(table).ok()?;
        let id = table.id;
        match pins.pin(&view, id, true) {
            PinOutcome::As(table) => return Some(table),
            PinOutcome::Changed => {}
            PinOutcome::Locked | PinOutcome::Deadlocked => return None,
        }
    }
}

/// Decodes rows for one version of a table's definition.
pub struct Decoder {
    decoder: RowDecoder,
    /// The ID of column `b`, which changes whenever the column's type changes.
    b: ColumnId,
}

impl Decoder {
    pub fn new(table: &Arc<TableInfo>) -> Result<Self, ilmenite_alter::DdlError> {
        let columns = table
            .public_columns()
            .map(row_column)
            .collect::<Result<Vec<_>, _>>()?;
        let decoder = RowDecoder::new(&columns, &handle_layout(table)?)?;
        let b = table.column("b").map_or(0, |b| b.id);
        Ok(Decoder { decoder, b })
    }

    /// Returns one decoder for each ID that column `b` has had in these versions of a table.
    pub fn of_versions(versions: &[Arc<TableInfo>]) -> Vec<Decoder> {
        let mut decoders: Vec<Decoder> = Vec::new();
        for decoder in versions.iter().filter_map(|table| Decoder::new(table).ok()) {
            if decoders.iter().all(|known| known.b != decoder.b) {
                decoders.push(decoder);
            }
        }
        decoders
    }

    /// Decodes a row. Returns `None` if decoding fails or if the row stores `b` under a different column ID.
    pub fn values(&self, id: i64, stored: &Bytes) -> Option<Values> {
        if RowView::new(stored).and_then(|row| row.find(self.b)).ok()? == Cell::Missing {
            return None;
        }
        let mut datums = Vec::new();
        self.decoder
            .decode(stored, Handle::Int(id).as_ref(), None, &mut datums)
            .ok()?;
        let a = match datums.get(1)? {
            Datum::Int(n) => Some(*n),
            Datum::Null => None,
            _ => return None,
        };
        let b = match datums.get(2)? {
            Datum::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            _ => return None,
        };
        Some((a, b))
    }
}
