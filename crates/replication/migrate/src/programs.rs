//! Checks, copies and verifies the source's routines, triggers and events.
//!
//! The copy's imports and the replica fire no triggers, so a trigger may exist before its table has rows. An
//! enabled event is created as REPLICA_SIDE_DISABLED, because the source still runs it. Only a cut-over enables
//! it here.

use std::time::Duration;

use ilmenite_error::{Error, Result};
use ilmenite_parser::{LexMode, SourceToken, source_tokens};
use ilmenite_replica::{Flavor, SkippedObject, has_program, skipped_objects, source_info};
use mysql_async::Conn;

use crate::collations::{self, DefaultCollations, current_name};
use crate::context::{JobContext, LocalSession};
use crate::definitions::{self, drop_object};
use crate::job::{is_about_object, refused};
use crate::object::{EVENT, MigrationObject, ObjectState, TRIGGER};
use crate::run::Run;
use crate::source_server::{cell, query, value};
use crate::sql_text::{hash, literal, name};

const WAIT_SLICE: Duration = Duration::from_secs(5);
const NO_DEFINITION: &str = "the source returned no definition in UTF-8; its account may need SHOW_ROUTINE or the \
    global SELECT privilege";

/// Returns whether the source has dropped a routine, trigger or event after listing it.
fn is_dropped(error: &Error) -> bool {
    [1305, 1360, 1539].contains(&error.code)
}

/// Returns whether this server has the program.
pub(crate) fn exists(context: &JobContext, program: &MigrationObject) -> bool {
    let view = context.services.catalog.view();
    has_program(&view, &program.kind, &program.name.database, &program.name.name)
}

/// Returns whether the program was not copied because this server had another one of that name.
pub(crate) fn is_name_taken(record: &MigrationObject) -> bool {
    record.is_program() && record.state == ObjectState::Failed && !record.is_owned
}

/// Returns the reason why the replica has skipped the program, if it has.
fn skip_reason<'a>(skipped: &'a [SkippedObject], program: &MigrationObject) -> Option<&'a str> {
    let is_same = |object: &&SkippedObject| {
        object.kind.eq_ignore_ascii_case(&program.kind)
            && object.database.eq_ignore_ascii_case(&program.name.database)
            && object.name.eq_ignore_ascii_case(&program.name.name)
    };
    skipped.iter().find(is_same).map(|object| object.reason.as_str())
}

/// Returns the source's programs. The triggers of a table are in the order in which they fire.
async fn list(context: &JobContext, source: &mut Conn) -> Result<Vec<MigrationObject>> {
    let mut listed = definitions::list(source, &context.request.databases).await?;
    listed.retain(MigrationObject::is_program);
    Ok(listed)
}

/// Recreates the source's programs in a session of this server.
pub(crate) struct ProgramCopier {
    source: Conn,
    session: Box<dyn LocalSession>,
    collations: DefaultCollations,
}

impl ProgramCopier {
    pub(crate) async fn open(context: &JobContext) -> Result<ProgramCopier> {
        let (mut source, mut session) = (context.source.connect().await?, context.session().await?);
        let collations = DefaultCollations::adopt(&mut source, &mut *session).await?;
        Ok(ProgramCopier {
            source,
            session,
            collations,
        })
    }

    /// Returns the program's CREATE statement with its mode, or `None` if the source has dropped it. Fails if this
    /// server does not support the program's settings.
    pub(crate) async fn definition(
        &mut self,
        program: &MigrationObject,
    ) -> Result<Option<(String, LexMode)>> {
        match self.prepare(program).await {
            Err(error) if is_dropped(&error) => Ok(None),
            prepared => Ok(Some((prepared?.0, self.session.context().lex_mode()))),
        }
    }

    /// Gives the session the settings with which the source created the program, and returns its CREATE
    /// statement and the collation that its database had then.
    async fn prepare(&mut self, program: &MigrationObject) -> Result<(String, String)> {
        let show = format!("SHOW CREATE {} {}", program.kind, program.name.quoted());
        let is_event = program.kind == EVENT;
        let column = if is_event { 3_usize } else { 2 };
        let row = query(&mut self.source, &show).await?.pop();
        let row = row.filter(|row| !cell(row, column).is_empty());
        let row = row.ok_or_else(|| refused(NO_DEFINITION))?;
        let mut settings = vec!["timestamp = DEFAULT".to_owned()];
        if is_event {
            // An event whose time has passed would not be created.
            let sql = format!(
                "SELECT UNIX_TIMESTAMP(CREATED) FROM information_schema.EVENTS \
                 WHERE EVENT_SCHEMA = {} AND EVENT_NAME = {}",
                literal(&program.name.database),
                literal(&program.name.name)
            );
            let created = value(&mut self.source, &sql).await?.parse::<f64>().unwrap_or(0.0);
            let mut zone = cell(&row, "time_zone");
            if zone == "SYSTEM" {
                zone = self.system_time_zone().await?;
            }
            settings = vec![
                format!("timestamp = {created}"),
                format!("time_zone = {}", literal(&zone)),
            ];
        }
        // MariaDB's ANSI does not include ONLY_FULL_GROUP_BY. The source also lists the parts of that mode.
        let mode = cell(&row, "sql_mode");
        let parts = mode
            .split(',')
            .filter(|part| *part != "ANSI" || mode.contains("ONLY_FULL_GROUP_BY"));
        settings.push(format!(
            "sql_mode = {}",
            literal(&parts.collect::<Vec<_>>().join(","))
        ));
        for variable in ["character_set_client", "collation_connection"] {
            settings.push(format!("{variable} = {}", literal(&cell(&row, variable))));
        }
        self.session
            .query(&format!("SET {}", settings.join(", ")))
            .await?;
        let (statement, mode) = (cell(&row, column), self.session.context().lex_mode());
        let statement = match program.kind.as_str() {
            EVENT => disabled_on_replica(statement, mode),
            "function" => with_result_collation(statement, mode, &self.collations),
            _ => statement,
        };
        Ok((statement, current_name(&cell(&row, "Database Collation"))))
    }

    async fn system_time_zone(&mut self) -> Result<String> {
        let info = source_info(&mut self.source).await?;
        match info.flavor {
            Flavor::Ilmenite => value(&mut self.source, "SELECT @@system_time_zone").await,
            _ => Ok(info.time_zone),
        }
    }

    /// Creates the program, unless the job has already created the same one. An existing program is replaced
    /// only if it is the job's.
    async fn create(&mut self, run: &Run, program: &mut MigrationObject) -> Result<()> {
        let prepared = self.prepare(program).await;
        run.context.services.catalog.refresh().await?;
        let definition = prepared.as_ref().map_or(0, |(statement, collation)| {
            let vars = &self.session.context().vars;
            hash(&format!(
                "{statement} {collation} {} {}",
                vars.sql_mode, vars.collation_connection
            ))
        });
        // Triggers are always created again, because that determines their order.
        let is_same = program.is_owned && program.kind != TRIGGER && program.definition == definition;
        if is_same
            && program.state != ObjectState::Different
            && prepared.is_ok()
            && exists(&run.context, program)
        {
            return Ok(());
        }
        drop_object(&mut *self.session, program).await?;
        (program.is_owned, program.definition) = (!exists(&run.context, program), definition);
        run.save(program).await?;
        let (statement, collation) = prepared?;
        if program.kind == TRIGGER {
            check_table(run, program, &statement, self.session.context().lex_mode()).await?;
        }
        self.session
            .query(&format!("USE {}", name(&program.name.database)))
            .await?;
        // Parameters and variables take the collation that the database has when the program is created.
        let (session, database) = (&mut *self.session, &program.name.database);
        let former = collations::set_for_database(session, database, &collation).await?;
        let created = session.query(&statement).await;
        collations::set_for_database(session, database, &former).await?;
        created?;
        match exists(&run.context, program) {
            true => Ok(()),
            false => Err(refused("its schedule has ended")),
        }
    }
}

/// Fails unless the job has created the trigger's table. Another table of that name must not get the trigger.
async fn check_table(run: &Run, trigger: &MigrationObject, statement: &str, mode: LexMode) -> Result<()> {
    let tokens = source_tokens(statement.as_bytes(), mode);
    let table = tokens.windows(2).find(|pair| pair[1].is("FOR"));
    let table = table.map_or(String::new(), |pair| pair[0].text.to_lowercase());
    let is_copy = |object: &MigrationObject| {
        object.is_migrated_table()
            && object.name.database == trigger.name.database
            && object.name.name.to_lowercase() == table
    };
    match run.objects().await?.iter().any(is_copy) {
        true => Ok(()),
        false => Err(refused("its table was not migrated")),
    }
}

/// Replaces the status ENABLE of CREATE EVENT, which follows ON COMPLETION.
fn disabled_on_replica(mut statement: String, mode: LexMode) -> String {
    let tokens = source_tokens(statement.as_bytes(), mode);
    let status = tokens.windows(2).find(|pair| pair[0].is("PRESERVE"));
    if let Some([_, status]) = status
        && status.is("ENABLE")
    {
        statement.replace_range(status.range.clone(), "DISABLE ON REPLICA");
    }
    statement
}

/// Names the collation of a function's result, which SHOW CREATE omits if it is the source's default.
fn with_result_collation(mut statement: String, mode: LexMode, collations: &DefaultCollations) -> String {
    let tokens = source_tokens(statement.as_bytes(), mode);
    let returns = tokens
        .windows(2)
        .find(|pair| pair[0].is(")") && pair[1].is("RETURNS"));
    let start = returns.map_or(statement.len(), |pair| pair[1].range.end);
    let end = statement[start..]
        .find('\n')
        .map_or(start, |length| start + length);
    let in_type = |token: &&SourceToken| (start..end).contains(&token.range.start);
    if let [.., word, charset] = tokens.iter().filter(in_type).collect::<Vec<_>>()[..]
        && word.is("CHARSET")
        && let Some(collation) = collations.of(&charset.text)
    {
        statement.insert_str(charset.range.end, &format!(" COLLATE {collation}"));
    }
    statement
}

/// Copies the source's programs for which `is_wanted` holds, and drops the earlier copies of those that the
/// source no longer has.
pub(crate) async fn copy(run: &Run, is_wanted: impl Fn(&MigrationObject) -> bool + Send) -> Result<()> {
    let mut copier = ProgramCopier::open(&run.context).await?;
    let mut listed = list(&run.context, &mut copier.source).await?;
    listed.retain(&is_wanted);
    let mut gone = run.objects().await?;
    gone.retain(|object| object.is_program() && is_wanted(object));
    adopt_records(&mut listed, &mut gone);
    for program in &gone {
        drop_object(&mut *copier.session, program).await?;
    }
    run.write(|_| {}, &[], &gone).await?;
    for mut program in listed {
        match copier.create(run, &mut program).await {
            Ok(()) => set_created(&mut program),
            Err(error) if is_dropped(&error) => {
                run.write(|_| {}, &[], &[program]).await?;
                continue;
            }
            Err(error) if is_about_object(&error) => program.fail(&error.message),
            Err(error) => return Err(error),
        }
        run.save(&program).await?;
    }
    Ok(())
}

/// Replaces each listed program with the job's record of it. The other records remain in `records`.
fn adopt_records(listed: &mut [MigrationObject], records: &mut Vec<MigrationObject>) {
    for program in listed {
        if let Some(at) = records.iter().position(|record| record.is_same_object(program)) {
            *program = records.swap_remove(at);
        }
    }
}

fn set_created(program: &mut MigrationObject) {
    let result = match program.kind.as_str() {
        EVENT => "event created, but not enabled".to_owned(),
        kind => format!("{kind} created"),
    };
    program.set(ObjectState::Copied, result);
}

/// Brings the job's list of programs up to date with the followed source, and marks those that this server
/// lacks.
pub(crate) async fn verify(run: &Run) -> Result<()> {
    let context = &run.context;
    let mut source = context.source.connect().await?;
    let mut listed = list(context, &mut source).await?;
    if listed.iter().any(|program| !exists(context, program)) {
        // The replica may not have reached a CREATE yet, or may already have applied a later DROP.
        let position = context.source.position(&mut source).await?;
        while context.channel.wait_for(&position, WAIT_SLICE).await?.is_none() {}
        context.services.catalog.refresh().await?;
        let now = list(context, &mut source).await?;
        listed.retain(|program| now.iter().any(|other| other.is_same_object(program)));
    }
    let mut gone = run.objects().await?;
    gone.retain(MigrationObject::is_program);
    adopt_records(&mut listed, &mut gone);
    let skipped = skipped_objects(&context.services).await?;
    for program in &mut listed {
        program.is_owned |= !exists(context, program);
        match skip_reason(&skipped, program) {
            _ if is_name_taken(program) || program.state == ObjectState::Different => {}
            _ if exists(context, program) => set_created(program),
            Some(reason) => program.fail(reason),
            None if program.state == ObjectState::Failed => {}
            None => program.fail(&format!(
                "this server lacks it; run ilmenite migrate recopy {}",
                program.name
            )),
        }
    }
    run.write(|_| {}, &listed, &gone).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_status_of_an_event_is_replaced() {
        let event = |status: &str| {
            format!("CREATE EVENT `preserve` ON COMPLETION NOT PRESERVE {status} DO ALTER EVENT e ENABLE")
        };
        let copied = |status| disabled_on_replica(event(status), LexMode::default());
        assert_eq!(copied("ENABLE"), event("DISABLE ON REPLICA"));
        assert_eq!(copied("DISABLE"), event("DISABLE"));
    }
}
