//! Builds the views and stored functions of a script.

use std::sync::Arc;

use ilmenite_catalog::{
    ColumnInfo, DataAccess, Definer, Name, ParameterMode, ProgramContext, RoutineInfo, RoutineKind,
    RoutineParameter, RoutineResult, TableInfo, ViewAlgorithm, ViewCheck, ViewInfo, ViewSecurity,
};
use ilmenite_parser::{CreateView, LexMode, ParseCache};
use ilmenite_plan::{ResolvedTable, ResolvedView, ResultColumn};
use ilmenite_types::{FieldType, TypeCode};

/// Builds a view whose query returns `columns`. The fields that views do not use are copied from `model`.
pub(crate) fn view(
    create: &CreateView,
    columns: &[ResultColumn],
    id: i64,
    model: &ResolvedTable,
) -> ResolvedTable {
    let column = |(offset, column): (usize, &ResultColumn)| ColumnInfo {
        offset,
        name: Name::new(&column.name),
        field_type: column.field_type.clone(),
        ..model.info.columns[0].clone()
    };
    let text = &create.query.text;
    let definition = ViewInfo {
        algorithm: ViewAlgorithm::Undefined,
        definer: definer(),
        security: ViewSecurity::Invoker,
        select: text.clone(),
        check: ViewCheck::None,
        columns: Vec::new(),
        sql_mode: 0,
        has_current_syntax: true,
        known_columns: Default::default(),
        unknown: Default::default(),
    };
    let info = TableInfo {
        id,
        name: Name::new(&create.view.name),
        columns: columns.iter().enumerate().map(column).collect(),
        indexes: Vec::new(),
        pk_is_handle: false,
        view: Some(definition.into()),
        ..(*model.info).clone()
    };
    let statements = ParseCache::default()
        .parse(text.as_bytes(), LexMode::default(), &Arc::default())
        .expect("a query");
    ResolvedTable {
        info: Arc::new(info),
        view: Some(Arc::new(ResolvedView {
            statements,
            rights: None,
        })),
        ..model.clone()
    }
}

/// Builds a function from BIGINT to BIGINT.
pub(crate) fn function(name: &str) -> RoutineInfo {
    let field_type = FieldType::new(TypeCode::LongLong);
    RoutineInfo {
        id: 1,
        name: Name::new(name),
        kind: RoutineKind::Function,
        parameters: vec![RoutineParameter {
            name: Name::new("x"),
            mode: ParameterMode::In,
            field_type: field_type.clone(),
        }],
        parameters_text: String::new(),
        returns: Some(RoutineResult {
            field_type,
            text: String::new(),
        }),
        body: String::new(),
        deterministic: false,
        data_access: DataAccess::ContainsSql,
        security: ViewSecurity::Invoker,
        comment: String::new(),
        context: ProgramContext {
            definer: definer(),
            sql_mode: 0,
            client_charset: String::new(),
            connection_collation: String::new(),
            database_collation: String::new(),
            utf8mb4_collation: None,
            has_current_syntax: true,
            created_micros: 0,
            altered_micros: 0,
        },
    }
}

fn definer() -> Definer {
    Definer {
        user: "u".into(),
        host: "h".into(),
        unknown: Default::default(),
    }
}
