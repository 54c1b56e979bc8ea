//! Password expiration, and temporary account locking after failed logins.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use ilmenite_error::{Error, Result};
use ilmenite_parser::{LockTime, PasswordLifetime, PasswordOptions};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{Account, AccountKey};
use ilmenite_store::StoreRef;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// An account's password policy, stored in the account's row. Times are in milliseconds since the Unix epoch
/// and come from the store's clock, which all nodes share.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PasswordRules {
    /// Whether the password was marked as expired, so that the user must change it before running other
    /// statements.
    pub expired: bool,
    /// The time when the password was set, or 0 in rows written by versions that did not record it.
    pub changed_ms: u64,
    /// The password's lifetime in days. 0 means unlimited, and `None` means that `default_password_lifetime`
    /// applies.
    pub lifetime_days: Option<u16>,
    /// The number of consecutive failed logins that lock the account. 0 disables locking.
    pub attempts: u16,
    /// The duration of the lock in days. -1 means until the account is unlocked, and 0 disables locking.
    pub lock_days: i16,
    /// The time of the last change to the lockout policy or the last ACCOUNT UNLOCK. Failed logins before
    /// this time do not count towards locking the account.
    pub counts_since_ms: u64,
}

impl PasswordRules {
    pub fn apply(&mut self, options: &PasswordOptions, now_ms: u64) {
        self.expired |= options.expired;
        match options.lifetime {
            None => {}
            Some(PasswordLifetime::Default) => self.lifetime_days = None,
            Some(PasswordLifetime::Never) => self.lifetime_days = Some(0),
            Some(PasswordLifetime::Days(days)) => self.lifetime_days = Some(days),
        }
        self.attempts = options.failed_login_attempts.unwrap_or(self.attempts);
        self.lock_days = match options.lock_time {
            None => self.lock_days,
            Some(LockTime::Unbounded) => -1,
            Some(LockTime::Days(days)) => i16::try_from(days).unwrap_or(i16::MAX),
        };
        if options.failed_login_attempts.is_some() || options.lock_time.is_some() {
            self.counts_since_ms = now_ms;
        }
    }

    /// Records that a new password was set.
    pub fn changed(&mut self, now_ms: u64) {
        self.expired = false;
        self.changed_ms = now_ms;
    }

    fn is_over(&self, default_days: u64, now_ms: u64) -> bool {
        let days = self.lifetime_days.map_or(default_days, u64::from);
        let holds = DAY.as_millis() as u64 * days;
        days > 0 && self.changed_ms > 0 && now_ms >= self.changed_ms + holds
    }

    /// Returns whether the password has expired. `default_days` is the value of `default_password_lifetime`.
    pub async fn is_expired(&self, default_days: u64, store: &StoreRef) -> Result<bool> {
        // Avoid fetching the current time from the store if the password is already marked as expired or,
        // like most passwords, never expires.
        if self.expired || !self.is_over(default_days, u64::MAX) {
            return Ok(self.expired);
        }
        let now = store.timestamp().await?;
        Ok(self.is_over(default_days, now.millis()))
    }
}

/// The number of consecutive failed logins of each account on this node.
#[derive(Default)]
pub struct FailedLogins {
    accounts: Mutex<HashMap<AccountKey, Failures>>,
}

struct Failures {
    /// The account's `counts_since_ms` (the time of its last unlock or lockout policy change) when these
    /// failed logins were counted.
    since_ms: u64,
    count: u16,
    last: Instant,
}

impl FailedLogins {
    /// Records the outcome of a login. Fails with error 3955 while the account is locked, even if the
    /// password was correct.
    pub(crate) fn settle(&self, account: &Account, host: &str, proved: bool) -> Result<()> {
        let rules = &account.password;
        if rules.attempts == 0 || rules.lock_days == 0 {
            return Ok(());
        }
        let mut accounts = self.accounts.lock();
        let key = account.key();
        let locked_for = u64::try_from(rules.lock_days).ok();
        if let Some(known) = accounts.get(&key) {
            let over = known.count >= rules.attempts
                && locked_for.is_some_and(|days| known.last.elapsed() >= DAY * days as u32);
            if over || known.since_ms != rules.counts_since_ms {
                accounts.remove(&key);
            }
        }
        let count = accounts.get(&key).map_or(0, |known| known.count);
        let is_locked = count >= rules.attempts;
        if proved && !is_locked {
            accounts.remove(&key);
            return Ok(());
        }
        if !is_locked {
            let failures = Failures {
                since_ms: rules.counts_since_ms,
                count: count + 1,
                last: Instant::now(),
            };
            accounts.insert(key.clone(), failures);
        }
        if count + 1 < rules.attempts {
            return Ok(());
        }
        let passed = accounts
            .get(&key)
            .map_or(Duration::ZERO, |known| known.last.elapsed());
        let (days, left) = match locked_for {
            None => ("unlimited".to_string(), "unlimited".to_string()),
            Some(days) => {
                let left = days - (passed.as_secs() / DAY.as_secs()).min(days);
                (days.to_string(), left.to_string())
            }
        };
        let user = &account.user;
        Err(Error::account_blocked(user, host, days, left, rules.attempts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_expires_after_its_configured_lifetime() {
        let day = DAY.as_millis() as u64;
        let mut rules = PasswordRules::default();
        assert!(!rules.is_over(1, 9 * day), "of a time when it was not kept");
        rules.changed(3 * day);
        assert!(!rules.is_over(0, 9 * day));
        assert!(!rules.is_over(2, 5 * day - 1) && rules.is_over(2, 5 * day));
        rules.lifetime_days = Some(0);
        assert!(!rules.is_over(2, 5 * day));
        rules.lifetime_days = Some(1);
        assert!(rules.is_over(2, 4 * day));
    }

    #[test]
    fn consecutive_failed_logins_lock_the_account_until_unlocked() {
        let logins = FailedLogins::default();
        let mut account = Account::root();
        let code = |account: &Account, proved| {
            let settled = logins.settle(account, "h", proved);
            settled.map_err(|e| e.code)
        };
        assert_eq!(code(&account, false), Ok(()));
        (account.password.attempts, account.password.lock_days) = (2, 3);
        assert_eq!(code(&account, false), Ok(()));
        assert_eq!(code(&account, true), Ok(()));
        assert_eq!(code(&account, false), Ok(()));
        assert_eq!(code(&account, false), Err(3955));
        assert_eq!(code(&account, true), Err(3955));
        account.password.counts_since_ms += 1;
        assert_eq!(code(&account, true), Ok(()));
    }
}
