//! Replaces the collations that this server lacks in a source's statement.

use ilmenite_error::Result;
use ilmenite_parser::{
    AlterAction, ColumnDef, Ddl, IndexDef, IndexPartDef, expression_text, parse_expression, split_time_zone,
    sql, with_time_zone,
};
use ilmenite_types::Collation;

use super::settings::nearest_collation;

/// Gives a database or table the nearest supported collations. Returns each replaced clause with the reason.
pub(super) fn substitute_collations(ddl: &mut Ddl) -> Result<Vec<(String, String)>> {
    let mut substitution = CollationSubstitution::default();
    match ddl {
        Ddl::CreateDatabase { options, .. } | Ddl::AlterDatabase { options, .. } => {
            substitution.name(options.collate.as_mut())
        }
        Ddl::CreateTable(create) => {
            for column in &mut create.columns {
                substitution.column(column)?;
            }
            for check in &mut create.checks {
                substitution.stored_expression(&mut check.condition)?;
            }
            create
                .indexes
                .iter_mut()
                .for_each(|index| substitution.index(index));
            substitution.name(create.options.charset.collate.as_mut());
        }
        Ddl::CreateIndex { index, .. } => substitution.index(index),
        Ddl::AlterTable { actions, .. } => actions
            .iter_mut()
            .try_for_each(|action| substitution.action(action))?,
        _ => {}
    }
    Ok(substitution.replaced)
}

#[derive(Default)]
struct CollationSubstitution {
    replaced: Vec<(String, String)>,
}

impl CollationSubstitution {
    fn name(&mut self, name: Option<&mut String>) {
        if let Some(name) = name.filter(|name| Collation::by_name(name).is_none())
            && let Ok(nearest) = nearest_collation(name)
        {
            self.replaced.push((
                format!("COLLATE {name}"),
                format!("The collation is replaced by {nearest}"),
            ));
            *name = nearest.name().to_owned();
        }
    }

    fn action(&mut self, action: &mut AlterAction) -> Result<()> {
        match action {
            AlterAction::AddColumn { column, .. } | AlterAction::ModifyColumn { column, .. } => {
                self.column(column)?
            }
            AlterAction::AddCheck(check) => self.stored_expression(&mut check.condition)?,
            AlterAction::AddIndex(index) => self.index(index),
            AlterAction::SetDefault { default, .. } => self.expression(default),
            AlterAction::ConvertCharset(options) => self.name(options.collate.as_mut()),
            AlterAction::Options(options) => self.name(options.charset.collate.as_mut()),
            _ => {}
        }
        Ok(())
    }

    fn column(&mut self, column: &mut ColumnDef) -> Result<()> {
        self.name(column.data_type.collate.as_mut());
        if let Some(default) = &mut column.default {
            self.expression(default);
        }
        let generated = column
            .generated
            .iter_mut()
            .map(|generated| &mut generated.expression);
        let checks = column.checks.iter_mut().map(|check| &mut check.condition);
        generated
            .chain(checks)
            .try_for_each(|text| self.stored_expression(text))
    }

    fn index(&mut self, index: &mut IndexDef) {
        for part in &mut index.parts {
            if let IndexPartDef::Expression { text, expr, .. } = part {
                self.expression(expr);
                *text = with_time_zone(&expression_text(expr), split_time_zone(text).1);
            }
        }
    }

    /// Changes an expression that the tree holds in the catalog's form.
    fn stored_expression(&mut self, text: &mut String) -> Result<()> {
        if text.to_ascii_lowercase().contains("collate") {
            let (expression, zone) = split_time_zone(text);
            let mut expr = parse_expression(expression)?;
            self.expression(&mut expr);
            *text = with_time_zone(&expression_text(&expr), zone);
        }
        Ok(())
    }

    fn expression(&mut self, expr: &mut sql::Expr) {
        sql::walk_expressions_mut(expr, &mut |expr| {
            if let sql::Expr::Collate { collation, .. } = expr {
                self.name(Some(collation));
            }
        });
    }
}
