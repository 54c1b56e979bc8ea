//! The job steps for views and sequences, for dropping tables, and for publishing tables whose rows already
//! exist.

use ilmenite_alter::schema::{ObjectDefinition, check_table_name, define_sequence};
use ilmenite_alter::{
    AdoptTable, AdoptTables, CreateView, DdlError, DdlStatement, JobWarning, Result, SequenceOptions,
    TableName,
};
use ilmenite_catalog::{Meta, SchemaInfo, SchemaState, SequenceInfo, TableInfo};

use super::step::Step;

/// The object kind that DROP GLOBAL TEMPORARY TABLE passes to `drop_tables`.
pub(super) const TEMPORARY: &str = "GLOBAL TEMPORARY";

impl Step<'_> {
    /// Adds tables whose rows are already in the store to the schema. The tables and their rows become
    /// visible atomically.
    pub(super) async fn adopt_tables(&mut self, adopt: AdoptTables) -> Result<()> {
        let tables = adopt
            .tables
            .iter()
            .map(|adopted| (&adopted.schema, &adopted.table));
        if self.begin_key_validation(tables.collect()).await? {
            return Ok(());
        }
        let (mut schemas, mut unlinked) = (Vec::new(), Vec::new());
        for new in adopt.databases {
            if self.names.schema(self.txn, &new.name).await?.is_none() {
                schemas.push(self.create_schema(new, None).await?);
            }
        }
        for (name, files) in adopt.histories {
            let has_tables = self.names.view().tables(&name.lower).next().is_some();
            let history = match schemas.iter().find(|new| new.name.lower == name.lower) {
                Some(new) => new.history_id(),
                None => self.require_schema(&name).await?.history_id(),
            };
            crate::script::restore_history(self.txn, history, files, has_tables).await?;
        }
        for AdoptTable {
            schema,
            mut table,
            row_ids,
        } in adopt.tables
        {
            let new = schemas.iter().find(|new| new.name.lower == schema.lower);
            let schema = match new {
                Some(new) => new.clone(),
                None => self.require_schema(&schema).await?,
            };
            if self.names.table(self.txn, &schema, &table.name).await?.is_some() {
                let name = table.name.original;
                return Err(DdlError::TableExists { name });
            }
            // In a preview, the table was not filled, so it has no id yet.
            if !table.has_rows() || table.id == 0 {
                table.id = self.names.new_id(self.txn).await?;
            } else {
                Meta::new(self.txn)
                    .adopt_private(schema.id, &table, row_ids)
                    .await?;
            }
            if let Some(sequence) = &mut table.sequence {
                sequence.counter = Meta::new(self.txn).begin_sequence(row_ids).await?;
            }
            table.update_ts = self.txn.start_ts().0;
            (self.job.schema_id, self.job.table_id) = (schema.id, table.id);
            if !self.adopt_triggers(&schema, &mut table).await?.is_empty() {
                return Err(ilmenite_error::Error::trigger_exists().into());
            }
            self.link_unresolved_children(&schema, &mut table).await?;
            self.names.create_table(self.txn, &schema, &table).await?;
            if table.foreign_keys.own.iter().any(|key| key.parent.is_none()) {
                unlinked.push(table.id);
            }
        }
        for id in unlinked {
            self.link_returned_table(id).await?;
        }
        self.adopt_programs(&schemas, adopt.programs).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Replaces a table with a private copy that has the table's new definition and rows.
    pub(super) async fn replace_with_copy(&mut self, copy: AdoptTable) -> Result<()> {
        let mut table = copy.table;
        let name = TableName {
            schema: copy.schema,
            table: table.name.clone(),
        };
        let (schema, old) = self.require_base_table(&name).await?;
        if old.update_ts != table.update_ts {
            return Err(ilmenite_error::Error::table_changed().into());
        }
        let mut meta = Meta::new(self.txn);
        let last_auto_id = meta.auto_id(schema.id, old.id).await?;
        meta.adopt_private(schema.id, &table, copy.row_ids).await?;
        let allocated = last_auto_id.max((table.auto_inc_id as u64).saturating_sub(1));
        table.update_ts = self.txn.start_ts().0;
        // The foreign keys get new ids, so that they are not matched with the old table's by column id.
        table.foreign_keys.max_id += old.foreign_keys.max_id;
        for key in &mut table.foreign_keys.own {
            key.id += old.foreign_keys.max_id;
        }
        self.job.schema_id = schema.id;
        self.replace_table(&schema, &old, &mut table).await?;
        self.names
            .set_auto_id(self.txn, &schema, &table, Some(allocated))
            .await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    pub(super) async fn create_view(&mut self, create: CreateView) -> Result<()> {
        let schema = self.require_schema(&create.schema).await?;
        let mut view = create.view;
        let name = TableName {
            schema: create.schema,
            table: view.name.clone(),
        };
        check_table_name(&name.table.original)?;
        for (offset, column) in view.columns.iter_mut().enumerate() {
            column.id = offset as i64 + 1;
            column.offset = offset;
            column.state = SchemaState::Public;
        }
        view.max_col_id = view.columns.len() as i64;
        view.state = SchemaState::Public;
        self.job.schema_id = schema.id;
        match self.names.table(self.txn, &schema, &name.table).await? {
            Some(existing) if create.replace => {
                check_kind(&name, &existing, "VIEW")?;
                view.id = existing.id;
                self.record_view_or_sequence(&schema, [existing, view.clone()]);
                self.names.update_table(self.txn, &schema, &view).await?;
            }
            Some(_) => {
                let name = name.table.original;
                return Err(DdlError::TableExists { name });
            }
            None if create.alter => return Err(unknown_table(&name)),
            None => {
                view.id = self.names.new_id(self.txn).await?;
                view.update_ts = self.txn.start_ts().0;
                self.names.create_table(self.txn, &schema, &view).await?;
            }
        }
        self.job.table_id = view.id;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    fn record_view_or_sequence(&mut self, schema: &SchemaInfo, versions: [TableInfo; 2]) {
        self.record_object(
            versions.map(|version| ObjectDefinition::ViewOrSequence(schema.name.clone(), Box::new(version))),
        );
    }

    /// Executes CREATE, ALTER or DROP SEQUENCE.
    pub(super) async fn change_sequences(&mut self, statement: DdlStatement) -> Result<()> {
        match statement {
            DdlStatement::CreateSequence {
                sequence,
                options,
                if_not_exists,
            } => self.create_sequence(&sequence, &options, if_not_exists).await,
            DdlStatement::AlterSequence {
                sequence,
                options,
                if_exists,
            } => self.alter_sequence(&sequence, &options, if_exists).await,
            DdlStatement::DropSequences { sequences, if_exists } => {
                self.drop_tables(&sequences, if_exists, "SEQUENCE").await
            }
            _ => Err(DdlError::bug("expected CREATE, ALTER or DROP SEQUENCE")),
        }
    }

    async fn create_sequence(
        &mut self,
        name: &TableName,
        options: &SequenceOptions,
        if_not_exists: bool,
    ) -> Result<()> {
        let schema = self.require_schema(&name.schema).await?;
        check_table_name(&name.table.original)?;
        self.job.schema_id = schema.id;
        if self.names.table(self.txn, &schema, &name.table).await?.is_some() {
            let name = name.table.original.clone();
            return self.warn_or_fail(if_not_exists, DdlError::TableExists { name });
        }
        let mut sequence = define_sequence(name, None, options)?;
        sequence.counter = Meta::new(self.txn).begin_sequence(0).await?;
        let table = TableInfo {
            id: self.names.new_id(self.txn).await?,
            name: name.table.clone(),
            charset: schema.charset.clone(),
            collate: schema.collate.clone(),
            columns: Vec::new(),
            indexes: Vec::new(),
            retained_indexes: Vec::new(),
            undone: Default::default(),
            lineage: Default::default(),
            state: SchemaState::Public,
            pk_is_handle: false,
            is_common_handle: false,
            common_handle_version: 0,
            comment: sequence.comment.clone(),
            auto_inc_id: 0,
            auto_id_cache: 0,
            auto_random: Default::default(),
            shard_row_id_bits: 0,
            expiry: None,
            max_col_id: 0,
            max_idx_id: 0,
            rows_since: 0,
            kept_columns: Vec::new(),
            keyed_row_ids: false,
            handle_key: Default::default(),
            obstacle: None,
            update_ts: self.txn.start_ts().0,
            options: Vec::new(),
            view: None,
            sequence: Some(Box::new(sequence)),
            partition: None,
            repartition_target: None,
            row_numbering: None,
            exchange_rule: None,
            ends_with_transaction: false,
            ilmenite_byte_order: false,
            expression_collation: None,
            triggers: Vec::new(),
            foreign_keys: Default::default(),
            checks: Default::default(),
            unknown: Default::default(),
        };
        self.job.table_id = table.id;
        self.names.create_table(self.txn, &schema, &table).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Executes ALTER SEQUENCE. Nodes may use their cached values until they load the change, and then
    /// discard them. The sequence continues after all reserved values, or at its RESTART value.
    async fn alter_sequence(
        &mut self,
        name: &TableName,
        options: &SequenceOptions,
        if_exists: bool,
    ) -> Result<()> {
        let Some((schema, mut table)) = self.find_table(name).await? else {
            return self.warn_or_fail(if_exists, ilmenite_error::Error::unknown_sequence(name).into());
        };
        check_kind(name, &table, "SEQUENCE")?;
        self.job.schema_id = schema.id;
        self.job.table_id = table.id;
        let before = table.clone();
        let Some(old) = table.sequence.take() else {
            return Err(DdlError::bug("the sequence object has no sequence definition"));
        };
        let new = define_sequence(name, Some(&old), options)?;
        let taken = Meta::new(self.txn).end_sequence(old.counter).await?;
        // Nodes reserve sequence values in blocks, and the last block may extend past the end of the
        // sequence, so the count of used values is capped.
        let taken = taken.min(old.count());
        let value_after = |taken| old.value(taken).saturating_add(old.increment);
        let first = match (options.restart, taken) {
            (true, _) => options.restart_with.unwrap_or(new.start),
            // An earlier ALTER SEQUENCE has reset the count, so only `first` shows that values were used.
            (false, 0) if options.start.is_some() && old.first == old.start => new.start,
            (false, 0) => old.first,
            (false, taken) => value_after(taken),
        };
        // New bounds can leave the next value before the start of the range, so it is clamped. A value past
        // the end makes the sequence cycle or run out.
        let first = match new.increment > 0 {
            true => first.max(new.min),
            false => first.min(new.max),
        };
        let counter = Meta::new(self.txn).begin_sequence(0).await?;
        table.comment.clone_from(&new.comment);
        table.sequence = Some(Box::new(SequenceInfo {
            first,
            counter,
            ..new
        }));
        // After a restart, no position is certain to avoid the values that have been used.
        if !options.restart {
            self.record_view_or_sequence(&schema, [before, table.clone()]);
        }
        self.names.update_table(self.txn, &schema, &table).await?;
        self.mark_done(SchemaState::Public);
        Ok(())
    }

    /// Drops tables, views or sequences, depending on `kind`. DROP TABLE treats an object of another kind as
    /// missing, whereas DROP VIEW and DROP SEQUENCE fail on it.
    pub(super) async fn drop_tables(
        &mut self,
        tables: &[TableName],
        if_exists: bool,
        kind: &str,
    ) -> Result<()> {
        let is_of_kind = |table: &TableInfo| match kind {
            TEMPORARY => table.ends_with_transaction,
            _ => table.kind() == kind,
        };
        let mut found = Vec::new();
        let mut missing = Vec::new();
        for name in tables {
            match self.find_table(name).await? {
                // A table that is named twice counts as missing the second time.
                Some((_, table))
                    if found
                        .iter()
                        .any(|(_, t): &(SchemaInfo, TableInfo)| t.id == table.id) =>
                {
                    missing.push(name.to_string());
                }
                Some((_, table)) if !is_of_kind(&table) && ["BASE TABLE", TEMPORARY].contains(&kind) => {
                    missing.push(name.to_string());
                }
                Some((schema, table)) => {
                    if !is_of_kind(&table) {
                        check_kind(name, &table, kind)?;
                    }
                    found.push((schema, table));
                }
                None => missing.push(name.to_string()),
            }
        }
        let unknown = |names: String| match kind {
            "SEQUENCE" => ilmenite_error::Error::unknown_sequence(names).into(),
            _ => DdlError::UnknownTables { names },
        };
        if !missing.is_empty() && !if_exists {
            return Err(unknown(missing.join(",")));
        }
        for names in missing {
            let error = unknown(names);
            self.job.warnings.push(JobWarning {
                code: error.code(),
                message: error.to_string(),
            });
        }
        self.check_unreferenced(&found).await?;
        for (schema, table) in &found {
            self.job.schema_id = schema.id;
            self.job.table_id = table.id;
            self.delete_table(schema, table).await?;
        }
        self.mark_done(SchemaState::None);
        Ok(())
    }
}

pub(super) fn unknown_table(name: &TableName) -> DdlError {
    DdlError::NoSuchTable {
        schema: name.schema.original.clone(),
        table: name.table.original.clone(),
    }
}

/// Fails with error 1347 if the object is not of the given kind.
pub(super) fn check_kind(name: &TableName, table: &TableInfo, kind: &str) -> Result<()> {
    if table.kind() == kind {
        return Ok(());
    }
    Err(DdlError::WrongObject {
        name: name.to_string(),
        wanted: kind.to_owned(),
    })
}
