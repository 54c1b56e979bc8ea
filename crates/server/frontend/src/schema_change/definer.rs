//! Resolves and checks the DEFINER of a view or stored program.

use ilmenite_catalog::Definer;
use ilmenite_error::{Error, Result};
use ilmenite_parser::AccountName;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;

/// Returns the account that a DEFINER clause names. The default is the current account.
pub(super) fn named_definer(ctx: &SessionContext, clause: Option<&AccountName>) -> Definer {
    let (user, host) = match clause {
        Some(name) if !name.current => (&name.user, &name.host),
        _ => (&ctx.privileges.user, &ctx.privileges.account_host),
    };
    Definer {
        user: user.clone(),
        host: host.clone(),
        unknown: Default::default(),
    }
}

/// Checks that the session may create an object that runs with the privileges of `definer`. Any account other
/// than the session's own requires SUPER.
pub(crate) fn check_definer(ctx: &SessionContext, definer: &Definer) -> Result<()> {
    match ctx.privileges.is_definer(definer) || ctx.privileges.grants.has(Privilege::Super, "", "") {
        true => Ok(()),
        false => Err(Error::specific_access_denied("SUPER")),
    }
}

/// Checks `definer` like `check_definer`, and adds a note if the account does not exist.
pub(super) fn accept_definer(ctx: &mut SessionContext, definer: Definer) -> Result<Definer> {
    check_definer(ctx, &definer)?;
    let (user, host) = (&definer.user, &definer.host);
    if !ctx.privileges.is_definer(&definer) && ctx.engine.accounts().find(user, host).is_none() {
        ctx.warnings.note(&Error::no_such_definer(user, host));
    }
    Ok(definer)
}
