//! Recognizes MySQL's generated invisible primary key.
//!
//! As in MySQL, the key is recognized by its definition, so it keeps its identity in a dump.

use ilmenite_types::{FieldFlags, TypeCode};

use super::{ColumnInfo, TableInfo};

/// The name of the column that `sql_generate_invisible_primary_key` adds.
pub const GENERATED_KEY_COLUMN: &str = "my_row_id";

impl TableInfo {
    /// Returns the column of the table's generated invisible primary key, if it has one.
    pub fn generated_key(&self) -> Option<&ColumnInfo> {
        let is_key = |column: &ColumnInfo| column.field_type.flags.has(FieldFlags::PRI_KEY);
        let mut columns = self.public_columns();
        let first = columns.next()?;
        let is_generated = first.invisible && first.is_like_generated_key() && is_key(first);
        (is_generated && !columns.any(is_key)).then_some(first)
    }
}

impl ColumnInfo {
    /// Returns whether the column has the name and type of a generated invisible primary key.
    pub fn is_like_generated_key(&self) -> bool {
        let ty = &self.field_type;
        self.name.lower == GENERATED_KEY_COLUMN
            && ty.tp == TypeCode::LongLong
            && ty.is_unsigned()
            && ty.flags.has(FieldFlags::AUTO_INCREMENT)
    }
}
