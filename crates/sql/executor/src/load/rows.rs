//! Converts the records of a text file into table rows: assigns fields to columns or variables, fills in
//! missing fields, and applies the SET clause.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ilmenite_base::ErrorClass;
use ilmenite_codec::encode_record_key;
use ilmenite_codec::row::RowWriter;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{EvalContext, FastTextConverter, UserVariable, convert_for_column};
use ilmenite_formats::FieldInterpreter;
use ilmenite_formats::{CsvSyntax, LoadDataClauses, Record, RecordReader};
use ilmenite_parser::LoadData;
use ilmenite_plan::{LoadItem, LoadPlan};
use ilmenite_store::KvBatch;
use ilmenite_table::WritableTable;
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::encoding::{binary_value, text_value, variable_value};
use super::field_rules::LoadInput;
use crate::dml::auto_increment::{ReservedIds, RowNumbering, id_of, is_no_id, set_id};
use crate::dml::batch::WRITE_ROWS;
use crate::dml::column_values::{
    column_value, constant_default, converted, default_value, is_invalid_null, missing_value,
    null_field_value, omitted_value, waits,
};
use crate::result::Row;

/// The number of rows that a dry run keeps for display.
const ROWS_SHOWN: usize = 5;

/// Returns the syntax that the statement's format clauses and its column list describe.
pub fn syntax_of(load: &LoadData, plan: &LoadPlan) -> Result<CsvSyntax> {
    let one = |text: &str| match text.as_bytes() {
        [] => Ok(None),
        [byte] => Ok(Some(*byte)),
        _ => Err(Error::wrong_field_terminators()),
    };
    let quote = one(&load.fields_enclosed_by)?;
    let is_fixed = load.fields_terminated_by.is_empty() && quote.is_none();
    Ok(CsvSyntax::new(LoadDataClauses {
        field_end: &load.fields_terminated_by,
        quote,
        widths: is_fixed.then(|| field_widths(plan)).transpose()?,
        escape: one(&load.fields_escaped_by)?,
        line_start: &load.lines_starting_by,
        line_end: (!load.lines_end_anyhow).then_some(&load.lines_terminated_by),
        null: load.null.as_deref(),
    }))
}

/// Returns the field widths for the fixed-width format. Each is the size in bytes of the column's widest
/// value.
fn field_widths(plan: &LoadPlan) -> Result<Vec<usize>> {
    let width = |item: &LoadItem| match item {
        LoadItem::Variable(_) => Err(Error::load_fixed_to_variable()),
        LoadItem::Column(column) => {
            let ty = &plan.table.info.columns[*column].field_type;
            let char_bytes = if ty.is_blob() { 1 } else { ty.charset().max_len };
            Ok((ty.display_len() as usize).saturating_mul(char_bytes as usize))
        }
    };
    plan.items.iter().map(width).collect()
}

/// Converts text that is fed in chunks into table rows.
pub(super) struct TextRows<'a> {
    plan: &'a LoadPlan,
    table: Arc<WritableTable>,
    eval: &'a EvalContext,
    input: LoadInput,
    /// The rules of each column, or nothing if only the conversion to the column's type applies.
    rules: Vec<FieldInterpreter>,
    /// Whether a default or SET expression may have to wait, for example to fetch a sequence value.
    waits: bool,
    /// The SQL type of the raw fields.
    text_type: FieldType,
    /// The columns that get no value from a field or the SET clause.
    unnamed: Vec<usize>,
    /// The converter of each column for fields in the canonical notation.
    fast: Vec<FastTextConverter>,
    /// Whether the fields are exactly the table's columns in order, so that a record is converted in place.
    is_plain: bool,
    /// The number of records read so far.
    read: u64,
    /// Whether the caller enforces NOT NULL and reports missing defaults.
    pub defers_nulls: bool,
}

impl<'a> TextRows<'a> {
    pub(super) fn new(
        input: LoadInput,
        plan: &'a LoadPlan,
        table: Arc<WritableTable>,
        eval: &'a EvalContext,
    ) -> Self {
        let mut text_type = FieldType::new(TypeCode::VarString);
        text_type.collation = plan.collation;
        let mut named = vec![false; table.public];
        for item in &plan.items {
            if let LoadItem::Column(column) = item {
                named[*column] = true;
            }
        }
        for assignment in &plan.assignments {
            named[assignment.column] = true;
        }
        for column in &plan.late_defaults {
            named[*column] = true;
        }
        let is_its_column =
            |(at, item): (usize, &LoadItem)| matches!(item, LoadItem::Column(column) if *column == at);
        let are_all = plan.items.len() == table.public && plan.items.iter().enumerate().all(is_its_column);
        let columns = table.info().columns[..table.public].iter();
        let rules: Vec<_> = columns
            .clone()
            .filter_map(|column| input.column_rules(&column.field_type))
            .collect();
        // No fast conversion exists for the type NULL.
        let never = FieldType::new(TypeCode::Null);
        let fast = columns.enumerate().map(|(at, column)| {
            let is_allowed = rules.get(at).is_none_or(FieldInterpreter::keeps_canonical);
            FastTextConverter::new(&text_type, if is_allowed { &column.field_type } else { &never })
        });
        TextRows {
            fast: fast.collect(),
            is_plain: are_all && plan.assignments.is_empty(),
            text_type,
            unnamed: (0..table.public).filter(|column| !named[*column]).collect(),
            plan,
            table,
            eval,
            input,
            rules,
            waits: waits(&plan.defaults)
                || plan
                    .assignments
                    .iter()
                    .any(|assignment| assignment.value.may_wait()),
            read: 0,
            defers_nulls: false,
        }
    }

    /// Feeds the next chunk of the input. An empty chunk marks the end.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.input
            .reader
            .feed_encoded(bytes, bytes.is_empty(), self.plan.charset);
    }

    /// Returns the next record, or `None` if no complete record is buffered.
    pub(super) fn next_record(&mut self) -> Result<Option<Record>> {
        self.input
            .reader
            .next_record()
            .map_err(|error| self.input.unreadable(error))
    }

    /// Converts the next record to a row.
    pub(super) async fn make(&mut self, record: Record) -> Result<Row> {
        self.read += 1;
        self.eval.row_number.store(self.read, Ordering::Relaxed);
        match self.waits {
            true => {
                let make = || self.make_row(record.clone());
                Box::pin(self.eval.waiting(make)).await
            }
            false => self.make_row(record),
        }
    }
}

/// Converts input records into encoded key-value rows, for bulk loads that bypass transactions. The caller is
/// responsible for detecting duplicate keys.
pub struct StoredRows<'a> {
    text: TextRows<'a>,
    numbering: RowNumbering<'a>,
    rows: Vec<Row>,
    /// The record number of each row in `rows`.
    records: Vec<u64>,
    /// The maximum number of invalid records to skip with a warning. `skipped` counts the records skipped so
    /// far.
    tolerated: u64,
    pub skipped: u64,
    /// Whether this is a dry run. Its rows consume no AUTO_INCREMENT values or row IDs, and get placeholder
    /// values instead.
    pub is_trial: bool,
    /// The first rows of a dry run.
    pub shown: Vec<Row>,
    /// The next value of the table's AUTO_INCREMENT counter, set if the caller must know whether the input
    /// has an explicit value at or above it. Such a value sets `is_ahead`. From then on, only placeholder
    /// values are generated and the counter is not advanced.
    pub next_auto_id: Option<u64>,
    pub is_ahead: bool,
    ids: ReservedIds<'a>,
    first_auto_id: Option<u64>,
    /// The largest explicit AUTO_INCREMENT value in the input.
    pub greatest_own_id: Option<u64>,
    /// Whether the rows come from another server's table, and already have their generated values.
    is_copy: bool,
    encoder: RowWriter,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl<'a> StoredRows<'a> {
    pub fn new(
        numbering: RowNumbering<'a>,
        input: LoadInput,
        plan: &'a LoadPlan,
        eval: &'a EvalContext,
        tolerated: u64,
    ) -> Result<Self> {
        let table = Arc::new(WritableTable::new(&plan.table.info)?);
        Ok(StoredRows {
            ids: ReservedIds::new(numbering, &table),
            text: TextRows::new(input, plan, table, eval),
            numbering,
            rows: Vec::with_capacity(WRITE_ROWS),
            records: Vec::with_capacity(WRITE_ROWS),
            tolerated,
            skipped: 0,
            is_trial: false,
            shown: Vec::new(),
            next_auto_id: None,
            is_ahead: false,
            first_auto_id: None,
            greatest_own_id: None,
            is_copy: false,
            encoder: RowWriter::new(),
            key: Vec::new(),
            value: Vec::new(),
        })
    }

    /// Parses the next chunk of text and appends its encoded rows to `out`, keyed by record key. An empty
    /// chunk marks the end. Without `out`, only validates the records and allocates no IDs.
    pub async fn take_text(&mut self, text: &[u8], mut out: Option<&mut KvBatch>) -> Result<()> {
        self.text.feed(text);
        while let Some(record) = self.text.next_record()? {
            let made = self.text.make(record).await;
            self.keep(made)?;
            if self.rows.len() >= WRITE_ROWS {
                self.encode(out.as_deref_mut()).await?;
            }
        }
        let input = &mut self.text.input;
        for (line, notice) in input.reader.notices.drain(..) {
            let notice = format!("{notice}, in {}, line {line}", input.place);
            self.text.eval.warn(Error::import_notice(notice));
        }
        self.encode(out).await
    }

    /// Works like `take_text`, for records that are already split into fields.
    pub async fn take_fields(&mut self, records: Vec<Vec<Datum>>, out: Option<&mut KvBatch>) -> Result<()> {
        let wanted = self.text.plan.items.len();
        for fields in records {
            let made = match fields.len() == wanted {
                true => self.text.make(Record { fields, cut: false }).await,
                false => return Err(Error::column_count_mismatch(self.text.read + 1)),
            };
            self.keep(made)?;
        }
        self.encode(out).await
    }

    /// Encodes the rows of another server's table with the same definition, without changing any value. A row has
    /// a field for each column. Strings and typed fields are stored as they are, and other text is parsed. Stored
    /// generated columns are not computed, and CHECK constraints are not evaluated.
    pub async fn take_copied(&mut self, rows: Vec<Row>, out: &mut KvBatch) -> Result<()> {
        self.is_copy = true;
        let text = &mut self.text;
        for mut row in rows {
            text.read += 1;
            text.eval.row_number.store(text.read, Ordering::Relaxed);
            if row.len() != text.table.public {
                return Err(Error::column_count_mismatch(text.read));
            }
            for ((field, fast), column) in row.iter_mut().zip(&text.fast).zip(&text.table.info().columns) {
                let ty = &column.field_type;
                let is_text = matches!(field, Datum::Bytes(_)) && (!ty.is_string() || ty.is_vector());
                if is_text && !fast.convert(field) {
                    // The bytes of a vector are only validated, even if they happen to read as text.
                    let from = if ty.is_vector() { ty } else { &text.text_type };
                    let value = std::mem::replace(field, Datum::Null);
                    *field = convert_for_column(value, from, ty, &column.name.original, text.eval)?;
                }
            }
            self.rows.push(row);
            self.records.push(text.read);
        }
        if let Some(warning) = text.eval.warnings.list().first() {
            let message = format!("a value cannot be stored exactly: {}", warning.message);
            return Err(Error::other(ErrorClass::User, message));
        }
        self.encode(Some(out)).await
    }

    /// Returns whether building a row may wait for external state, such as the next value of a sequence.
    pub fn may_wait(&self) -> bool {
        self.text.waits
    }

    /// Returns the first AUTO_INCREMENT value that was generated for a row.
    pub fn first_auto_id(&self) -> Option<u64> {
        self.first_auto_id
    }

    /// Returns the reader of the text, which knows how the input has ended.
    pub fn reader(&self) -> &RecordReader {
        &self.text.input.reader
    }

    /// Returns the number of records read so far.
    pub fn records_read(&self) -> u64 {
        self.text.read
    }

    fn keep(&mut self, made: Result<Row>) -> Result<()> {
        match made {
            Ok(row) => {
                self.rows.push(row);
                self.records.push(self.text.read);
                Ok(())
            }
            Err(error) => self.tolerate(error),
        }
    }

    fn tolerate(&mut self, error: Error) -> Result<()> {
        if self.skipped == self.tolerated || error.class() != ErrorClass::User {
            return Err(error);
        }
        self.skipped += 1;
        self.text.eval.warn(error);
        Ok(())
    }

    async fn encode(&mut self, out: Option<&mut KvBatch>) -> Result<()> {
        let (mut rows, mut records) = (std::mem::take(&mut self.rows), std::mem::take(&mut self.records));
        if self.is_trial {
            let room = ROWS_SHOWN - self.shown.len();
            self.shown.extend(rows.iter().take(room).cloned());
        }
        if let Some(next) = self.next_auto_id {
            let table = &self.text.table;
            let mut ids = rows.iter().filter_map(|row| id_of(table, row));
            self.is_ahead |= ids.any(|id| table.info().counter_value_of(id) >= next);
        }
        if let Some(out) = out.filter(|_| self.is_trial || !self.is_ahead) {
            let first_row_id = self.number(&mut rows).await?;
            for (at, (row, record)) in rows.iter_mut().zip(&records).enumerate() {
                self.text.eval.row_number.store(*record, Ordering::Relaxed);
                match self.encode_row(row, first_row_id.map(|first| first + at as i64)) {
                    Ok(()) => out.push(&self.key, &self.value),
                    Err(error) => self.tolerate(error)?,
                }
            }
        }
        rows.clear();
        records.clear();
        (self.rows, self.records) = (rows, records);
        Ok(())
    }

    /// Fills in the AUTO_INCREMENT column, and returns the first hidden row ID if the table needs them. In a dry
    /// run no counter advances, and every generated value is 1.
    async fn number(&mut self, rows: &mut [Row]) -> Result<Option<i64>> {
        let (table, eval) = (&self.text.table, self.text.eval);
        let needs_id = |row: &Row| table.auto_increment.is_some_and(|at| is_no_id(&row[at], eval));
        for at in 0..rows.len() {
            if !needs_id(&rows[at]) {
                let id = id_of(table, &rows[at]);
                // AUTO_RANDOM values have no order, so any explicit one may equal a generated one.
                let is_random = table.info().auto_random.is_set();
                self.greatest_own_id = self
                    .greatest_own_id
                    .max(id.map(|id| if is_random { u64::MAX } else { id }));
                self.ids.consume(id, false);
                continue;
            }
            let id = match self.ids.peek() {
                _ if self.is_trial => 1,
                Some(id) => id,
                None => {
                    let wanted = rows[at..].iter().take_while(|row| needs_id(row)).count();
                    self.ids.reserve(table, wanted as u64).await?
                }
            };
            self.ids.consume(Some(id), true);
            self.first_auto_id.get_or_insert(id);
            set_id(table, &mut rows[at], id, eval)?;
        }
        if self.is_trial {
            return Ok(table.generates_handles().then_some(1));
        }
        self.ids.publish(table).await?;
        if !table.generates_handles() || rows.is_empty() {
            return Ok(None);
        }
        Ok(Some(
            self.numbering
                .catalog
                .alloc_row_ids(table.info(), rows.len() as u64)
                .await?,
        ))
    }

    /// Encodes the row into `self.key` and `self.value`.
    fn encode_row(&mut self, row: &mut Row, handle: Option<i64>) -> Result<()> {
        let (table, eval) = (&self.text.table, self.text.eval);
        let zone = Some(&eval.time_zone);
        table.writer.complete(zone, row)?;
        let is_virtual = |at: usize| table.info().columns[at].is_virtual();
        match self.is_copy {
            true => table.writer.derive_missing(row, &is_virtual)?,
            false => table.writer.derive(row, zone, eval)?,
        }
        let handle = table.handle(row, handle, zone)?;
        self.key.clear();
        self.value.clear();
        encode_record_key(table.info().id, handle.as_ref(), &mut self.key);
        Ok(table
            .writer
            .encode_row(row, zone, &mut self.encoder, &mut self.value)?)
    }
}

/// Returns the value for a column when the line has too few fields. As in MySQL, this is the type's zero
/// value and not the column's default. It is NULL if the column is nullable and has no constant default.
fn value_without_field(table: &WritableTable, column: usize, eval: &EvalContext) -> Result<Datum> {
    let info = &table.info().columns[column];
    if info.is_generated() || table.auto_increment == Some(column) {
        return Ok(Datum::Null);
    }
    if info.field_type.is_not_null() {
        return missing_value(table, column, eval);
    }
    Ok(match info.default.is_some() && !info.default_is_expr {
        true => Datum::instead_of_null(&info.field_type),
        false => Datum::Null,
    })
}

impl TextRows<'_> {
    fn value_of(&self, column: usize, field: Datum) -> Result<Datum> {
        let info = &self.table.info().columns[column];
        if let Some(bytes) = binary_value(self.plan.charset, &info.field_type, &field) {
            return column_value(&self.table, column, bytes, &info.field_type, self.eval, false);
        }
        let field = text_value(self.plan.charset, field)?;
        let Some(rules) = self.rules.get(column) else {
            self.input
                .check_characters(self.plan.charset, &info.field_type, &field)?;
            return self.converted(column, field);
        };
        self.input.convert(rules, (info, &field), self.eval, |value| {
            self.converted(column, value)
        })
    }

    fn wrong_field_count(&self, error: Error) -> Result<()> {
        self.eval.lossy(
            self.input
                .wrong_field_count(error, self.plan.items.len(), self.eval),
        )
    }

    fn converted(&self, column: usize, field: Datum) -> Result<Datum> {
        let (table, eval) = (&*self.table, self.eval);
        let info = &table.info().columns[column];
        match field {
            Datum::Null if self.defers_nulls => Ok(Datum::Null),
            Datum::Null if is_invalid_null(table, column, &field) => null_field_value(table, column, eval),
            // In a nullable column, the file's author probably meant NULL and not the empty value.
            Datum::Bytes(field)
                if field.is_empty() && info.field_type.is_vector() && !info.field_type.is_not_null() =>
            {
                Err(Error::invalid_vector_for_column("string", 0))
            }
            // The subtype tells the conversion that the field may hold a vector's bytes as well as its text.
            value if info.field_type.is_vector() => {
                let from = FieldType {
                    subtype: info.field_type.subtype,
                    ..self.text_type.clone()
                };
                column_value(table, column, value, &from, eval, false)
            }
            value => column_value(table, column, value, &self.text_type, eval, false),
        }
    }

    fn make_row(&self, mut record: Record) -> Result<Row> {
        let (plan, table, eval, text) = (self.plan, &*self.table, self.eval, &self.text_type);
        if self.is_plain && record.fields.len() == self.fast.len() && !record.cut {
            for (column, (field, fast)) in record.fields.iter_mut().zip(&self.fast).enumerate() {
                if !fast.convert(field) {
                    *field = self.value_of(column, std::mem::replace(field, Datum::Null))?;
                }
            }
            return Ok(record.fields);
        }
        let is_short = record.fields.len() < plan.items.len();
        if (is_short || record.cut) && eval.is_strict() && self.input.is_csv() {
            // Report this before any value, because a wrong separator is the probable cause of both.
            let is_column = |item: &LoadItem| matches!(item, LoadItem::Column(_));
            if record.cut {
                self.wrong_field_count(Error::too_many_records(eval.row_number()))?;
            } else if plan.items[record.fields.len()..].iter().any(is_column) {
                self.wrong_field_count(Error::too_few_records(eval.row_number()))?;
            }
        }
        let mut row = vec![Datum::Null; table.public];
        // A SET expression that references a column not yet assigned sees that column's default.
        for column in plan.assignments.iter().map(|assignment| assignment.column) {
            let ty = &table.info().columns[column].field_type;
            if let Some(value) = plan.defaults[column]
                .as_ref()
                .and_then(|default| constant_default(default, ty))
            {
                row[column] = value.clone();
            }
        }
        let mut fields = record.fields.into_iter();
        for item in &plan.items {
            let field = fields.next();
            match item {
                LoadItem::Column(column) => {
                    let Some(mut field) = field else {
                        self.wrong_field_count(Error::too_few_records(eval.row_number()))?;
                        row[*column] = value_without_field(table, *column, eval)?;
                        continue;
                    };
                    row[*column] = match self.fast[*column].convert(&mut field) {
                        true => field,
                        false => self.value_of(*column, field)?,
                    };
                }
                LoadItem::Variable(name) => {
                    let variable = UserVariable {
                        value: variable_value(plan.charset, field.unwrap_or(Datum::Null))?,
                        collation: text.collation,
                    };
                    if let Some(variables) = eval.variables.get() {
                        variables.set_user_variable(name, variable)?;
                    }
                }
            }
        }
        if record.cut {
            self.wrong_field_count(Error::too_many_records(eval.row_number()))?;
        }
        for &column in &self.unnamed {
            let value = if self.defers_nulls {
                omitted_value
            } else {
                default_value
            };
            row[column] = value(table, column, &plan.defaults[column], &row, eval)?;
        }
        for assignment in &plan.assignments {
            let value = assignment.value.eval(&row, eval)?;
            let (column, from) = (assignment.column, assignment.value.field_type());
            row[column] = match self.defers_nulls {
                true => converted(table, column, value, from, eval)?,
                false => column_value(table, column, value, from, eval, false)?,
            };
        }
        for &column in &plan.late_defaults {
            row[column] = default_value(table, column, &plan.defaults[column], &row, eval)?;
        }
        Ok(row)
    }
}
