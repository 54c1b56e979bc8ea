//! Describes how an import reads its first file, for EXPLAIN.

use ilmenite_executor::Row;
use ilmenite_formats::{ImportDialect, excerpt};
use ilmenite_plan::{LoadItem, LoadPlan};

use crate::detection::ExaminedFile;

/// The facts about an import's first file, as pairs of a subject and a description. It is filled in as the file
/// is read, so it has the facts up to an error.
#[derive(Default)]
pub struct ImportFilePreview {
    pub detected: Vec<(&'static str, String)>,
    /// The first rows, as they would be stored.
    pub rows: Vec<String>,
    pub warnings: Vec<String>,
}

impl ImportFilePreview {
    pub(crate) fn describe_file(&mut self, file: &ExaminedFile, dialect: Option<&ImportDialect>) {
        self.detected.push(("encoding", file.encoding.name().to_owned()));
        self.detected
            .extend(dialect.map(|dialect| ("dialect", dialect.describe())));
        if let Some(layout) = &file.layout {
            let header = match &layout.header[..] {
                [] => "none".to_owned(),
                names => names
                    .iter()
                    .map(|name| excerpt(name.as_bytes()))
                    .collect::<Vec<_>>()
                    .join(", "),
            };
            let skipped = layout.skip_lines;
            self.detected.push((
                "header",
                format!("{header}; lines before the first row: {skipped}"),
            ));
        }
    }

    pub(crate) fn describe_columns(&mut self, plan: &LoadPlan) {
        let name = |item: &LoadItem| match item {
            LoadItem::Column(at) => plan.table.info.columns[*at].name.original.clone(),
            LoadItem::Variable(name) => format!("@{name}"),
        };
        let names: Vec<String> = plan.items.iter().map(name).collect();
        self.detected
            .push(("columns", format!("the fields go to {}", names.join(", "))));
    }

    /// Adds the values of the columns that the file or the SET clause fills.
    pub(crate) fn show_rows(&mut self, plan: &LoadPlan, rows: &[Row]) {
        let is_filled = |at: usize| {
            plan.items
                .iter()
                .any(|item| matches!(item, LoadItem::Column(column) if *column == at))
                || plan.assignments.iter().any(|assignment| assignment.column == at)
        };
        let shown = |row: &Row| {
            let columns = plan.table.info.columns.iter().zip(row);
            let values = columns
                .filter(|(column, _)| is_filled(column.offset))
                .map(|(column, value)| match value.to_text(&column.field_type) {
                    Some(text) => format!("{} = '{}'", column.name, excerpt(&text)),
                    None => format!("{} = NULL", column.name),
                });
            values.collect::<Vec<_>>().join(", ")
        };
        self.rows = rows.iter().map(shown).collect();
    }
}
