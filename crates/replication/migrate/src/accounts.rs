//! Copies the source's accounts and their grants, with the password hashes.
//!
//! The log's account statements are not applied, so the copy is repeated at a cut-over. A user name that
//! exists here independently of the job is never touched, because a copy for another host could shadow it.
//!
//! A copy never has more access than its original. If this server cannot enforce one of an account's
//! restrictions, the account is left out, and is an obstacle to the cut-over. If its user has accounts for other
//! hosts, a locked placeholder keeps its clients from logging in to those.

mod source;
mod statements;

use ilmenite_auth::quote::authorization;
use ilmenite_auth::{Account, AccountKey};
use ilmenite_base::rng;
use ilmenite_error::{Result, code};
use mysql_async::Conn;

use crate::context::{JobContext, LocalSession};
use crate::findings::{Findings, unless_refused};
use crate::job::{Severity, interrupted, is_about_object, refused};
use crate::object::{ACCOUNT, MigrationObject, ObjectState};
use crate::run::Run;
use crate::source_server::{cell, query};
use source::SourceAccount;
pub(crate) use source::shown_grants;
use statements::single_grants;

/// The user with which the old server reads this server's log after a cut-over.
pub(crate) const REVERSE_USER: &str = "ilmenite_migration";
/// The errors of a GRANT whose privilege or object does not exist here, so that the account cannot need it.
const INAPPLICABLE_GRANT: [u16; 6] = [
    code::dynamic_privilege_not_registered,
    code::not_supported_yet,
    code::syntax,
    code::no_such_table,
    code::unknown_column,
    code::does_not_exist,
];
const ADVICE: &str = "change or drop the account on the source, or create it here yourself";

/// An account of the source with the job's record of it. The record's state is `Skipped` if the job must not
/// touch the account.
struct AccountCopy {
    source: SourceAccount,
    record: MigrationObject,
}

impl AccountCopy {
    fn is_skipped(&self) -> bool {
        self.record.state == ObjectState::Skipped
    }

    fn is_copyable(&self) -> bool {
        !self.is_skipped() && self.source.problem.is_none()
    }
}

/// Reads the source's accounts, and decides which of them the job can copy.
async fn plan(
    context: &JobContext,
    source: &mut Conn,
    known: &[MigrationObject],
) -> Result<Vec<AccountCopy>> {
    let (listed, local) = (
        source::read_all(context, source).await?,
        context.services.accounts(),
    );
    let record_of = |user: &str, host: &str| {
        let name = authorization(user, &host.to_lowercase());
        known
            .iter()
            .find(|record| record.kind == ACCOUNT && record.name.name == name)
    };
    let is_copy = |account: &Account| {
        record_of(&account.user, &account.host).is_some_and(|record| {
            // An administrator has replaced the placeholder if it is no longer locked.
            let is_replaced =
                record.state == ObjectState::Failed && record.definition == 0 && !account.locked;
            record.is_owned && !is_replaced
        })
    };
    let mut copies = Vec::new();
    for mut source in listed {
        source.key.1 = source.key.1.to_lowercase();
        let (user, host) = &source.key;
        let mut record = record_of(user, host)
            .cloned()
            .unwrap_or_else(|| MigrationObject::new(source.name(), ACCOUNT));
        let namesakes = || local.iter().filter(|account| account.user == *user);
        let is_foreign = match local.find(user, host) {
            Some(account) => !is_copy(account),
            None => {
                record.definition = 0;
                namesakes().count() > 0 && !namesakes().any(is_copy)
            }
        };
        if is_foreign {
            record.is_owned = false;
            record.set(
                ObjectState::Skipped,
                "account skipped, because this server has a user of that name",
            );
        } else {
            record.set(ObjectState::Copying, "");
        }
        copies.push(AccountCopy { source, record });
    }
    // An account of this server with the name of a role may have any privileges, so it is never granted.
    while let Some((at, (user, host))) = find_missing_role(&copies) {
        copies[at].source.problem = Some(format!("its role {user}@{host} is not copied"));
    }
    Ok(copies)
}

/// Returns the index of an account that would be copied without one of its roles, and that role.
fn find_missing_role(copies: &[AccountCopy]) -> Option<(usize, AccountKey)> {
    let is_missing = |role: &&AccountKey| {
        !copies
            .iter()
            .any(|copy| copy.source.key == **role && copy.is_copyable())
    };
    let mut copyable = copies.iter().enumerate().filter(|(_, copy)| copy.is_copyable());
    copyable.find_map(|(at, copy)| Some((at, copy.source.roles.iter().find(is_missing)?.clone())))
}

/// Reports the accounts that the job would not copy. `known` has the job's records.
pub(crate) async fn check(
    context: &JobContext,
    source: &mut Conn,
    known: &[MigrationObject],
    findings: &mut Findings,
) -> Result<()> {
    if !context.request.accounts {
        return Ok(());
    }
    let problem = "cannot read the accounts; grant SELECT on mysql.* to the source account";
    let planned = plan(context, source, known).await;
    let Some(copies) = findings.attempt(planned, Severity::Error, "", problem)? else {
        return Ok(());
    };
    for copy in copies.iter().filter(|copy| !copy.is_skipped()) {
        if let Some(problem) = &copy.source.problem {
            findings.add(
                Severity::Obstacle,
                &copy.record.name,
                format!("{problem}; {ADVICE}"),
            );
        }
    }
    for copy in copies
        .iter()
        .filter(|copy| copy.is_skipped() && copy.source.key.0 != "root")
    {
        let message = "this server has a user of that name, which keeps its own password and privileges; drop it \
                       here if the source's are wanted";
        findings.add(Severity::Warning, &copy.record.name, message);
    }
    for row in query(source, "SELECT Host FROM mysql.user WHERE User = ''").await? {
        let message =
            "the anonymous account is not copied, so its clients must log in to accounts of their own names";
        findings.add(Severity::Warning, authorization("", &cell(&row, 0)), message);
    }
    Ok(())
}

/// Returns the accounts that a cut-over copies, unless `check` reports them.
pub(crate) async fn to_be_copied(context: &JobContext, source: &mut Conn) -> Result<Vec<AccountKey>> {
    if !context.request.accounts {
        return Ok(Vec::new());
    }
    let rows = unless_refused(query(source, "SELECT User, Host FROM mysql.user").await)?;
    Ok(rows
        .iter()
        .flatten()
        .map(|row| (cell(row, 0), cell(row, 1)))
        .collect())
}

/// Returns whether an account has been created, changed or dropped on the source since the last copy.
pub(crate) async fn have_changed(run: &Run, source: &mut Conn) -> Result<bool> {
    if !run.context.request.accounts {
        return Ok(false);
    }
    let known = run.objects().await?;
    let copies = plan(&run.context, source, &known).await?;
    let is_current = |copy: &AccountCopy| {
        copy.is_skipped() || (copy.is_copyable() && copy.record.definition == copy.source.definition())
    };
    Ok(!copies.iter().all(is_current) || !dropped(known, &copies).is_empty())
}

/// Returns the records of the accounts that the source no longer has.
fn dropped(mut known: Vec<MigrationObject>, copies: &[AccountCopy]) -> Vec<MigrationObject> {
    known
        .retain(|record| record.kind == ACCOUNT && copies.iter().all(|copy| copy.record.name != record.name));
    known
}

/// Copies the accounts, and fails if one of them was left out.
pub(crate) async fn copy_completely(run: &Run) -> Result<()> {
    copy(run).await?;
    let records = run.objects().await?;
    match records
        .iter()
        .find(|record| record.kind == ACCOUNT && record.state.is_problem())
    {
        Some(record) => Err(refused(format!("{}: {}", record.name, record.result))),
        None => Ok(()),
    }
}

pub(crate) async fn copy(run: &Run) -> Result<()> {
    let context = &run.context;
    if !context.request.accounts {
        return Ok(());
    }
    run.report("copying the accounts").await?;
    let (known, mut session) = (run.objects().await?, context.session().await?);
    let mut copies = plan(context, &mut context.source.connect().await?, &known).await?;
    let dropped = dropped(known, &copies);
    for record in &dropped {
        if record.is_owned {
            remove(context, &mut *session, record).await?;
        }
    }
    run.write(|_| {}, &[], &dropped).await?;
    let users: Vec<String> = copies.iter().map(|copy| copy.source.key.0.clone()).collect();
    // All accounts and placeholders exist before any of them gets a privilege.
    for is_granting in [false, true] {
        for copy in &mut copies {
            if copy.record.state != ObjectState::Copying {
                continue;
            }
            let outcome = match &copy.source.problem {
                Some(problem) => Err(refused(problem)),
                None if is_granting => grant(&mut *session, copy).await,
                None => create(run, &mut *session, copy).await,
            };
            match outcome {
                Err(error) if is_about_object(&error) => {
                    let has_namesake = users.iter().filter(|user| **user == copy.source.key.0).count() > 1;
                    leave_out(run, &mut *session, &mut copy.record, has_namesake).await?;
                    copy.record.fail(&format!("{}; {ADVICE}", error.message));
                }
                outcome => outcome?,
            }
        }
    }
    let records: Vec<MigrationObject> = copies.into_iter().map(|copy| copy.record).collect();
    run.write(|_| {}, &records, &[]).await
}

/// Drops an earlier copy. A mandatory role cannot be dropped, so it only loses its privileges and roles. Returns
/// whether the account is gone.
async fn remove(
    context: &JobContext,
    session: &mut dyn LocalSession,
    record: &MigrationObject,
) -> Result<bool> {
    let (name, accounts) = (&record.name.name, context.services.accounts());
    let Some(account) = accounts
        .iter()
        .find(|it| authorization(&it.user, &it.host) == *name)
    else {
        return Ok(true);
    };
    if !accounts.is_mandatory(&account.key()) {
        return session
            .query(&format!("DROP USER IF EXISTS {name}"))
            .await
            .map(|_| true);
    }
    session
        .query(&format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM {name}"))
        .await?;
    for granted in &account.roles {
        let role = authorization(&granted.role.0, &granted.role.1);
        session.query(&format!("REVOKE {role} FROM {name}")).await?;
    }
    Ok(false)
}

/// Removes the copy of an account that cannot be copied faithfully.
async fn leave_out(
    run: &Run,
    session: &mut dyn LocalSession,
    record: &mut MigrationObject,
    needs_placeholder: bool,
) -> Result<()> {
    (record.is_owned, record.definition) = (true, 0);
    run.save(record).await?;
    if remove(&run.context, session, record).await? {
        record.is_owned = needs_placeholder;
        if needs_placeholder {
            let (name, password) = (&record.name, rng::hex_id());
            session
                .query(&format!(
                    "CREATE USER {name} IDENTIFIED BY '{password}' ACCOUNT LOCK"
                ))
                .await?;
        }
    }
    Ok(())
}

/// Creates the account without privileges, unless it has been copied before and has not changed since.
async fn create(run: &Run, session: &mut dyn LocalSession, copy: &mut AccountCopy) -> Result<()> {
    let AccountCopy { source, record } = copy;
    if record.definition == source.definition() {
        return Ok(());
    }
    (record.is_owned, record.definition) = (true, 0);
    run.save(record).await?;
    if remove(&run.context, session, record).await? {
        session.query(&source.create).await?;
    }
    let services = &run.context.services;
    let mark = services.accounts_mark();
    let created = services.accounts().find(&source.key.0, &source.key.1).cloned();
    if let Some((mut account, seconds)) = created.zip(source.password_changed) {
        // No statement sets this time, and the password must not live longer here than on the source.
        account.password.changed_ms = seconds.saturating_mul(1000).max(1);
        if !Account::store(&services.catalog, Some(&mark), vec![account.written()]).await? {
            return Err(interrupted(
                "the accounts of this server changed during their copy",
            ));
        }
        services.load_settings().await?;
    }
    record.definition = source.definition();
    Ok(())
}

/// Grants the privileges that apply to this server. Any other failure is an error, because a missing grant on a
/// database can let a more generous one with a wildcard take effect.
async fn grant(session: &mut dyn LocalSession, copy: &mut AccountCopy) -> Result<()> {
    let mut omitted = Vec::new();
    for statement in &copy.source.grants {
        if session.query(statement).await.is_ok() {
            continue;
        }
        for single in single_grants(statement) {
            match session.query(&single).await {
                Ok(_) => {}
                Err(error) if single.starts_with("GRANT ") && INAPPLICABLE_GRANT.contains(&error.code) => {
                    omitted.push(single)
                }
                Err(mut error) => {
                    error.message = format!("{single} failed: {}", error.message);
                    return Err(error);
                }
            }
        }
    }
    let result = omitted.first().map_or("account created".to_owned(), |first| {
format!("account created, without {} grants whose privilege or object does not exist here, such as {first}", omitted.len())
});
    copy.record.set(ObjectState::Copied, result);
    Ok(())
}
