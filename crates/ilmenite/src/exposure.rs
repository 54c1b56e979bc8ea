//! Warns at startup when other machines can reach the data without authentication.

use std::net::{IpAddr, SocketAddr};

use ilmenite_auth::{Account, Requirement};
use ilmenite_tls::PemFiles;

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

/// Logs a warning if a store that listens on `address` does not require client certificates.
pub(crate) fn warn_about_open_store(address: SocketAddr, tls: Option<&PemFiles>) {
    if is_open_store(address.ip(), tls) {
        tracing::warn!(
            %address,
            "SECURITY: the store listens on a network address without requiring client certificates, so \
             anyone who can reach it can read and change all data; set --cluster-ssl-ca, --cluster-ssl-cert \
             and --cluster-ssl-key"
        );
    }
}

fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

/// Returns the accounts to which another machine can log in with neither a password nor a certificate.
fn open_accounts(listen: IpAddr, accounts: &[Account]) -> Vec<String> {
    if is_loopback(listen) {
        return Vec::new();
    }
    let is_local = |host: &str| host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_loopback);
    let needs_certificate = |required: &Requirement| match required {
        Requirement::None | Requirement::Ssl => false,
        Requirement::X509 => true,
        Requirement::Specified { subject, issuer, .. } => subject.is_some() || issuer.is_some(),
    };
    accounts
        .iter()
        .filter(|account| account.credential.is_passwordless() && !account.locked)
        .filter(|account| !is_local(&account.host) && !needs_certificate(&account.required))
        .map(|account| format!("'{}'@'{}'", account.user, account.host))
        .collect()
}

/// Returns whether another machine can use the store. Only a CA makes the store verify its clients.
fn is_open_store(listen: IpAddr, tls: Option<&PemFiles>) -> bool {
    !is_loopback(listen) && tls.is_none_or(|files| files.ca.is_none())
}

#[cfg(test)]
mod tests {
    use ilmenite_auth::{Credential, NATIVE};

    use super::*;

    const LOOPBACK: [&str; 4] = ["127.0.0.1", "127.0.0.2", "::1", "::ffff:127.0.0.1"];
    const NETWORK: [&str; 3] = ["0.0.0.0", "::", "192.0.2.1"];

    #[test]
    fn passwordless_root_is_reported_only_on_a_network_address() {
        let open = |listen: &str| open_accounts(listen.parse().unwrap(), &[Account::root()]);
        for listen in LOOPBACK {
            assert!(open(listen).is_empty(), "{listen}");
        }
        for listen in NETWORK {
            assert_eq!(open(listen), ["'root'@'%'"], "{listen}");
        }
    }

    #[test]
    fn account_that_other_machines_cannot_use_freely_is_not_reported() {
        let is_reported = |change: fn(&mut Account)| {
            let mut root = Account::root();
            change(&mut root);
            !open_accounts([0, 0, 0, 0].into(), &[root]).is_empty()
        };
        assert!(!is_reported(
            |root| root.credential = Credential::new(NATIVE, "secret").unwrap()
        ));
        assert!(!is_reported(|root| root.locked = true));
        assert!(!is_reported(|root| root.host = "localhost".into()));
        assert!(!is_reported(|root| root.host = "127.0.0.1".into()));
        assert!(!is_reported(|root| root.required = Requirement::X509));
        assert!(is_reported(|root| root.required = Requirement::Ssl));
        assert!(is_reported(|root| root.host = "10.%".into()));
    }

    #[test]
    fn store_on_a_network_address_is_open_unless_it_verifies_clients() {
        let encrypted = PemFiles {
            certificate: Some(("store.pem".into(), "store.key".into())),
            ca: None,
        };
        let verifying = PemFiles {
            ca: Some("ca.pem".into()),
            ..encrypted.clone()
        };
        for listen in LOOPBACK {
            assert!(!is_open_store(listen.parse().unwrap(), None), "{listen}");
        }
        for listen in NETWORK {
            let is_open = |tls| is_open_store(listen.parse().unwrap(), tls);
            assert!(is_open(None) && is_open(Some(&encrypted)), "{listen}");
            assert!(!is_open(Some(&verifying)), "{listen}");
        }
    }
}
