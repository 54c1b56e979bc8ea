//! Keeps other machines from reaching the data without authentication.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ilmenite_auth::quote::quoted;
use ilmenite_auth::{Account, is_local_host};
use ilmenite_frontend::Session;
use ilmenite_session::NodeServices;
use ilmenite_tls::PemFiles;

/// Gives the initial account a password, unless it needs credentials already.
pub(crate) async fn secure_root(engine: &Arc<NodeServices>, password: &str) -> Result<(), String> {
    if !engine.accounts().iter().any(Account::is_unsecured_root) {
        return Ok(());
    }
    let password = quoted(password);
    let script = format!("SET sql_mode = ''; ALTER USER 'root'@'%' IDENTIFIED BY {password}");
    let ran = Session::run_unchecked(engine, script.as_bytes()).await;
    ran.map_err(|e| format!("--root-password: {e}"))
}

/// Logs a warning if a node that listens on `address` has accounts that need no credentials.
pub(crate) fn warn_about_open_accounts(address: SocketAddr, accounts: &[Account]) {
    let open = open_accounts(address.ip(), accounts);
    if !open.is_empty() {
        tracing::warn!(
            %address,
            accounts = open.join(", "),
            "SECURITY: the server listens on a network address, and anyone who can reach it can log in to \
             these accounts without a password; set one with ALTER USER … IDENTIFIED BY"
        );
    }
}

/// Fails if other machines could use a store that listens on `address`. Only a CA makes the store verify its clients.
pub(crate) fn check_store(address: &str, tls: Option<&PemFiles>) -> Result<(), String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    if is_local_host(host.trim_matches(['[', ']'])) || tls.is_some_and(|files| files.ca.is_some()) {
        return Ok(());
    }
    Err(format!(
        "--listen {address}: anyone who can reach this address could read and change all data; set --cluster-ssl-ca, \
         --cluster-ssl-cert and --cluster-ssl-key, or --allow-insecure if only the cluster's machines can reach it"
    ))
}

/// Returns the accounts to which another machine can log in with neither a password nor a certificate.
fn open_accounts(listen: IpAddr, accounts: &[Account]) -> Vec<String> {
    if listen.to_canonical().is_loopback() {
        return Vec::new();
    }
    accounts
        .iter()
        .filter(|account| account.needs_no_credentials() && !account.locked)
        .filter(|account| !is_local_host(&account.host) && !account.is_unsecured_root())
        .map(|account| format!("'{}'@'{}'", account.user, account.host))
        .collect()
}

#[cfg(test)]
mod tests {
    use ilmenite_auth::{Credential, NATIVE, Requirement};

    use super::*;

    const LOOPBACK: [&str; 4] = ["127.0.0.1", "127.0.0.2", "::1", "::ffff:127.0.0.1"];
    const NETWORK: [&str; 3] = ["0.0.0.0", "::", "192.0.2.1"];

    fn passwordless() -> Account {
        let mut account = Account::root();
        account.user = "app".into();
        account
    }

    #[test]
    fn passwordless_account_is_reported_only_on_a_network_address() {
        let open = |listen: &str| open_accounts(listen.parse().unwrap(), &[Account::root(), passwordless()]);
        for listen in LOOPBACK {
            assert!(open(listen).is_empty(), "{listen}");
        }
        for listen in NETWORK {
            assert_eq!(open(listen), ["'app'@'%'"], "{listen}");
        }
    }

    #[test]
    fn account_that_other_machines_cannot_use_freely_is_not_reported() {
        let is_reported = |change: fn(&mut Account)| {
            let mut account = passwordless();
            change(&mut account);
            !open_accounts([0, 0, 0, 0].into(), &[account]).is_empty()
        };
        assert!(!is_reported(
            |account| account.credential = Credential::new(NATIVE, "secret").unwrap()
        ));
        assert!(!is_reported(|account| account.locked = true));
        assert!(!is_reported(|account| account.host = "localhost".into()));
        assert!(!is_reported(|account| account.host = "127.0.0.1".into()));
        assert!(!is_reported(|account| account.required = Requirement::X509));
        assert!(is_reported(|account| account.required = Requirement::Ssl));
        assert!(is_reported(|account| account.host = "10.%".into()));
    }

    #[test]
    fn store_on_a_network_address_is_refused_unless_it_verifies_clients() {
        let encrypted = PemFiles {
            certificate: Some(("store.pem".into(), "store.key".into())),
            ca: None,
        };
        let verifying = PemFiles {
            ca: Some("ca.pem".into()),
            ..encrypted.clone()
        };
        for listen in LOOPBACK {
            assert_eq!(check_store(&format!("[{listen}]:1"), None), Ok(()));
        }
        for listen in NETWORK {
            let is_open = |tls| check_store(&format!("{listen}:1"), tls).is_err();
            assert!(is_open(None) && is_open(Some(&encrypted)), "{listen}");
            assert!(!is_open(Some(&verifying)), "{listen}");
        }
    }
}
