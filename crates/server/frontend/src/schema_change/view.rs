//! Translates CREATE VIEW and ALTER VIEW.
//!
//! The query is planned to determine the view's columns. Its text is stored as written, except for parts
//! whose meaning could change later: `*` is expanded, and tables of the current database are qualified.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use ilmenite_alter::{CreateView as NewView, DdlStatement};
use ilmenite_catalog::{Definer, Name, TableInfo, ViewAlgorithm, ViewCheck, ViewInfo, ViewSecurity};
use ilmenite_error::{Error, Result};
use ilmenite_expr::hides_stored_function;
use ilmenite_parser::sql::{AstVisitor, Expr, NamedTable, Query, QueryText, Walk, walk_expressions};
use ilmenite_parser::{self as parser, CreateView};
use ilmenite_plan::{PlannedStatement, PlannedStatementKind, ResultColumn};
use ilmenite_planner::{is_updatable, same_name};
use ilmenite_session::SessionContext;
use ilmenite_session::statement::{TEXT_MODES, describe_for_view, view_columns};
use ilmenite_types::identifier;

use super::definer::{accept_definer, named_definer};

const MAX_NAME_CHARS: usize = 64;

pub(super) async fn create_view(ctx: &mut SessionContext, create: &CreateView) -> Result<DdlStatement> {
    let database = match &create.view.database {
        Some(database) => database.clone(),
        None => ctx.current_database()?.to_owned(),
    };
    let name = format!("{database}.{}", create.view.name);
    let query = create.query.query();
    let (planned, tables) = describe_for_view(ctx, &create.query.statement, &[]).await?;
    if let Some(table) = tables.temporary(ctx) {
        return Err(Error::view_select_temporary(table));
    }
    if planned.variables.any() {
        return Err(Error::view_select_variable());
    }
    if tables.names(&database, &create.view.name) && (create.replace || create.alter) {
        return Err(Error::no_such_table(&database, &create.view.name));
    }
    let PlannedStatementKind::Query { plan, .. } = &planned.kind else {
        return Err(Error::bug("the view definition is not a query"));
    };
    let names = column_names(create, &plan.columns)?;
    let mut algorithm = match create.algorithm {
        parser::ViewAlgorithm::Undefined => ViewAlgorithm::Undefined,
        parser::ViewAlgorithm::Merge => ViewAlgorithm::Merge,
        parser::ViewAlgorithm::TempTable => ViewAlgorithm::TempTable,
    };
    if algorithm == ViewAlgorithm::Merge && is_updatable(query, algorithm).is_none() {
        ctx.warnings.warn(&Error::view_no_merge());
        algorithm = ViewAlgorithm::Undefined;
    }
    let view = ViewInfo {
        algorithm,
        definer: definer(ctx, create, &database)?,
        security: match create.invoker {
            true => ViewSecurity::Invoker,
            false => ViewSecurity::Definer,
        },
        select: lasting_text(&create.query, &planned, ctx.database.as_deref(), &database)?,
        check: match create.check {
            parser::ViewCheck::None => ViewCheck::None,
            parser::ViewCheck::Local => ViewCheck::Local,
            parser::ViewCheck::Cascaded => ViewCheck::Cascaded,
        },
        columns: names.clone(),
        sql_mode: ctx.vars.sql_mode.0 & TEXT_MODES,
        has_current_syntax: true,
        known_columns: tables.columns(),
        unknown: Default::default(),
    };
    if view.check != ViewCheck::None && !ctx.is_view_updatable(&database, &view)? {
        return Err(Error::view_check_not_updatable(name));
    }
    let collation = ctx.vars.collation_connection;
    let table = TableInfo {
        id: 0,
        name: Name::new(&create.view.name),
        charset: collation.charset().name.into(),
        collate: collation.name().into(),
        ilmenite_byte_order: true,
        expression_collation: Some(ctx.vars.utf8mb4_collation.name().into()),
        columns: view_columns(&planned, &tables, names)?,
        view: Some(Box::new(view)),
        ..TableInfo::default()
    };
    Ok(DdlStatement::CreateView(Box::new(NewView {
        schema: Name::new(database),
        view: table,
        replace: create.replace || create.alter,
        alter: create.alter,
    })))
}

/// Returns the view's column names, from the explicit column list or else from the query. A query column
/// whose text is not a valid name becomes `Name_exp_N`.
fn column_names(create: &CreateView, columns: &[ResultColumn]) -> Result<Vec<Name>> {
    let names: Vec<Name> = match &create.columns[..] {
        [] => {
            let named = columns.iter().enumerate();
            let is_name = |name: &str| {
                !name.is_empty() && name.chars().count() <= MAX_NAME_CHARS && !name.ends_with(' ')
            };
            named
                .map(|(at, column)| match is_name(&column.name) {
                    true => Name::new(&column.name),
                    false => Name::new(format!("Name_exp_{}", at + 1)),
                })
                .collect()
        }
        given if given.len() == columns.len() => given.iter().map(Name::new).collect(),
        _ => return Err(Error::view_wrong_list()),
    };
    let mut known = BTreeSet::new();
    match names.iter().find(|name| !known.insert(&name.lower)) {
        Some(twice) => Err(Error::duplicate_column(twice)),
        None => Ok(names),
    }
}

/// Determines the view's definer. ALTER VIEW keeps the existing definer by default. A definer other than the
/// current user requires SUPER, and a nonexistent account adds a note.
fn definer(ctx: &mut SessionContext, create: &CreateView, database: &str) -> Result<Definer> {
    let schema = ctx.schema();
    let altered = schema.table(database, &create.view.name).filter(|_| create.alter);
    let definer = match (&create.definer, altered.and_then(|table| table.view.as_ref())) {
        (None, Some(view)) => view.definer.clone(),
        (clause, _) => named_definer(ctx, clause.as_ref()),
    };
    accept_definer(ctx, definer)
}

/// Returns the query text to store. `*` is expanded to a column list, and unqualified names of tables
/// and stored functions are qualified if the current database is not the view's database.
fn lasting_text(
    source: &QueryText,
    planned: &PlannedStatement,
    current: Option<&str>,
    database: &str,
) -> Result<String> {
    let (text, query) = (&source.text, source.query());
    let in_text = |position: usize| position.saturating_sub(source.span.start);
    let mut edits: Vec<(Range<usize>, String)> = Vec::new();
    for star in &planned.stars {
        let columns = star.columns.iter();
        let columns: Vec<String> = columns
            .map(|(table, column)| format!("{}.{}", identifier(table), identifier(column)))
            .collect();
        let columns = columns.join(",");
        let place = in_text(star.place.start)..in_text(star.place.end);
        // `TABLE t` is shorthand for `SELECT * FROM t`.
        let short = text
            .get(place.clone())
            .is_some_and(|word| word.eq_ignore_ascii_case("table"));
        edits.push((
            place,
            if short {
                format!("select {columns} from")
            } else {
                columns
            },
        ));
    }
    if let Some(current) = current.filter(|current| !same_name(current, database)) {
        let mut tables = UnqualifiedTableFinder::default();
        let _ = query.walk(&mut tables);
        let qualified = |start: usize| {
            (
                in_text(start)..in_text(start),
                format!("{}.", identifier(current)),
            )
        };
        edits.extend(tables.starts.into_iter().map(qualified));
        walk_expressions(query, &mut |expr| {
            if let Expr::Function(function) = expr
                && function.database.is_none()
                && !hides_stored_function(&function.name)
                && (planned.variables.functions.iter())
                    .any(|call| same_name(&call.database, current) && same_name(&call.name, &function.name))
            {
                edits.push(qualified(function.span.start));
            }
            ControlFlow::Continue(())
        });
    }
    edits.sort_by_key(|(place, _)| place.start);
    let mut out = String::with_capacity(text.len());
    let mut at = 0;
    for (place, new) in edits {
        let before = text.get(at..place.start);
        out.push_str(before.ok_or_else(|| Error::bug("the view's SQL text does not match its syntax tree"))?);
        out.push_str(&new);
        at = place.end;
    }
    out.push_str(text.get(at..).unwrap_or_default());
    Ok(out)
}

/// Finds the positions of table names that have no database qualifier.
#[derive(Default)]
struct UnqualifiedTableFinder {
    /// For each enclosing query, the names of its CTEs and the text position from which each name is in
    /// scope.
    ctes: Vec<Vec<(String, usize)>>,
    starts: Vec<usize>,
}

impl AstVisitor for UnqualifiedTableFinder {
    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let ctes = query.with.iter().flat_map(|with| {
            with.ctes.iter().map(|cte| match with.recursive {
                true => (cte.name.clone(), cte.span.start),
                false => (cte.name.clone(), cte.span.end),
            })
        });
        self.ctes.push(ctes.collect());
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.ctes.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, table: &NamedTable) -> ControlFlow<()> {
        let is_it =
            |(cte, from): &(String, usize)| *from < table.span.start && same_name(cte, &table.name.name);
        if table.name.database.is_none() && !self.ctes.iter().flatten().any(is_it) {
            self.starts.push(table.span.start);
        }
        ControlFlow::Continue(())
    }
}
