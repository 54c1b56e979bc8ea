//! Compiles stored programs at their first use in a session, and retains them with the plans of their
//! statements.
//!
//! A call takes its program out of the cache and puts it back afterwards. Each level of a recursion therefore
//! has its own plans.

use std::sync::Arc;

use ahash::AHashMap;
use ilmenite_base::memory::MemoryReservation;
use ilmenite_catalog::{
    EventInfo, ProgramContext, ProgramId, RoutineInfo, TableRef, TriggerInfo, ViewSecurity,
};
use ilmenite_error::{Error, Result};
use ilmenite_expr::SqlMode;
use ilmenite_expr::declared_type::{CollationDefaults, field_type};
use ilmenite_parser::LexMode;
use ilmenite_plan::Privilege;
use ilmenite_program::{Program, VariableKind, compile_definition};
use ilmenite_session::program_state::{FrameLayout, Slot};
use ilmenite_session::statement::{ExpressionPlan, PreparedPlan};
use ilmenite_session::{SecurityContext, SessionContext};
use ilmenite_types::{Charset, Collation, FieldFlags, FieldType, TypeCode};
use ilmenite_vars::ProgramSettings;

/// The estimated memory of a program's syntax trees and plans, as a base and per byte of its text.
const PROGRAM_BYTES: u64 = 4 << 10;
const BYTES_PER_TEXT_BYTE: u64 = 100;
/// The cache is emptied when it exceeds this size, or 1/`QUOTA_SHARE` of the session's memory quota.
const MAX_BYTES: u64 = 64 << 20;
const QUOTA_SHARE: u64 = 8;

/// The catalog's definition of a program.
#[derive(Clone, Copy)]
pub(super) enum Definition<'a> {
    Routine(&'a RoutineInfo),
    Trigger(&'a TriggerInfo, &'a TableRef),
    Event(&'a EventInfo),
}

impl<'a> Definition<'a> {
    /// Returns a number that changes whenever the program's body does.
    fn id(self) -> ProgramId {
        match self {
            Definition::Routine(routine) => routine.id,
            Definition::Trigger(trigger, _) => trigger.id,
            Definition::Event(event) => event.revision,
        }
    }

    fn context(self) -> &'a ProgramContext {
        match self {
            Definition::Routine(routine) => &routine.context,
            Definition::Trigger(trigger, _) => &trigger.context,
            Definition::Event(event) => &event.context,
        }
    }

    fn table(self) -> Option<&'a TableRef> {
        match self {
            Definition::Trigger(_, table) => Some(table),
            _ => None,
        }
    }

    fn runs_as_definer(self) -> bool {
        !matches!(self, Definition::Routine(routine) if routine.security == ViewSecurity::Invoker)
    }

    fn create_statement(self) -> String {
        match self {
            Definition::Routine(routine) => routine.create_statement(),
            Definition::Trigger(trigger, table) => trigger.create_statement(&table.name),
            Definition::Event(event) => event.create_statement(),
        }
    }

    /// Returns the definer's security context, after checking that the definer may run the program.
    fn definer(self, ctx: &SessionContext, database: &str) -> Result<SecurityContext> {
        let definer = ctx.security_context_of(&self.context().definer)?;
        let privileges = &definer.privileges;
        match self {
            Definition::Routine(routine) => privileges.check_routine(
                Privilege::Execute,
                database,
                routine.kind,
                &routine.name.original,
            )?,
            Definition::Trigger(_, table) => {
                privileges.check(Privilege::Trigger, database, &table.name.original)?
            }
            Definition::Event(_) => privileges.check(Privilege::Event, database, "")?,
        }
        Ok(definer)
    }
}

/// The plans of a program's expressions and queries, by the address of their syntax trees.
#[derive(Default)]
pub(super) struct Plans {
    pub expressions: AHashMap<usize, ExpressionPlan>,
    pub queries: AHashMap<usize, Option<PreparedPlan>>,
}

/// A compiled program with everything that is needed to run it.
pub(super) struct LoadedProgram {
    pub id: ProgramId,
    pub program: Program,
    pub plans: Plans,
    pub layout: Arc<FrameLayout>,
    /// For a trigger, the slot and the column offset of each column of NEW, and of OLD.
    pub new_columns: Vec<(usize, usize)>,
    pub old_columns: Vec<(usize, usize)>,
    pub settings: ProgramSettings,
    /// The definer's security context, or `None` for SQL SECURITY INVOKER.
    pub definer: Option<SecurityContext>,
    /// The definition of a trigger's table, from which the layout was derived.
    table: Option<TableRef>,
    /// The value of the node's account change counter when the definer's privileges were checked.
    accounts_generation: u64,
    memory: MemoryReservation,
}

#[derive(Default)]
struct ProgramCache {
    #[expect(clippy::vec_box, reason = "every call moves its program out and back")]
    programs: AHashMap<ProgramId, Vec<Box<LoadedProgram>>>,
    bytes: u64,
}

fn cache_of(ctx: &mut SessionContext) -> Option<&mut ProgramCache> {
    let cache = &mut ctx.program_state.cache;
    let cache = cache.get_or_insert_with(|| Box::new(ProgramCache::default()));
    cache.downcast_mut()
}

/// Takes a program of `database` out of the session's cache, or compiles it.
pub(super) fn take(
    ctx: &mut SessionContext,
    database: &str,
    definition: Definition<'_>,
) -> Result<Box<LoadedProgram>> {
    let cached = cache_of(ctx).and_then(|cache| {
        let loaded = cache.programs.get_mut(&definition.id())?.pop()?;
        cache.bytes -= loaded.memory.bytes();
        Some(loaded)
    });
    let valid = cached.filter(|loaded| {
        loaded.accounts_generation == ctx.engine.accounts_generation()
            && loaded.definer.is_some() == definition.runs_as_definer()
            && loaded.table.as_ref().map(Arc::as_ptr) == definition.table().map(Arc::as_ptr)
    });
    valid.map_or_else(|| load(ctx, database, definition), Ok)
}

/// Returns a program to the session's cache after a call.
pub(super) fn put_back(ctx: &mut SessionContext, loaded: Box<LoadedProgram>) {
    let max_bytes = MAX_BYTES.min(ctx.vars.mem_quota_query_bytes / QUOTA_SHARE);
    let Some(cache) = cache_of(ctx) else { return };
    let bytes = loaded.memory.bytes();
    if cache.bytes + bytes > max_bytes {
        *cache = ProgramCache::default();
    }
    if bytes <= max_bytes {
        cache.bytes += bytes;
        cache.programs.entry(loaded.id).or_default().push(loaded);
    }
}

fn load(ctx: &SessionContext, database: &str, definition: Definition<'_>) -> Result<Box<LoadedProgram>> {
    // The counter is read before the accounts, so that a concurrent change invalidates the result.
    let accounts_generation = ctx.engine.accounts_generation();
    let definer = definition.runs_as_definer();
    let definer = definer.then(|| definition.definer(ctx, database)).transpose()?;
    let (context, text) = (definition.context(), definition.create_statement());
    let memory = (ctx.memory).hold(PROGRAM_BYTES + text.len() as u64 * BYTES_PER_TEXT_BYTE)?;
    let sql_mode = SqlMode(context.sql_mode);
    let program = compile_definition(&text, LexMode::of_sql_mode(sql_mode.0))?;
    let collation = |name: &str| Collation::by_name(name).ok_or_else(|| Error::unknown_collation(name));
    let client = &context.client_charset;
    let client = Charset::by_name(client).ok_or_else(|| Error::unknown_charset(client))?;
    let utf8mb4 = context.utf8mb4_collation.as_deref().map(collation).transpose()?;
    let defaults = CollationDefaults {
        inherited: collation(&context.database_collation)?,
        utf8mb4: utf8mb4.unwrap_or(ctx.vars.utf8mb4_collation),
    };
    let mut layout = layout_of(&program, definition, defaults)?;
    let (mut new_columns, mut old_columns) = (Vec::new(), Vec::new());
    if let (Some(table), Some(definer)) = (definition.table(), &definer) {
        for (at, slot) in layout.slots.iter_mut().enumerate() {
            let columns = match program.variables[at].kind {
                VariableKind::New => &mut new_columns,
                VariableKind::Old => &mut old_columns,
                _ => continue,
            };
            columns.extend(bind_column(slot, (database, table), definer).map(|offset| (at, offset)));
        }
    }
    Ok(Box::new(LoadedProgram {
        id: definition.id(),
        program,
        plans: Plans::default(),
        layout: Arc::new(layout),
        new_columns,
        old_columns,
        settings: ProgramSettings::new(
            sql_mode,
            client,
            collation(&context.connection_collation)?,
            utf8mb4,
        ),
        definer,
        table: definition.table().cloned(),
        accounts_generation,
        memory,
    }))
}

/// Returns the slots of the program's variables, followed by a slot for a function's result. The columns of a
/// trigger's rows and the operands of CASE have no type yet.
fn layout_of(
    program: &Program,
    definition: Definition<'_>,
    defaults: CollationDefaults,
) -> Result<FrameLayout> {
    let slot = |row, name: &str, field_type| Slot {
        row,
        name: name.to_owned(),
        field_type,
        read_error: None,
        write_error: None,
    };
    let routine = match definition {
        Definition::Routine(routine) => Some(routine),
        _ => None,
    };
    let mut slots = Vec::with_capacity(program.variables.len() + 1);
    for (at, variable) in program.variables.iter().enumerate() {
        let (name, untyped) = (&variable.name, FieldType::new(TypeCode::Null));
        let parameter = routine.and_then(|routine| routine.parameters.get(at));
        slots.push(match (&variable.kind, parameter) {
            (_, Some(parameter)) => slot(None, name, parameter.field_type.clone()),
            (VariableKind::Parameter(_, declared) | VariableKind::Local(declared), None) => {
                slot(None, name, field_type(name, declared, defaults)?)
            }
            (VariableKind::New, None) => slot(Some("NEW"), name, untyped),
            (VariableKind::Old, None) => slot(Some("OLD"), name, untyped),
            (VariableKind::CaseValue, None) => slot(None, name, untyped),
        });
    }
    if let Some(routine) = routine
        && let Some(result) = &routine.returns
    {
        let name = format!("{}()", routine.name.original);
        slots.push(slot(None, &name, result.field_type.clone()));
    }
    let scopes = program.scopes.iter();
    let scopes = scopes.map(|scope| (scope.parent, scope.variables.clone()));
    Ok(FrameLayout {
        slots,
        scopes: scopes.collect(),
        written_tables: program.references().written_tables,
    })
}

/// Gives a slot of NEW or OLD the type of its column, and returns the column's offset. As in MySQL, a missing
/// column or privilege fails only the statements that use the slot.
fn bind_column(
    slot: &mut Slot,
    (database, table): (&str, &TableRef),
    definer: &SecurityContext,
) -> Option<usize> {
    let name = slot.name.to_lowercase();
    let Some(column) = table.public_columns().find(|column| column.name.lower == name) else {
        slot.read_error = Some(Error::unknown_column(&slot.name, slot.row.unwrap_or_default()));
        slot.write_error.clone_from(&slot.read_error);
        return None;
    };
    slot.name.clone_from(&column.name.original);
    slot.field_type = column.field_type.clone();
    // A BEFORE trigger can see and assign NULL in any column.
    slot.field_type.flags.set(FieldFlags::NOT_NULL, false);
    let denied = |privilege| {
        let (privileges, table) = (&definer.privileges, &table.name.original);
        let on_table = privileges.check(privilege, database, table);
        let checked =
            on_table.or_else(|_| privileges.check_column(privilege, database, table, &column.name.original));
        checked.err()
    };
    slot.read_error = denied(Privilege::Select);
    slot.write_error = denied(Privilege::Update);
    Some(column.offset)
}
