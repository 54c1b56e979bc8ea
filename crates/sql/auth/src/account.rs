//! User accounts: their credentials, roles and granted privileges. The catalog stores one row for each
//! account.

pub(crate) mod password;
mod sha_crypt;
pub(crate) mod snapshot;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ilmenite_base::{JsonCodec, json_codec, rng};
use ilmenite_catalog::{Catalog, Settings, SettingsMark};
use ilmenite_error::{Error, Result};
use ilmenite_types::Json;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha1::Sha1;
use sha2::{Digest, Sha256};

use crate::privilege::grants::Grants;
use crate::tls::TlsClient;
use crate::tls_requirement::Requirement;
use crate::wildcard;

pub(crate) use password::{FailedLogins, PasswordRules};
use sha_crypt::ShaCryptHash;

pub const NATIVE: &str = "mysql_native_password";
pub const CACHING_SHA2: &str = "caching_sha2_password";

/// The number of hashing rounds for a stored `caching_sha2_password` password. This is MySQL's default.
const ROUNDS: u32 = 5000;
const SALT_BYTES: usize = 20;

/// An account's authentication plugin and password hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "plugin")]
pub enum Credential {
    /// The double SHA-1 of the password in MySQL's format: `*` followed by 40 hex digits. Empty if the
    /// account has no password.
    #[serde(rename = "mysql_native_password")]
    Native { hash: String },
    /// The salt and the salted, iterated SHA-256 of the password, both in base64. Both are empty if the
    /// account has no password. For an account that was copied from MySQL, only the salt is empty, and `hash`
    /// is in MySQL's format.
    #[serde(rename = "caching_sha2_password")]
    CachingSha2 { salt: String, hash: String },
}

impl Credential {
    /// Hashes a plain-text password for `plugin`. Fails with error 1524 if the plugin is not supported.
    pub fn new(plugin: &str, password: &str) -> Result<Credential> {
        match plugin {
            NATIVE if password.is_empty() => Ok(Credential::Native { hash: String::new() }),
            NATIVE => {
                let digest = Sha1::digest(Sha1::digest(password.as_bytes()));
                Ok(Credential::Native {
                    hash: format!("*{}", hex::encode_upper(digest)),
                })
            }
            CACHING_SHA2 if password.is_empty() => Ok(Credential::CachingSha2 {
                salt: String::new(),
                hash: String::new(),
            }),
            CACHING_SHA2 if password.len() > PASSWORD_BYTES_MAX => Err(Error::wrong_arguments(format!(
                "IDENTIFIED BY: the password must not be longer than {PASSWORD_BYTES_MAX} bytes"
            ))),
            CACHING_SHA2 => {
                let salt: [u8; SALT_BYTES] = rng::bytes();
                let hash = STANDARD.encode(stretch(password.as_bytes(), &salt));
                Ok(Credential::CachingSha2 {
                    salt: STANDARD.encode(salt),
                    hash,
                })
            }
            other => Err(Error::plugin_not_loaded(other)),
        }
    }

    /// Returns the credential for a `caching_sha2_password` hash in MySQL's format, if it is valid.
    pub fn of_mysql_sha2(hash: &str) -> Option<Credential> {
        ShaCryptHash::parse(hash).map(|_| Credential::CachingSha2 {
            salt: String::new(),
            hash: hash.to_owned(),
        })
    }

    pub fn plugin(&self) -> &'static str {
        match self {
            Credential::Native { .. } => NATIVE,
            Credential::CachingSha2 { .. } => CACHING_SHA2,
        }
    }

    pub fn is_passwordless(&self) -> bool {
        match self {
            Credential::Native { hash } | Credential::CachingSha2 { hash, .. } => hash.is_empty(),
        }
    }

    /// Returns whether `password` is the account's password. This takes about a millisecond for
    /// `caching_sha2_password`.
    pub fn accepts(&self, password: &[u8]) -> bool {
        match self {
            _ if self.is_passwordless() => password.is_empty(),
            Credential::Native { hash } => {
                let stage2 = hash.strip_prefix('*').and_then(|h| hex::decode(h).ok());
                stage2.is_some_and(|stage2| same(&Sha1::digest(Sha1::digest(password)), &stage2))
            }
            Credential::CachingSha2 { .. } if password.len() > PASSWORD_BYTES_MAX => false,
            Credential::CachingSha2 { salt, hash } if salt.is_empty() && hash.starts_with('$') => {
                ShaCryptHash::parse(hash).is_some_and(|hash| same(&hash.digest_of(password), hash.digest))
            }
            Credential::CachingSha2 { salt, hash } => match (STANDARD.decode(salt), STANDARD.decode(hash)) {
                (Ok(salt), Ok(hash)) => same(&stretch(password, &salt), &hash),
                _ => false,
            },
        }
    }

    /// Returns the hash as shown in `mysql.user.authentication_string`.
    pub fn text(&self) -> String {
        match self {
            Credential::Native { hash } => hash.clone(),
            Credential::CachingSha2 { hash, .. } if hash.is_empty() || hash.starts_with('$') => hash.clone(),
            Credential::CachingSha2 { salt, hash } => format!("$sha256${ROUNDS}${salt}${hash}"),
        }
    }
}

pub const USER_CHARS_MAX: usize = 32;
/// The maximum password length. Every round of `stretch` hashes the whole password, so without a limit an
/// unauthenticated client could consume a lot of CPU.
const PASSWORD_BYTES_MAX: usize = 1024;

/// Hashes a password repeatedly, to slow down brute-force attacks on a stolen hash.
fn stretch(password: &[u8], salt: &[u8]) -> [u8; 32] {
    let mut digest: [u8; 32] = Sha256::new()
        .chain_update(salt)
        .chain_update(password)
        .finalize()
        .into();
    for _ in 1..ROUNDS {
        digest = Sha256::new()
            .chain_update(digest)
            .chain_update(salt)
            .chain_update(password)
            .finalize()
            .into();
    }
    digest
}

/// The user name and host that identify an account.
pub type AccountKey = (String, String);

/// A change to one account: its user name, its host, and either the new account (`Some`) or `None` to delete
/// it.
pub type AccountChange = (String, String, Option<Account>);

/// A role that was granted to an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedRole {
    pub role: AccountKey,
    /// Whether the role was granted WITH ADMIN OPTION, which lets the account grant it to others.
    pub admin: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// An ID that distinguishes this account from a dropped account of the same name, so that the old
    /// account's connections do not inherit its privileges.
    #[serde(default)]
    pub id: u64,
    pub user: String,
    /// A host name or address, with `%` and `_` as wildcards.
    pub host: String,
    pub credential: Credential,
    #[serde(default)]
    pub grants: Grants,
    #[serde(default)]
    pub locked: bool,
    #[serde(default)]
    pub password: PasswordRules,
    #[serde(default)]
    pub required: Requirement,
    /// The JSON object set by the ATTRIBUTE clause. The COMMENT clause sets its `comment` member.
    #[serde(default)]
    pub attributes: serde_json::Map<String, serde_json::Value>,
    #[serde(default)]
    pub roles: Vec<GrantedRole>,
    /// The roles to activate at login, provided that the account still has them.
    #[serde(default)]
    pub default_roles: Vec<AccountKey>,
}

json_codec!(Account);

impl Account {
    pub fn new(user: String, host: String, credential: Credential) -> Account {
        Account {
            id: 0,
            user,
            host,
            credential,
            grants: Grants::default(),
            locked: false,
            password: PasswordRules::default(),
            required: Requirement::None,
            attributes: serde_json::Map::new(),
            roles: Vec::new(),
            default_roles: Vec::new(),
        }
    }

    /// Returns the account's attributes in MySQL's JSON text format, or `None` if there are no attributes.
    pub fn attributes_text(&self) -> Option<String> {
        if self.attributes.is_empty() {
            return None;
        }
        let object = serde_json::Value::Object(self.attributes.clone());
        Json::from_value(&object).ok().map(|json| json.to_string())
    }

    pub fn key(&self) -> AccountKey {
        (self.user.clone(), self.host.clone())
    }

    /// Converts this account into an `AccountChange` that writes it to the catalog.
    pub fn written(self) -> AccountChange {
        (self.user.clone(), self.host.clone(), Some(self))
    }

    pub fn granted_role(&self, role: &AccountKey) -> Option<&GrantedRole> {
        self.roles.iter().find(|granted| granted.role == *role)
    }

    pub fn gain_roles(&mut self, roles: &[AccountKey], admin: bool) {
        for role in roles {
            match self.roles.iter_mut().find(|granted| granted.role == *role) {
                Some(granted) => granted.admin |= admin,
                None => self.roles.push(GrantedRole {
                    role: role.clone(),
                    admin,
                }),
            }
        }
        self.roles.sort_by(|a, b| a.role.cmp(&b.role));
    }

    /// Revokes `roles` and also removes them from the default roles.
    pub fn lose_roles(&mut self, roles: &[AccountKey]) {
        self.roles.retain(|granted| !roles.contains(&granted.role));
        self.default_roles.retain(|role| !roles.contains(role));
    }

    /// Returns the key of the account's catalog row. An `@` in the user name is escaped, so that the
    /// separator between user and host is unambiguous.
    fn row_name(user: &str, host: &str) -> String {
        format!("{}@{host}", user.replace('%', "%25").replace('@', "%40"))
    }

    /// Returns the key under which older versions stored the account's catalog row, without escaping the user
    /// name. Returns `None` if that key equals the current key.
    fn key_of_old(user: &str, host: &str) -> Option<String> {
        user.contains(['%', '@']).then(|| format!("{user}@{host}"))
    }

    pub async fn load_all(catalog: &Catalog) -> Result<Vec<Account>> {
        let rows = catalog.settings(Settings::Users).await?;
        let accounts: Result<Vec<(String, Account)>> = rows
            .into_iter()
            .map(|(name, raw)| match Account::from_json(&raw) {
                Ok(account) => Ok((name, account)),
                Err(e) => Err(Error::bug(format!(
                    "the stored record of account {name} is corrupt: {e}"
                ))),
            })
            .collect();
        let accounts = accounts?;
        let is_current =
            |(name, account): &&(String, Account)| *name == Account::row_name(&account.user, &account.host);
        let (current, old): (Vec<_>, Vec<_>) = accounts.iter().partition(is_current);
        let replaced = |old: &Account| {
            current
                .iter()
                .any(|(_, account)| account.user == old.user && account.host == old.host)
        };
        let old = old.into_iter().filter(|(_, account)| !replaced(account));
        Ok(current
            .iter()
            .copied()
            .chain(old)
            .map(|(_, account)| account.clone())
            .collect())
    }

    /// Atomically stores (`Some`) or deletes (`None`) accounts. `mark` is the version of the stored settings
    /// that the caller read. Returns `false` and writes nothing if the settings have changed since that
    /// version.
    pub async fn store(
        catalog: &Catalog,
        mark: Option<&SettingsMark>,
        changes: Vec<AccountChange>,
    ) -> Result<bool> {
        let mut rows = Vec::new();
        let stored: HashMap<_, _> = catalog.settings(Settings::Users).await?.into_iter().collect();
        for (user, host, account) in changes {
            if let Some(old) = Account::key_of_old(&user, &host)
                && let Some(raw) = stored.get(&old)
                && Account::from_json(raw).is_ok_and(|a| a.user == user && a.host == host)
            {
                rows.push((old, None));
            }
            let raw = match account {
                None => None,
                Some(account) => Some(account.to_json().map_err(|e| Error::bug(e.to_string()))?.into()),
            };
            rows.push((Account::row_name(&user, &host), raw));
        }
        Ok(catalog.put_settings_since(mark, Settings::Users, rows).await?)
    }

    /// Returns whether this is the initial account, and needs neither a password nor a client certificate.
    pub fn is_unsecured_root(&self) -> bool {
        self.user == "root" && self.host == "%" && self.needs_no_credentials()
    }

    pub fn needs_no_credentials(&self) -> bool {
        let needs_certificate = match &self.required {
            Requirement::None | Requirement::Ssl => false,
            Requirement::X509 => true,
            Requirement::Specified { subject, issuer, .. } => subject.is_some() || issuer.is_some(),
        };
        self.credential.is_passwordless() && !needs_certificate
    }

    /// Returns whether a client at `host`, which matches the account, may try to log in.
    pub fn admits(&self, host: &str) -> bool {
        !self.locked && (is_local_host(host) || !self.is_unsecured_root())
    }

    /// Returns the initial account of a new server: `root` with an empty password and all privileges.
    pub fn root() -> Account {
        let credential = Credential::Native { hash: String::new() };
        Account {
            grants: Grants::everything(),
            ..Account::new("root".into(), "%".into(), credential)
        }
    }
}

/// Returns whether a client's host is this machine.
pub fn is_local_host(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host
            .parse()
            .is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
}

/// Returns the account that `user` logs in to from `host`. The most specific matching host pattern wins.
pub fn choose<'a>(accounts: &'a [Account], user: &str, host: &str) -> Option<&'a Account> {
    let local = host == "127.0.0.1" || host == "::1";
    accounts
        .iter()
        .filter(|a| a.user == user)
        .filter(|a| host_matches(&a.host, host) || (local && a.host.eq_ignore_ascii_case("localhost")))
        .min_by_key(|a| {
            let network = network_of(&a.host).map(|(_, mask)| Reverse(mask));
            (
                wildcard::literal_chars(&a.host).map(Reverse),
                network,
                Reverse(a.host.len()),
            )
        })
}

/// Parses a network such as `10.0.0.0/255.0.0.0` or `10.0.0.0/8` into its address and mask.
fn network_of(pattern: &str) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let (address, mask) = pattern.split_once('/')?;
    let mask = match mask.parse::<u32>() {
        Ok(bits @ 1..=32) => Ipv4Addr::from(u32::MAX << (32 - bits)),
        _ => mask.parse().ok()?,
    };
    Some((address.parse().ok()?, mask))
}

/// Returns whether `host` matches `pattern`, which is either a network or a case-insensitive pattern with `%`
/// and `_` wildcards.
fn host_matches(pattern: &str, host: &str) -> bool {
    if let Some((address, mask)) = network_of(pattern) {
        return host.parse().is_ok_and(|host: Ipv4Addr| host & mask == address);
    }
    wildcard::matches(&pattern.to_ascii_lowercase(), &host.to_ascii_lowercase())
}

/// A login attempt: the target account, together with the node's password cache and failed login counters.
#[derive(Clone)]
pub struct Login {
    /// Whether the account is a stand-in for a missing or locked account. No password is accepted for a
    /// decoy.
    pub is_decoy: bool,
    pub account: Account,
    pub cache: Arc<FastAuthCache>,
    pub failed: Arc<FailedLogins>,
}

impl Login {
    /// Returns the account's host pattern, which distinguishes accounts with the same user name.
    pub fn account_host(&self) -> &str {
        &self.account.host
    }

    pub fn plugin(&self) -> &'static str {
        self.account.credential.plugin()
    }

    /// Returns whether the connection satisfies the account's REQUIRE clause.
    pub fn is_met_by(&self, tls: Option<&TlsClient>) -> bool {
        self.account.required.is_met_by(tls)
    }

    /// Records whether the client from `host` presented the correct password. Fails with error 3955 if the
    /// account is locked after too many failures.
    pub fn settle(&self, host: &str, proved: bool) -> Result<()> {
        self.failed.settle(&self.account, host, proved)
    }

    pub fn is_passwordless(&self) -> bool {
        !self.is_decoy && self.account.credential.is_passwordless()
    }

    /// Verifies a `mysql_native_password` response, which is
    /// `SHA1(password) XOR SHA1(nonce + SHA1(SHA1(password)))`.
    pub fn verify_native(&self, nonce: &[u8], response: &[u8]) -> bool {
        let Credential::Native { hash } = &self.account.credential else {
            return false;
        };
        let Some(stage2) = hash.strip_prefix('*').and_then(|h| hex::decode(h).ok()) else {
            return false;
        };
        let mask = Sha1::new().chain_update(nonce).chain_update(&stage2).finalize();
        if response.len() != mask.len() {
            return false;
        }
        let stage1: Vec<u8> = response.iter().zip(mask).map(|(r, m)| r ^ m).collect();
        same(&Sha1::digest(stage1), &stage2) && !self.is_decoy
    }

    /// Verifies a `caching_sha2_password` fast authentication response, which is
    /// `SHA256(password) XOR SHA256(SHA256(SHA256(password)) + nonce)`.
    ///
    /// This succeeds only if a full authentication has cached the hash since the last restart and the last
    /// password change. A `false` result is therefore inconclusive, and the caller must fall back to full
    /// authentication.
    pub fn verify_fast(&self, nonce: &[u8], response: &[u8]) -> bool {
        let Some(double) = self.cache.get(&self.account) else {
            return false;
        };
        let mask = Sha256::new().chain_update(double).chain_update(nonce).finalize();
        if response.len() != mask.len() {
            return false;
        }
        let single: Vec<u8> = response.iter().zip(mask).map(|(r, m)| r ^ m).collect();
        same(&Sha256::digest(single), &double) && !self.is_decoy
    }

    /// Verifies a plain-text password (full authentication).
    pub async fn verify_password(&self, password: &[u8]) -> bool {
        let double: [u8; 32] = Sha256::digest(Sha256::digest(password)).into();
        let (credential, password) = (self.account.credential.clone(), password.to_vec());
        let accepted = tokio::task::spawn_blocking(move || credential.accepts(&password)).await;
        let right = matches!(accepted, Ok(true)) && !self.is_decoy;
        if right {
            self.cache.put(&self.account, double);
        }
        right
    }
}

/// Compares two byte strings in constant time, so that timing does not reveal where they differ.
pub fn same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |diff, (a, b)| diff | (a ^ b)) == 0
}

/// The `caching_sha2_password` cache. It holds the double SHA-256 of each account's password, recorded by a
/// successful full authentication.
#[derive(Default)]
pub struct FastAuthCache {
    known: Mutex<HashMap<AccountKey, (Credential, [u8; 32])>>,
}

impl FastAuthCache {
    pub(crate) fn get(&self, account: &Account) -> Option<[u8; 32]> {
        let known = self.known.lock();
        let (credential, double) = known.get(&(account.user.clone(), account.host.clone()))?;
        // A password change replaces the credential, which invalidates the cached hash.
        (*credential == account.credential).then_some(*double)
    }

    pub(crate) fn put(&self, account: &Account, double: [u8; 32]) {
        let key = (account.user.clone(), account.host.clone());
        self.known
            .lock()
            .insert(key, (account.credential.clone(), double));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(credential: Credential) -> Login {
        Login {
            is_decoy: false,
            account: Account {
                credential,
                ..Account::root()
            },
            cache: Arc::default(),
            failed: Arc::default(),
        }
    }

    #[test]
    fn native_password_scramble_matches_mysql() {
        let credential = Credential::new(NATIVE, "secret").unwrap();
        // The expected value is the result of `SELECT PASSWORD('secret')` in MySQL 5.7.
        assert_eq!(credential.text(), "*14E65567ABDB5135D0CFD9A70B3032C179A49EE7");
        let nonce = [7u8; 20];
        let stage1 = Sha1::digest(b"secret");
        let mask = Sha1::new()
            .chain_update(nonce)
            .chain_update(Sha1::digest(stage1))
            .finalize();
        let response: Vec<u8> = stage1.iter().zip(mask).map(|(a, b)| a ^ b).collect();
        let login = login(credential);
        assert!(login.verify_native(&nonce, &response));
        assert!(!login.verify_native(&[8; 20], &response));
        assert!(!login.verify_native(&nonce, &response[1..]));
    }

    #[tokio::test]
    async fn fast_auth_needs_a_full_login_and_is_reset_by_a_password_change() {
        let mut login = login(Credential::new(CACHING_SHA2, "secret").unwrap());
        let nonce = [9u8; 20];
        let single = Sha256::digest(b"secret");
        let mask = Sha256::new()
            .chain_update(Sha256::digest(single))
            .chain_update(nonce)
            .finalize();
        let response: Vec<u8> = single.iter().zip(mask).map(|(a, b)| a ^ b).collect();
        assert!(!login.verify_fast(&nonce, &response));
        assert!(!login.verify_password(b"wrong").await);
        assert!(!login.verify_fast(&nonce, &response));
        assert!(login.verify_password(b"secret").await);
        assert!(login.verify_fast(&nonce, &response));
        assert!(!login.verify_fast(&[1; 20], &response));
        login.account.credential = Credential::new(CACHING_SHA2, "new").unwrap();
        assert!(!login.verify_fast(&nonce, &response));
    }

    #[test]
    fn user_names_with_an_at_sign_get_distinct_row_keys() {
        assert_ne!(Account::row_name("a", "b@%"), Account::row_name("a@b", "%"));
        assert_ne!(Account::row_name("a%40b", "%"), Account::row_name("a@b", "%"));
        assert_eq!(Account::row_name("root", "%"), "root@%");
    }

    #[test]
    fn the_most_specific_host_is_chosen() {
        let account = |host: &str| Account {
            host: host.into(),
            ..Account::root()
        };
        let all = [
            account("%"),
            account("10.0.%"),
            account("10.0.0.1"),
            account("localhost"),
        ];
        let chosen = |host| choose(&all, "root", host).unwrap().host.as_str();
        assert_eq!(
            (chosen("10.0.0.1"), chosen("10.0.0.2"), chosen("9.9.9.9")),
            ("10.0.0.1", "10.0.%", "%")
        );
        assert_eq!(chosen("127.0.0.1"), "localhost");
        assert!(choose(&all, "nobody", "10.0.0.1").is_none());
    }
}
