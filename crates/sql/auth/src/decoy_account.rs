//! Decoy accounts for logins with an unknown user name. Such a login goes through the same authentication
//! steps as a real one, so that an attacker cannot discover which user names exist.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

use crate::account::{Account, Credential};
use crate::privilege::grants::Grants;

/// Returns an account that accepts no password. The result is the same for a given user name on every attempt
/// and on every node. Its plugin is one that real accounts use, chosen by a hash of the name and the
/// cluster's `secret`.
pub fn decoy(accounts: &[Account], secret: &str, user: &str) -> Account {
    let drawn: [u8; 32] = Sha256::new()
        .chain_update(secret)
        .chain_update([0])
        .chain_update(user)
        .finalize()
        .into();
    let native = Credential::Native {
        hash: format!("*{}", hex::encode_upper(&drawn[..20])),
    };
    let sha2 = Credential::CachingSha2 {
        salt: STANDARD.encode(&drawn[..20]),
        hash: STANDARD.encode(drawn),
    };
    let uses = |credential: &Credential| {
        accounts
            .iter()
            .any(|account| account.credential.plugin() == credential.plugin())
    };
    let credential = match (uses(&native), uses(&sha2)) {
        (true, true) if drawn[31].is_multiple_of(2) => native,
        (_, true) => sha2,
        _ => native,
    };
    Account {
        user: user.into(),
        credential,
        grants: Grants::default(),
        ..Account::root()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::account::{CACHING_SHA2, NATIVE};

    #[test]
    fn decoy_is_deterministic_and_uses_a_plugin_of_real_accounts() {
        let account = |plugin| Account {
            credential: Credential::new(plugin, "x").unwrap(),
            ..Account::root()
        };
        let plugins = |accounts: &[Account]| {
            let names = (0..64).map(|i| format!("user{i}"));
            let mut plugins: Vec<_> = names
                .map(|name| decoy(accounts, "secret", &name).credential.plugin())
                .collect();
            plugins.sort();
            plugins.dedup();
            plugins
        };
        assert_eq!(plugins(&[account(NATIVE)]), [NATIVE]);
        assert_eq!(plugins(&[account(CACHING_SHA2)]), [CACHING_SHA2]);
        let both = [account(NATIVE), account(CACHING_SHA2)];
        assert_eq!(plugins(&both), [CACHING_SHA2, NATIVE]);
        assert_eq!(decoy(&both, "secret", "ann"), decoy(&both, "secret", "ann"));
        assert!(!decoy(&both, "secret", "ann").credential.is_passwordless());
    }
}
