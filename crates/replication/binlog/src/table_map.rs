//! Reads and writes table maps, which describe the columns of the row events that follow them.

use std::collections::BTreeMap;

use crate::column_type::ColumnType;
use crate::cursor::{Cursor, bit, name, put_packed, put_packed_bytes, put_uint};
use crate::error::{Error, Result};

// The codes of the optional metadata fields.
const SIGNEDNESS: u8 = 1;
const DEFAULT_COLLATION: u8 = 2;
const COLLATIONS: u8 = 3;
const NAMES: u8 = 4;
const SET_MEMBERS: u8 = 5;
const ENUM_MEMBERS: u8 = 6;
const GEOMETRY_TYPES: u8 = 7;
const PRIMARY_KEY: u8 = 8;
const PRIMARY_KEY_WITH_PREFIXES: u8 = 9;
const MEMBER_DEFAULT_COLLATION: u8 = 10;
const MEMBER_COLLATIONS: u8 = 11;
const VISIBILITY: u8 = 12;
const VECTOR_DIMENSIONS: u8 = 13;

/// The largest number of columns in a table of any source.
const MAX_COLUMNS: usize = 4096;

/// The kind of server that wrote a log. Servers differ in the columns that a metadata field counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Mysql,
    /// A MySQL version for which it is not known whether YEAR columns have a signedness bit.
    EarlyMysql,
    Mariadb,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableMap {
    /// The number by which row events refer to this map. It is valid until the end of the statement.
    pub table_id: u64,
    pub flags: u16,
    pub database: String,
    pub table: String,
    pub columns: Vec<MapColumn>,
    /// The index of each key column, with its prefix length in characters or 0. It is empty if the table has
    /// no primary key, or if the source does not log it.
    pub primary_key: Vec<(usize, u32)>,
    pub is_from_mariadb: bool,
}

/// A column of a table map. The source's `binlog_row_metadata` determines which optional fields are present.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MapColumn {
    pub column_type: ColumnType,
    pub nullable: bool,
    pub unsigned: Option<bool>,
    pub collation: Option<u16>,
    pub name: Option<String>,
    /// The members of an ENUM or SET, in the column's character set.
    pub members: Option<Vec<Vec<u8>>>,
    pub visible: Option<bool>,
    /// The number of a geometry column's type, or the dimension of a VECTOR column.
    pub subtype: Option<u32>,
}

impl TableMap {
    pub(crate) fn parse(mut input: Cursor<'_>, dialect: Dialect) -> Result<TableMap> {
        let (table_id, flags) = (input.uint(6)?, input.u16()?);
        let (database, table) = (terminated_name(&mut input)?, terminated_name(&mut input)?);
        let codes = input.packed_bytes()?;
        if codes.is_empty() || codes.len() > MAX_COLUMNS {
            return Err(Error::corrupt(format!("a table has {} columns", codes.len())));
        }
        let mut metadata = Cursor(input.packed_bytes()?);
        let nullable = input.take(codes.len().div_ceil(8))?;
        let mut columns = Vec::with_capacity(codes.len());
        for (index, code) in codes.iter().enumerate() {
            let column_type = ColumnType::read(*code, &mut metadata)
                .map_err(|error| error.within(format_args!("table {database}.{table}")))?;
            columns.push(MapColumn {
                column_type,
                nullable: bit(nullable, index),
                unsigned: None,
                collation: None,
                name: None,
                members: None,
                visible: None,
                subtype: None,
            });
        }
        metadata.finish()?;
        let mut map = TableMap {
            table_id,
            flags,
            database,
            table,
            columns,
            primary_key: Vec::new(),
            is_from_mariadb: dialect == Dialect::Mariadb,
        };
        while !input.is_empty() {
            let code = input.u8()?;
            map.read_field(code, Cursor(input.packed_bytes()?), dialect)?;
        }
        Ok(map)
    }

    fn columns_mut(&mut self, filter: impl Fn(ColumnType) -> bool) -> impl Iterator<Item = &mut MapColumn> {
        self.columns
            .iter_mut()
            .filter(move |column| filter(column.column_type))
    }

    fn read_field(&mut self, code: u8, mut field: Cursor<'_>, dialect: Dialect) -> Result<()> {
        let has_collation = |column_type: ColumnType| match column_type {
            _ if code >= MEMBER_DEFAULT_COLLATION => column_type.has_members(),
            ColumnType::Geometry { .. } => dialect == Dialect::Mariadb,
            other => other.is_string(),
        };
        let has_year = || {
            self.columns
                .iter()
                .any(|column| column.column_type == ColumnType::Year)
        };
        match code {
            SIGNEDNESS if dialect == Dialect::EarlyMysql && has_year() => {}
            SIGNEDNESS => {
                for (index, column) in self.columns_mut(ColumnType::is_numeric).enumerate() {
                    column.unsigned = Some(high_bit_first(field.0, index)?);
                }
            }
            DEFAULT_COLLATION | MEMBER_DEFAULT_COLLATION => {
                let default = field.packed_as()?;
                let mut exceptions = BTreeMap::<usize, u16>::new();
                while !field.is_empty() {
                    exceptions.insert(field.packed_as()?, field.packed_as()?);
                }
                for (index, column) in self.columns_mut(has_collation).enumerate() {
                    column.collation = Some(exceptions.get(&index).copied().unwrap_or(default));
                }
            }
            COLLATIONS | MEMBER_COLLATIONS => {
                for column in self.columns_mut(has_collation) {
                    column.collation = Some(field.packed_as()?);
                }
            }
            NAMES => {
                for column in &mut self.columns {
                    column.name = Some(name(field.packed_bytes()?)?);
                }
            }
            SET_MEMBERS | ENUM_MEMBERS => {
                for column in self.columns_mut(|column_type| members_field(column_type) == Some(code)) {
                    let members = (0..field.packed()?).map(|_| field.packed_bytes().map(<[u8]>::to_vec));
                    column.members = Some(members.collect::<Result<_>>()?);
                }
            }
            PRIMARY_KEY | PRIMARY_KEY_WITH_PREFIXES => {
                while !field.is_empty() {
                    let index = field.packed_as()?;
                    if index >= self.columns.len() {
                        return Err(Error::corrupt("the primary key refers to an unknown column"));
                    }
                    let prefix = if code == PRIMARY_KEY {
                        0
                    } else {
                        field.packed_as()?
                    };
                    self.primary_key.push((index, prefix));
                }
            }
            GEOMETRY_TYPES | VECTOR_DIMENSIONS if dialect != Dialect::Mariadb => {
                for column in self.columns_mut(|column_type| subtype_field(column_type) == Some(code)) {
                    column.subtype = Some(field.packed_as()?);
                }
            }
            VISIBILITY => {
                for (index, column) in self.columns.iter_mut().enumerate() {
                    column.visible = Some(high_bit_first(field.0, index)?);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the event's body, with the optional fields in MySQL's order.
    pub(crate) fn encode(&self) -> Result<Vec<u8>> {
        let (mut out, mut metadata) = (Vec::new(), Vec::new());
        put_uint(&mut out, self.table_id, 6);
        put_uint(&mut out, self.flags.into(), 2);
        for name in [&self.database, &self.table] {
            put_packed_bytes(&mut out, name.as_bytes());
            out.push(0);
        }
        put_packed(&mut out, self.columns.len() as u64);
        for column in &self.columns {
            out.push(column.column_type.write(&mut metadata)?);
        }
        put_packed_bytes(&mut out, &metadata);
        let nullable = bitmap_high_first(self.columns.iter().map(|column| column.nullable));
        out.extend(nullable.into_iter().map(u8::reverse_bits));
        let fields = [
            (
                SIGNEDNESS,
                bitmap_high_first(self.columns.iter().filter_map(|column| column.unsigned)),
            ),
            self.collations(ColumnType::is_string, DEFAULT_COLLATION, COLLATIONS),
            self.subtypes(GEOMETRY_TYPES),
            self.subtypes(VECTOR_DIMENSIONS),
            self.names(),
            self.collations(
                ColumnType::has_members,
                MEMBER_DEFAULT_COLLATION,
                MEMBER_COLLATIONS,
            ),
            self.members(SET_MEMBERS),
            self.members(ENUM_MEMBERS),
            self.key(),
            (
                VISIBILITY,
                bitmap_high_first(self.columns.iter().filter_map(|column| column.visible)),
            ),
        ];
        for (code, field) in fields.into_iter().filter(|(_, field)| !field.is_empty()) {
            out.push(code);
            put_packed_bytes(&mut out, &field);
        }
        Ok(out)
    }

    /// Encodes collations either as a list, or as the most frequent one and its exceptions, as MySQL chooses.
    fn collations(&self, filter: fn(ColumnType) -> bool, with_default: u8, as_list: u8) -> (u8, Vec<u8>) {
        let columns = self.columns.iter().filter(|column| filter(column.column_type));
        let ids: Vec<u16> = columns.filter_map(|column| column.collation).collect();
        let mut counts = BTreeMap::<u16, usize>::new();
        ids.iter().for_each(|id| *counts.entry(*id).or_default() += 1);
        // Among equally frequent collations, the lowest id wins.
        let (default, count) = counts
            .into_iter()
            .rev()
            .max_by_key(|(_, count)| *count)
            .unwrap_or_default();
        let mut field = Vec::new();
        if ids.len() <= 2 * (ids.len() - count) {
            ids.iter().for_each(|id| put_packed(&mut field, (*id).into()));
            return (as_list, field);
        }
        put_packed(&mut field, default.into());
        for (index, id) in ids.into_iter().enumerate().filter(|(_, id)| *id != default) {
            put_packed(&mut field, index as u64);
            put_packed(&mut field, id.into());
        }
        (with_default, field)
    }

    fn names(&self) -> (u8, Vec<u8>) {
        let mut field = Vec::new();
        for name in self.columns.iter().filter_map(|column| column.name.as_ref()) {
            put_packed_bytes(&mut field, name.as_bytes());
        }
        (NAMES, field)
    }

    fn members(&self, code: u8) -> (u8, Vec<u8>) {
        let mut field = Vec::new();
        let columns = self
            .columns
            .iter()
            .filter(|column| members_field(column.column_type) == Some(code));
        for members in columns.filter_map(|column| column.members.as_ref()) {
            put_packed(&mut field, members.len() as u64);
            members
                .iter()
                .for_each(|member| put_packed_bytes(&mut field, member));
        }
        (code, field)
    }

    fn subtypes(&self, code: u8) -> (u8, Vec<u8>) {
        let mut field = Vec::new();
        let columns = self
            .columns
            .iter()
            .filter(|column| subtype_field(column.column_type) == Some(code));
        for subtype in columns.filter_map(|column| column.subtype) {
            put_packed(&mut field, subtype.into());
        }
        (code, field)
    }

    fn key(&self) -> (u8, Vec<u8>) {
        let has_prefixes = self.primary_key.iter().any(|(_, prefix)| *prefix > 0);
        let mut field = Vec::new();
        for (index, prefix) in &self.primary_key {
            put_packed(&mut field, *index as u64);
            if has_prefixes {
                put_packed(&mut field, (*prefix).into());
            }
        }
        (
            if has_prefixes {
                PRIMARY_KEY_WITH_PREFIXES
            } else {
                PRIMARY_KEY
            },
            field,
        )
    }
}

fn terminated_name(input: &mut Cursor<'_>) -> Result<String> {
    let name = name(input.packed_bytes()?)?;
    match input.u8()? {
        0 => Ok(name),
        _ => Err(Error::corrupt("a name is not terminated")),
    }
}

fn subtype_field(column_type: ColumnType) -> Option<u8> {
    match column_type {
        ColumnType::Geometry { .. } => Some(GEOMETRY_TYPES),
        ColumnType::Vector { .. } => Some(VECTOR_DIMENSIONS),
        _ => None,
    }
}

fn members_field(column_type: ColumnType) -> Option<u8> {
    match column_type {
        ColumnType::Set { .. } => Some(SET_MEMBERS),
        ColumnType::Enum { .. } => Some(ENUM_MEMBERS),
        _ => None,
    }
}

/// Returns a bit of a bitmap that starts with the highest bit of each byte.
fn high_bit_first(bitmap: &[u8], index: usize) -> Result<bool> {
    let byte = bitmap
        .get(index / 8)
        .ok_or_else(|| Error::corrupt("a bitmap is too short"))?;
    Ok(byte & (0x80 >> (index % 8)) != 0)
}

fn bitmap_high_first(bits: impl Iterator<Item = bool>) -> Vec<u8> {
    let mut bitmap = Vec::new();
    for (index, is_set) in bits.enumerate() {
        bitmap.resize(index / 8 + 1, 0);
        bitmap[index / 8] |= u8::from(is_set) << (7 - index % 8);
    }
    bitmap
}
