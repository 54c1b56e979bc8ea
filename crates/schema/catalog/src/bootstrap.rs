//! Initializes a new store with the databases `mysql` and `test`. Accounts are created by the higher layer
//! that defines their format.

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_store::format::Format;
use ilmenite_store::{Check, CommitOptions, StoreRef, run_txn};
use ilmenite_types::Collation;

use crate::error::{Error, Result};
use crate::format::initial_version;
use crate::meta::{AffectedTable, Meta, SchemaDiff, owner_marks};
use crate::{Name, SchemaInfo, SchemaState, keys};

/// TiDB's job type number for CREATE DATABASE.
const CREATE_SCHEMA: u8 = 1;

/// The settings with which a new store is initialized.
pub struct InitialSettings {
    /// The default collation of the database `test`.
    pub collation: Collation,
    /// The names and values of global variables, which are stored as SET GLOBAL stores them.
    pub variables: Vec<(&'static str, &'static str)>,
}

/// Calls `bootstrap_with` with the default settings.
pub(crate) async fn bootstrap(store: &StoreRef) -> Result<()> {
    let settings = InitialSettings {
        collation: Collation::UTF8MB4_BIN,
        variables: Vec::new(),
    };
    bootstrap_with(store, &settings).await
}

/// Initializes the store unless it is already initialized. Several nodes may try concurrently, and one
/// transaction wins. Fails with `OtherOwner` if TiDB initialized the store.
pub fn bootstrap_with<'a>(store: &'a StoreRef, settings: &'a InitialSettings) -> BoxFuture<'a, Result<()>> {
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
            let (collation, variables) = (settings.collation, settings.variables.clone());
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
                for (name, value) in variables {
                    txn.put([keys::VARIABLES, name.as_bytes()].concat(), value, Check::None)?;
                }
                let mut meta = Meta::new(txn);
                let mut diff = SchemaDiff {
                    kind: CREATE_SCHEMA,
                    ..SchemaDiff::default()
                };
                for (name, collation) in [("mysql", Collation::UTF8MB4_BIN), ("test", collation)] {
                    let id = meta.alloc_global_ids(1).await?;
                    meta.put_schema(&SchemaInfo {
                        id,
                        name: Name::new(name),
                        charset: collation.charset().name.into(),
                        collate: collation.name().into(),
                        state: SchemaState::Public,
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
