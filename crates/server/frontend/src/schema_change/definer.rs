//! Resolves and checks the DEFINER of a view or stored program.

use ilmenite_catalog::Definer;
use ilmenite_error::{Error, Result};
use ilmenite_parser::AccountName;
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

/// Checks `definer` like `SessionContext::check_definer`, and adds a note if the account does not exist.
pub(super) fn accept_definer(ctx: &mut SessionContext, definer: Definer) -> Result<Definer> {
    ctx.check_definer(&definer)?;
    let (user, host) = (&definer.user, &definer.host);
    if !ctx.privileges.is_definer(&definer) && ctx.engine.accounts().find(user, host).is_none() {
        ctx.warnings.note(&Error::no_such_definer(user, host));
    }
    Ok(definer)
}
