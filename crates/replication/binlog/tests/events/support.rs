//! Loads the recorded logs, and derives column types from their CREATE TABLE statements.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
use ilmenite_binlog::{
    CHECKSUM_LEN, Event, EventBody, EventParser, HEADER_LEN, MAGIC, Result, Row, RowDecoder, RowsEvent,
    TableMap, split_events,
};
use ilmenite_types::{Collation, FieldFlags, FieldType, TypeCode};

pub(crate) const LOGS: [&str; 12] = [
    "mariadb-extensions",
    "mariadb-transactions",
    "mariadb-types",
    "mysql57-transactions",
    "mysql57-types",
    "mysql84-cascades",
    "mysql84-options",
    "mysql84-transactions",
    "mysql84-types",
    "mysql96-cascades",
    "mysql96-hidden",
    "mysql96-types",
];

pub(crate) fn file(name: &str) -> Vec<u8> {
    std::fs::read(
        PathBuf::from(env!("CARGO_MANIFEST_DIR"))
            .join("tests/logs")
            .join(name),
    )
    .unwrap()
}

/// The columns of a table. A column whose type Ilmenite lacks has none.
pub(crate) type Columns = Vec<(String, Option<FieldType>)>;

pub(crate) struct Log {
    /// The events with their bytes. A compressed transaction is followed by its events, which get a checksum.
    pub(crate) events: Vec<(Bytes, Event)>,
    pub(crate) tables: BTreeMap<String, Columns>,
}

impl Log {
    pub(crate) fn read(name: &str) -> Log {
        let bytes = file(&format!("{name}.binlog"));
        let bytes = Bytes::copy_from_slice(bytes.strip_prefix(&MAGIC).unwrap());
        let mut parser = EventParser::new(false);
        let mut log = Log {
            events: Vec::new(),
            tables: BTreeMap::new(),
        };
        for bytes in split_events(bytes).map(Result::unwrap) {
            let event = parser
                .parse(bytes.clone())
                .unwrap_or_else(|error| panic!("{name}: {error}"));
            log.events.push((bytes, event.clone()));
            match event.body {
                EventBody::Payload(payload) => {
                    for inner in payload.raw_events().unwrap().map(Result::unwrap) {
                        let event = EventParser::new(false).parse(inner.clone()).unwrap();
                        log.events.push((sealed(inner.to_vec()), event));
                    }
                }
                EventBody::Query(query) => log.tables.extend(table(&String::from_utf8_lossy(&query.text))),
                _ => {}
            }
        }
        log
    }

    pub(crate) fn bodies(&self) -> impl Iterator<Item = &EventBody> {
        self.events.iter().map(|(_, event)| &event.body)
    }

    pub(crate) fn types(&self, table: &str) -> Vec<Option<&FieldType>> {
        self.tables[table]
            .iter()
            .map(|(_, field)| field.as_ref())
            .collect()
    }

    /// Returns the index of each row event, with the index of its table map.
    pub(crate) fn row_events(&self) -> Vec<(usize, usize)> {
        let (mut maps, mut pairs) = (BTreeMap::new(), Vec::new());
        for (at, body) in self.bodies().enumerate() {
            match body {
                EventBody::TableMap(map) => _ = maps.insert(map.table_id, at),
                EventBody::Rows(rows) => pairs.push((at, maps[&rows.table_id])),
                _ => {}
            }
        }
        pairs
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = (&TableMap, &RowsEvent)> {
        self.row_events()
            .into_iter()
            .map(|(rows, map)| (self.map_at(map), self.rows_at(rows)))
    }

    pub(crate) fn map_at(&self, at: usize) -> &TableMap {
        let EventBody::TableMap(map) = &self.events[at].1.body else {
            panic!("not a table map")
        };
        map
    }

    pub(crate) fn rows_at(&self, at: usize) -> &RowsEvent {
        let EventBody::Rows(rows) = &self.events[at].1.body else {
            panic!("not a row event")
        };
        rows
    }
}

pub(crate) fn decode(map: &TableMap, types: &[Option<&FieldType>], event: &RowsEvent) -> Result<Vec<Row>> {
    let decoder = RowDecoder::new(map, types)?;
    let (mut reader, mut row, mut rows) = (decoder.rows(event)?, Row::default(), Vec::new());
    while reader.next_row(&mut row)? {
        rows.push(row.clone());
    }
    Ok(rows)
}

pub(crate) fn parse_all(bytes: Vec<u8>) -> Vec<Event> {
    let mut parser = EventParser::new(true);
    split_events(bytes.into())
        .map(|event| parser.parse(event.unwrap()).unwrap())
        .collect()
}

pub(crate) fn without_checksum(event: &[u8]) -> &[u8] {
    &event[..event.len() - CHECKSUM_LEN]
}

pub(crate) fn body(event: &[u8]) -> &[u8] {
    &without_checksum(event)[HEADER_LEN..]
}

/// Corrects the size in an event's header, and appends its checksum.
pub(crate) fn sealed(mut event: Vec<u8>) -> Bytes {
    let size = (event.len() + CHECKSUM_LEN) as u32;
    event[9..13].copy_from_slice(&size.to_le_bytes());
    let checksum = crc32fast::hash(&event);
    event.extend_from_slice(&checksum.to_le_bytes());
    event.into()
}

/// Parses a CREATE TABLE that has one column on each line.
fn table(statement: &str) -> Option<(String, Columns)> {
    let mut lines = statement.strip_prefix("CREATE TABLE ")?.lines();
    let name = lines.next()?.trim_end_matches(" (");
    let columns = lines.filter_map(|line| line.trim().trim_end_matches(',').split_once(' '));
    let columns = columns.filter(|(name, _)| name.starts_with(char::is_lowercase));
    Some((
        name.into(),
        columns
            .map(|(name, text)| (name.into(), field_type(text)))
            .collect(),
    ))
}

pub(crate) fn field_type(definition: &str) -> Option<FieldType> {
    let first = definition.split(' ').next()?;
    let (name, arguments) = first.trim_end_matches(')').split_once('(').unwrap_or((first, ""));
    let mut field = FieldType::new(match name {
        "tinyint" => TypeCode::Tiny,
        "smallint" => TypeCode::Short,
        "mediumint" => TypeCode::Int24,
        "int" => TypeCode::Long,
        "bigint" => TypeCode::LongLong,
        "float" => TypeCode::Float,
        "double" => TypeCode::Double,
        "decimal" => TypeCode::NewDecimal,
        "bit" => TypeCode::Bit,
        "year" => TypeCode::Year,
        "date" => TypeCode::Date,
        "time" => TypeCode::Duration,
        "datetime" => TypeCode::DateTime,
        "timestamp" => TypeCode::Timestamp,
        "char" | "binary" => TypeCode::String,
        "varchar" | "varbinary" => TypeCode::Varchar,
        "tinytext" => TypeCode::TinyBlob,
        "text" | "blob" => TypeCode::Blob,
        "mediumtext" => TypeCode::MediumBlob,
        "longtext" => TypeCode::LongBlob,
        "enum" => TypeCode::Enum,
        "set" => TypeCode::Set,
        "json" => TypeCode::Json,
        _ => return None,
    });
    let number = |at: usize| arguments.split(',').nth(at).and_then(|text| text.parse().ok());
    match name {
        "enum" | "set" => {
            field.elems = Some(
                arguments
                    .split(',')
                    .map(|m| m.trim_matches('\'').to_owned())
                    .collect(),
            )
        }
        "time" | "datetime" | "timestamp" => field.decimal = number(0).unwrap_or(0),
        _ => (field.flen, field.decimal) = (number(0).unwrap_or(-1), number(1).unwrap_or(-1)),
    }
    if matches!(name, "binary" | "varbinary" | "blob") {
        field.collation = Collation::BINARY;
    } else if let Some((_, collation)) = definition.split_once(" COLLATE ") {
        field.collation = Collation::by_name(collation).unwrap();
    } else if definition.contains("latin1") {
        field.collation = Collation::by_name("latin1_swedish_ci").unwrap();
    } else if !field.collation.is_binary() {
        field.collation = Collation::UTF8MB4_GENERAL_CI;
    }
    field
        .flags
        .set(FieldFlags::UNSIGNED, definition.contains(" unsigned"));
    field
        .flags
        .set(FieldFlags::NOT_NULL, definition.contains(" NOT NULL"));
    Some(field)
}
