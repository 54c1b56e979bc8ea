//! Refuses the statements in which the source changes values by converting them as text.

use ilmenite_alter::{AlterAction, TableName};
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_error::Result;
use ilmenite_parser::{Ddl, SourceTokenKind};
use ilmenite_types::{Collation, TypeCode, identifier};

use super::{Follower, cannot_follow};
use crate::Flavor;

impl Follower<'_> {
    /// Fails if the source has replaced characters of a literal, because `character_set_connection` lacks them.
    pub(super) fn check_literals(&self, step: &Ddl) -> Result<()> {
        let client = self.settings.client_collation.and_then(Collation::by_id);
        let Some((client, connection)) = client.zip(self.settings.connection_collation) else {
            return Ok(());
        };
        let charset = connection.charset();
        if client.charset() == charset || !matches!(step, Ddl::CreateTable(_) | Ddl::AlterTable { .. }) {
            return Ok(());
        }
        for tokens in self.text.tokens.windows(3) {
            let (before, literal) = (&tokens[..2], tokens[2].text.as_bytes());
            let is_converted = tokens[2].kind == SourceTokenKind::String
                && !before[1].text.starts_with('_')
                && !before.iter().any(|token| token.is("COMMENT"));
            if is_converted && charset.narrow(literal)[..] != *literal {
                return Err(cannot_follow(format!(
                    "A string has characters that the connection's character set {} lacks. Copy the table again",
                    charset.name
                )));
            }
        }
        Ok(())
    }

    /// Fails if the actions convert an ENUM or SET column in which different values have the same text.
    pub(super) async fn check_empty_members(
        &self,
        name: &TableName,
        table: &TableInfo,
        actions: &[AlterAction],
    ) -> Result<()> {
        let converted = table.public_columns().filter(|column| {
            self.settings.flavor != Flavor::Ilmenite && actions.iter().any(|action| converts(action, column))
        });
        let conditions: Vec<String> = converted.filter_map(ambiguous_rows).collect();
        match !conditions.is_empty() && self.has_row(name, &conditions.join(" OR ")).await? {
            true => Err(cannot_follow(format!(
                "The source's conversion of an empty ENUM or SET member cannot be reproduced. Copy table {name} again"
            ))),
            false => Ok(()),
        }
    }
}

fn members(column: &ColumnInfo) -> &[String] {
    column.field_type.elems.as_deref().unwrap_or_default()
}

fn converts(action: &AlterAction, old: &ColumnInfo) -> bool {
    match action {
        AlterAction::Charset { columns, .. } => *columns,
        AlterAction::ModifyColumn { name, column, .. }
            if name.lower == old.name.lower && !members(column).is_empty() =>
        {
            column.field_type.collation != old.field_type.collation
                || !members(column).starts_with(members(old))
        }
        _ => false,
    }
}

/// Returns the condition for the rows whose text also stands for another value.
fn ambiguous_rows(column: &ColumnInfo) -> Option<String> {
    let (name, empty) = (
        identifier(&column.name.original),
        members(column).iter().position(String::is_empty)?,
    );
    Some(match column.field_type.tp {
        TypeCode::Set => format!("{name} & {} <> 0", 1_u64 << empty),
        _ => format!("{name} = 0"),
    })
}
