//! Reports when a definition gets a case-sensitive collation where MySQL would choose a case-insensitive one.

use ilmenite_error::{WarningLevel, code};
use ilmenite_parser::{AlterAction, CharsetOptions, ColumnDef, CreateTable, Ddl};
use ilmenite_session::Warnings;
use ilmenite_types::{Charset, Collation};

/// Adds a note for each character set that `ddl` specifies without a collation, and that gets a `_bin`
/// collation as a result. `utf8mb4` is the value of `default_collation_for_utf8mb4`.
pub(crate) fn note_binary_defaults(ddl: &Ddl, utf8mb4: Collation, warnings: &mut Warnings) {
    match ddl {
        Ddl::CreateDatabase { options, .. } | Ddl::AlterDatabase { options, .. } => {
            add_notes(bare_charset(options).into_iter(), utf8mb4, warnings);
        }
        Ddl::CreateTable(create) => note_binary_defaults_of_table(create, utf8mb4, warnings),
        Ddl::AlterTable { actions, .. } => {
            let charsets = actions.iter().filter_map(|action| match action {
                AlterAction::AddColumn { column, .. } | AlterAction::ModifyColumn { column, .. } => {
                    bare_column_charset(column)
                }
                AlterAction::Options(options) => bare_charset(&options.charset),
                AlterAction::ConvertCharset(options) => bare_charset(options),
                _ => None,
            });
            add_notes(charsets, utf8mb4, warnings);
        }
        _ => {}
    }
}

/// Does the same as `note_binary_defaults` for a table definition.
pub fn note_binary_defaults_of_table(create: &CreateTable, utf8mb4: Collation, warnings: &mut Warnings) {
    let of_columns = create.columns.iter().filter_map(bare_column_charset);
    let charsets = bare_charset(&create.options.charset)
        .into_iter()
        .chain(of_columns);
    add_notes(charsets, utf8mb4, warnings);
}

/// Returns the character set if it is specified without a collation.
fn bare_charset(options: &CharsetOptions) -> Option<&str> {
    options.charset.as_deref().filter(|_| options.collate.is_none())
}

fn bare_column_charset(column: &ColumnDef) -> Option<&str> {
    let data_type = &column.data_type;
    let has_collation = data_type.collate.is_some() || data_type.binary;
    data_type.charset.as_deref().filter(|_| !has_collation)
}

fn add_notes<'a>(charsets: impl Iterator<Item = &'a str>, utf8mb4: Collation, warnings: &mut Warnings) {
    let mut noted = Vec::new();
    for charset in charsets.filter_map(Charset::by_name) {
        let collation = charset.collation_beside(utf8mb4);
        if !collation.is_bin() || collation.is_binary() || noted.contains(&collation) {
            continue;
        }
        noted.push(collation);
        let advice = match charset.mysqls_collation() {
            Some(in_mysql) => format!(
                "; to match MySQL, specify COLLATE {in_mysql} or set default_collation_for_utf8mb4 to \
                 utf8mb4_0900_ai_ci"
            ),
            None => String::new(),
        };
        let message = format!(
            "Character set '{}' defaults to the case-sensitive collation '{collation}', whereas MySQL's \
             default is case-insensitive{advice}",
            charset.name
        );
        warnings.push(WarningLevel::Note, code::unknown, message);
    }
}
