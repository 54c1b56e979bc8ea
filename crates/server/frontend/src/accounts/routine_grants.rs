//! GRANT and REVOKE on a procedure or function, and the grants of `automatic_sp_privileges`.

use ilmenite_auth::{Account, AccountChange, PrivilegeSet};
use ilmenite_catalog::RoutineKind;
use ilmenite_error::{Error, Result};
use ilmenite_parser::{AccountName, PrivilegeName};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;

use super::{change, check_may_grant, resolve};

/// The privileges that ALL grants on a routine, and that the creator of a routine receives.
const ALL: [Privilege; 2] = [Privilege::Execute, Privilege::AlterRoutine];

/// A procedure or function as the object of a grant.
#[derive(Clone, Copy)]
pub(crate) struct GrantedRoutine<'a> {
    pub database: &'a str,
    pub kind: RoutineKind,
    pub name: &'a str,
}

impl GrantedRoutine<'_> {
    fn held_by(self, account: &Account) -> PrivilegeSet {
        account.grants.on_routine(self.database, self.kind, self.name)
    }

    fn set_for(self, mut account: Account, set: PrivilegeSet) -> AccountChange {
        account
            .grants
            .set_routine(self.database, self.kind, self.name, set);
        account.written()
    }

    /// Resolves the privilege names of GRANT or REVOKE, and checks that the user may pass them on.
    fn grantable(self, ctx: &SessionContext, names: &[PrivilegeName]) -> Result<PrivilegeSet> {
        let mut named = Vec::new();
        for PrivilegeName { name, columns } in names {
            match (name.as_str(), Privilege::parse(name)) {
                _ if !columns.is_empty() => return Err(Error::illegal_grant()),
                ("USAGE", _) => {}
                ("ALL", _) => named.extend(ALL),
                (_, Some(one)) if ALL.contains(&one) || one == Privilege::GrantOption => named.push(one),
                _ => return Err(Error::illegal_grant()),
            }
        }
        for privilege in named.iter().chain(&[Privilege::GrantOption]) {
            ctx.privileges
                .check_routine(*privilege, self.database, self.kind, self.name)?;
        }
        Ok(PrivilegeSet::of(named))
    }

    pub(super) fn grant(
        self,
        ctx: &SessionContext,
        privileges: &[PrivilegeName],
        users: &[AccountName],
        with_grant_option: bool,
    ) -> Result<Vec<AccountChange>> {
        let option = PrivilegeSet::of(with_grant_option.then_some(Privilege::GrantOption));
        let granted = self.grantable(ctx, privileges)?.union(option);
        let view = ctx.engine.catalog.view();
        if view.routine(self.database, self.kind, self.name).is_none() {
            return Err(Error::does_not_exist(self.kind.as_str(), self.name));
        }
        let mut changes = Vec::new();
        for name in users {
            let (user, host) = resolve(ctx, name);
            let account = ctx.engine.find_account(&user, &host);
            let account = account.ok_or_else(Error::cannot_create_with_grant)?;
            check_may_grant(ctx, &account)?;
            let held = self.held_by(&account);
            changes.push(self.set_for(account, held.union(granted)));
        }
        Ok(changes)
    }

    pub(super) fn revoke(
        self,
        ctx: &mut SessionContext,
        privileges: &[PrivilegeName],
        users: &[AccountName],
        if_exists: bool,
    ) -> Result<Vec<AccountChange>> {
        let revoked = self.grantable(ctx, privileges)?;
        let mut changes = Vec::new();
        for name in users {
            let (user, host) = resolve(ctx, name);
            let account = ctx.engine.find_account(&user, &host);
            let missing = Error::no_such_routine_grant(&user, &host, self.name);
            match account.filter(|account| !self.held_by(account).is_empty()) {
                Some(account) => {
                    check_may_grant(ctx, &account)?;
                    let held = self.held_by(&account);
                    changes.push(self.set_for(account, held.minus(revoked)));
                }
                None if if_exists => ctx.warnings.warn(&missing),
                None => return Err(missing),
            }
        }
        Ok(changes)
    }

    /// Grants EXECUTE and ALTER ROUTINE on a new routine to the session's account, unless it has them.
    pub(crate) async fn grant_to_creator(self, ctx: &mut SessionContext) -> Result<()> {
        self.change_if_needed(ctx, |ctx| {
            let own = &ctx.privileges;
            let has = |privilege| {
                own.grants
                    .has_routine(privilege, self.database, self.kind, self.name)
            };
            if ALL.into_iter().all(has) {
                return Vec::new();
            }
            Vec::from_iter(
                ctx.engine
                    .find_account(&own.user, &own.account_host)
                    .map(|account| {
                        let set = self.held_by(&account).union(PrivilegeSet::of(ALL));
                        self.set_for(account, set)
                    }),
            )
        })
        .await
    }

    /// Revokes all grants on a dropped routine, so that they do not apply to a later routine of that name.
    pub(crate) async fn revoke_from_all(self, ctx: &mut SessionContext) -> Result<()> {
        self.change_if_needed(ctx, |ctx| {
            let accounts = ctx.engine.accounts();
            let holders = accounts
                .iter()
                .filter(|account| !self.held_by(account).is_empty());
            holders
                .map(|account| self.set_for(account.clone(), PrivilegeSet::NONE))
                .collect()
        })
        .await
    }

    /// Stores the changes that `compute` returns. Most statements need none, and then cause no request.
    async fn change_if_needed(
        self,
        ctx: &mut SessionContext,
        compute: impl Fn(&SessionContext) -> Vec<AccountChange> + Send + Sync,
    ) -> Result<()> {
        if !ctx.engine.globals.flag("automatic_sp_privileges") || compute(ctx).is_empty() {
            return Ok(());
        }
        change(ctx, |ctx, _| Ok(("GRANT", compute(ctx)))).await
    }
}
