//! Tests the catalog on the embedded store, with one or more nodes in one process.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_store::{CommitOptions, StoreRef, Timestamp, Transaction, TxnMode};
use ilmenite_types::{FieldFlags, FieldType, TypeCode};

use crate::error::Error;
use crate::*;

mod auto_ids;
mod format;
mod locks;
mod meta;
mod nodes;
mod ordered_ids;
mod owner_service;
mod pins;
mod sequences;
mod tidb_compatibility;
mod upgrade;
mod version_wait;
mod views;
mod workers;

/// A store in a temporary directory that is deleted on drop.
struct TestStore {
    store: StoreRef,
    dir: tempfile::TempDir,
}

fn options() -> EmbeddedOptions {
    EmbeddedOptions {
        cache_bytes: 8 << 20,
        ..EmbeddedOptions::default()
    }
}

impl TestStore {
    fn new() -> Self {
        let dir = ilmenite_testkit::data_directory();
        let store = Arc::new(EmbeddedStore::open(dir.path().join("db"), options()).unwrap());
        TestStore { store, dir }
    }

    /// Opens a node with the address `name`. Failpoints select nodes by address, so each test that uses them
    /// needs its own names.
    async fn node(&self, name: &str) -> Arc<Catalog> {
        self.node_with(name, Duration::from_secs(15)).await
    }

    async fn node_with(&self, name: &str, lease: Duration) -> Arc<Catalog> {
        self.open(name, lease, false).await
    }

    /// Opens a node that is configured as the store's only node.
    async fn only_node(&self, name: &str) -> Arc<Catalog> {
        self.open(name, Duration::from_secs(15), true).await
    }

    async fn open(&self, name: &str, lease: Duration, alone: bool) -> Arc<Catalog> {
        Catalog::open(CatalogConfig {
            lease,
            alone,
            poll: Some(Duration::from_millis(10)),
            slots: 2,
            address: name.into(),
            ..CatalogConfig::new(self.store.clone())
        })
        .await
        .unwrap()
    }
}

fn column(id: ColumnId, name: &str, tp: TypeCode) -> ColumnInfo {
    ColumnInfo {
        id,
        name: Name::new(name),
        offset: id as usize - 1,
        field_type: FieldType::new(tp),
        state: SchemaState::Public,
        default: None,
        default_is_expr: false,
        origin_default: None,
        comment: String::new(),
        changing_type: None,
        changing_name: None,
        transition: None,
        first_id: None,
        invisible: false,
        generated: Default::default(),
        unknown: Default::default(),
    }
}

fn index(id: IndexId, name: &str, column: usize) -> IndexInfo {
    IndexInfo {
        id,
        name: Name::new(name),
        columns: vec![IndexColumn {
            name: Name::new(format!("c{column}")),
            offset: column,
            length: -1,
            descending: false,
            unknown: Default::default(),
        }],
        state: SchemaState::Public,
        comment: String::new(),
        unique: false,
        primary: false,
        invisible: false,
        building_job: None,
        implicit: false,
        local: false,
        condition: String::new(),
        kind: Default::default(),
        using_btree: false,
        value_version: 1,
        readable_since: 0,
        global: Default::default(),
        unknown: Default::default(),
    }
}

fn table(id: TableId, name: &str) -> TableInfo {
    let mut id_column = column(1, "id", TypeCode::LongLong);
    id_column.field_type.flags =
        FieldFlags(FieldFlags::PRI_KEY | FieldFlags::NOT_NULL | FieldFlags::AUTO_INCREMENT);
    TableInfo {
        id,
        name: Name::new(name),
        exchange_rule: None,
        row_numbering: None,
        charset: "utf8mb4".into(),
        collate: "utf8mb4_bin".into(),
        columns: vec![
            id_column,
            column(2, "c1", TypeCode::Varchar),
            column(3, "c2", TypeCode::LongLong),
        ],
        indexes: vec![index(1, "i1", 1), index(2, "i2", 2), index(3, "i3", 1)],
        retained_indexes: Vec::new(),
        kept_columns: Vec::new(),
        keyed_row_ids: false,
        handle_key: Default::default(),
        undone: Default::default(),
        lineage: Default::default(),
        state: SchemaState::Public,
        pk_is_handle: true,
        is_common_handle: false,
        common_handle_version: 0,
        comment: String::new(),
        auto_inc_id: 0,
        auto_id_cache: 0,
        auto_random: Default::default(),
        shard_row_id_bits: 0,
        expiry: None,
        max_col_id: 3,
        max_idx_id: 3,
        rows_since: 0,
        obstacle: None,
        update_ts: 0,
        foreign_keys: Default::default(),
        checks: Default::default(),
        view: None,
        sequence: None,
        partition: None,
        repartition_target: None,
        ends_with_transaction: false,
        ilmenite_byte_order: false,
        expression_collation: None,
        triggers: Vec::new(),
        options: Vec::new(),
        unknown: Default::default(),
    }
}

fn of_schema(kind: u8, schema_id: SchemaId) -> SchemaDiff {
    of_table(kind, schema_id, 0)
}

fn of_table(kind: u8, schema_id: SchemaId, table_id: TableId) -> SchemaDiff {
    SchemaDiff {
        kind,
        schema_id,
        table_id,
        ..SchemaDiff::default()
    }
}

/// Moves a table to another database, as a RENAME TABLE job does.
async fn move_table(meta: &mut Meta<'_>, from: SchemaId, to: SchemaId, table: &TableInfo) {
    if from != to {
        meta.move_counters(from, to, table.id).await.unwrap();
        meta.delete_table(from, table.id).unwrap();
    }
    meta.put_table(to, table).unwrap();
}

async fn now(store: &StoreRef) -> Timestamp {
    store.timestamp().await.unwrap()
}

async fn begin(store: &StoreRef) -> Transaction {
    Transaction::begin(store, TxnMode::Optimistic).await.unwrap()
}

/// Creates a table in the database `test`, as a DDL job would. Returns the table's id and the new schema
/// version.
async fn create_table(catalog: &Catalog, name: &str) -> (TableId, SchemaVersion) {
    let schema = catalog.view().schema("test").unwrap().id;
    let mut txn = begin(catalog.store()).await;
    let mut meta = Meta::new(&mut txn);
    let id = meta.alloc_global_ids(1).await.unwrap();
    meta.put_table(schema, &table(id, name)).unwrap();
    let version = meta.bump_schema_version(of_table(3, schema, id)).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    catalog.refresh().await.unwrap();
    (id, version)
}

/// Simulates one schema change step by changing the table's comment. `catalog` is not refreshed to the new
/// version.
async fn change_table(catalog: &Catalog, id: TableId, comment: &str) -> SchemaVersion {
    let schema = catalog.view().schema_of(id).unwrap().id;
    let mut txn = begin(catalog.store()).await;
    let mut meta = Meta::new(&mut txn);
    let mut info = meta.read().table(schema, id).await.unwrap().unwrap();
    info.comment = comment.into();
    meta.put_table(schema, &info).unwrap();
    let version = meta.bump_schema_version(of_table(17, schema, id)).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    version
}

/// The lease of a node that a test lets expire. It is long enough to be renewed in time on a busy machine.
const EXPIRING_LEASE: Duration = Duration::from_secs(3);

/// Polls until `done` returns true, and panics after 60 seconds.
async fn eventually(what: &str, mut done: impl AsyncFnMut() -> bool) {
    let began = std::time::Instant::now();
    while !done().await {
        assert!(
            began.elapsed() < Duration::from_secs(60),
            "waited in vain: {what}"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
