//! Initializes a new store with the databases `mysql` and `test`. Accounts are created by the higher layer
//! that defines their format.

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_store::format::Format;
use ilmenite_store::{Check, CommitOptions, StoreRef, run_txn};

use crate::error::{Error, Result};
use crate::format::initial_version;
use crate::meta::{AffectedTable, Meta, SchemaDiff, owner_marks};
use crate::store_defaults::{StoreDefaults, variable_key};
use crate::{Name, SchemaInfo, SchemaState, keys};

/// TiDB's job type number for CREATE DATABASE.
const CREATE_SCHEMA: u8 = 1;

/// Initializes the store with MySQL's defaults, unless it is already initialized.
pub(crate) async fn bootstrap(store: &StoreRef) -> Result<()> {
    bootstrap_with(store, StoreDefaults::MYSQL).await
}

/// Initializes the store unless it is already initialized. Several nodes may try concurrently, and one
/// transaction wins. Fails with `OtherOwner` if TiDB initialized the store.
pub fn bootstrap_with(store: &StoreRef, defaults: StoreDefaults) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let ts = store.timestamp().await?;
        let found = store.batch_get(&owner_marks(), ts).await?;
        if found[0].is_some() {
            if found[1].is_some() {
                tracing::warn!(
                    "TiDB has also been started on this cluster; its schema changes do not wait for Ilmenite \
                 nodes, so do not run DDL in TiDB while any Ilmenite node is running"
                );
            }
            return Ok(());
        }
        let version = initial_version(store).await?;
        run_txn(store, CommitOptions::default(), |txn| {
            async move {
                let found = txn.batch_get(&owner_marks()).await?;
                if found[0].is_some() {
                    return Ok(());
                }
                if found.iter().any(Option::is_some) {
                    return Err(Error::OtherOwner);
                }
                let format = Format::of_this_program(version);
                txn.put(keys::BOOTSTRAP, format.encode(), Check::Unchanged)?;
                for (name, value) in defaults.variables() {
                    txn.put(variable_key(name), value, Check::None)?;
                }
                let mut meta = Meta::new(txn);
                let mut diff = SchemaDiff {
                    kind: CREATE_SCHEMA,
                    ..SchemaDiff::default()
                };
                for name in ["mysql", "test"] {
                    let id = meta.alloc_global_ids(1).await?;
                    meta.put_schema(&SchemaInfo {
                        id,
                        name: Name::new(name),
                        charset: defaults.collation.charset().name.into(),
                        collate: defaults.collation.name().into(),
                        state: SchemaState::Public,
                        continued_history: None,
                        unknown: Default::default(),
                    })?;
                    diff.affected.push(AffectedTable {
                        schema_id: id,
                        ..AffectedTable::default()
                    });
                }
                meta.bump_schema_version(diff).await?;
                Ok(())
            }
            .boxed()
        })
        .await
    })
}
