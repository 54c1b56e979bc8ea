//! Login throttling, which slows down password guessing. The more logins from an address have failed, the
//! longer the next login from that address waits.
//!
//! The wait comes before the password check, so that disconnecting early reveals nothing. No account is
//! locked out. A login is delayed by earlier failures of the same user from the same address. If that user
//! has not logged in successfully from the address before, all failures from the address also count.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The number of failures allowed without a delay for one user at one address. `FREE_OF_ADDRESS` is the
/// allowance for all users at one address.
const FREE_OF_USER: u32 = 3;
const FREE_OF_ADDRESS: u32 = 30;
/// The initial delay of a throttled login. Each further failed login doubles the delay up to `WAIT_MAX`,
/// which fits within the handshake timeout.
const WAIT: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(4);
/// The maximum time that a login waits behind other throttled logins.
const PATIENCE: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Failed logins are forgotten after this long without a new failure.
const MEMORY: Duration = Duration::from_secs(600);
/// The maximum number of failed login records in each of the two generations (young and old) of
/// `LoginFailureRecords`.
const GENERATION: usize = 4096;

/// The key of a failure record: a client address and a user name. `None` stands for all users at that
/// address.
type LoginThrottleKey = (IpAddr, Option<String>);

#[derive(Debug, Clone, Copy)]
struct LoginFailureRecord {
    /// The number of failures since the last successful login.
    failures: u32,
    /// The time of the last failure or the last permitted attempt.
    last: Instant,
}

/// A bounded map of failure records with two generations. Updates go to the young generation. When that is
/// full, it replaces the old generation, whose records are dropped.
#[derive(Default)]
struct LoginFailureRecords {
    young: HashMap<LoginThrottleKey, LoginFailureRecord>,
    old: HashMap<LoginThrottleKey, LoginFailureRecord>,
}

#[derive(Default)]
pub struct LoginThrottle {
    records: Mutex<LoginFailureRecords>,
}

impl LoginFailureRecords {
    fn get(&self, who: &LoginThrottleKey) -> Option<LoginFailureRecord> {
        let found = self.young.get(who).or_else(|| self.old.get(who)).copied();
        found.filter(|record| record.last.elapsed() < MEMORY)
    }

    fn set(&mut self, who: LoginThrottleKey, failures: u32) {
        if self.young.len() >= GENERATION {
            self.old = std::mem::take(&mut self.young);
        }
        let last = Instant::now();
        self.young.insert(who, LoginFailureRecord { failures, last });
    }

    /// Returns the failure records (of the user and of the address) that throttle this login, each with the
    /// interval that it requires between attempts.
    fn brakes(&self, address: IpAddr, user: &str) -> Vec<(LoginThrottleKey, LoginFailureRecord, Duration)> {
        let own = (address, Some(user.to_string()));
        if self.get(&own).is_some_and(|record| record.failures == 0) {
            return Vec::new();
        }
        let brake = |(who, free): (LoginThrottleKey, u32)| {
            let record = self.get(&who)?;
            Some((who, record, wait_after(record.failures, free))).filter(|(.., wait)| !wait.is_zero())
        };
        let both = [(own, FREE_OF_USER), ((address, None), FREE_OF_ADDRESS)];
        both.into_iter().filter_map(brake).collect()
    }

    /// Returns the time until the next login attempt is permitted. If that time is zero, the caller's attempt
    /// is recorded, so that concurrent logins must wait for the next interval.
    fn take_turn(&mut self, address: IpAddr, user: &str) -> Duration {
        let wait = self.wait(address, user, Instant::now());
        if wait.is_zero() {
            for (who, record, _) in self.brakes(address, user) {
                self.set(who, record.failures);
            }
        }
        wait
    }

    fn wait(&self, address: IpAddr, user: &str, now: Instant) -> Duration {
        let turns = self
            .brakes(address, user)
            .into_iter()
            .map(|(_, record, wait)| record.last + wait);
        turns.max().map_or(Duration::ZERO, |turn| turn - now)
    }
}

fn wait_after(failures: u32, free: u32) -> Duration {
    match failures.checked_sub(free) {
        None | Some(0) => Duration::ZERO,
        Some(more) => WAIT.saturating_mul(1 << (more - 1).min(20)).min(WAIT_MAX),
    }
}

impl LoginThrottle {
    /// Waits until the password may be checked. Concurrent logins proceed one per interval, because parallel
    /// guessing would otherwise defeat the delay. A successful login releases all the waiting ones. Returns
    /// `false` if the caller was not admitted within `PATIENCE`.
    pub async fn take_turn(&self, address: IpAddr, user: &str) -> bool {
        let began = Instant::now();
        loop {
            let wait = self.records.lock().take_turn(address, user);
            if wait.is_zero() || began.elapsed() >= PATIENCE {
                return wait.is_zero();
            }
            tokio::time::sleep(wait.min(POLL_INTERVAL)).await;
        }
    }

    pub fn failed(&self, address: IpAddr, user: &str) {
        let mut records = self.records.lock();
        for who in [(address, Some(user.to_string())), (address, None)] {
            let failures = records.get(&who).map_or(0, |record| record.failures);
            records.set(who, failures.saturating_add(1));
        }
    }

    /// Forgets all failed logins, for FLUSH HOSTS.
    pub fn forget_failures(&self) {
        let LoginFailureRecords { young, old } = &mut *self.records.lock();
        young.retain(|_, record| record.failures == 0);
        old.retain(|_, record| record.failures == 0);
    }

    pub fn succeeded(&self, address: IpAddr, user: &str) {
        let who = (address, Some(user.to_string()));
        let mut records = self.records.lock();
        // Skip the update if the user has a recent successful login on record, which is the common case.
        let known = records.young.get(&who);
        if known.is_none_or(|r| r.failures != 0 || r.last.elapsed() > MEMORY / 2) {
            records.set(who, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const THERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::BROADCAST);

    impl LoginThrottle {
        fn wait(&self, address: IpAddr, user: &str) -> Duration {
            self.records.lock().wait(address, user, Instant::now())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_password_guesses_are_serialized() {
        let guesses = LoginThrottle::default();
        (0..14).for_each(|_| guesses.failed(HERE, "ann"));
        let began = Instant::now();
        let login = async |is_right: bool| {
            let had_turn = guesses.take_turn(HERE, "ann").await;
            match (had_turn, is_right) {
                (false, _) => return None,
                (true, false) => guesses.failed(HERE, "ann"),
                (true, true) => guesses.succeeded(HERE, "ann"),
            }
            Some(began.elapsed().as_secs())
        };
        let mut turns = futures::future::join_all([false; 4].map(login)).await;
        turns.sort_unstable();
        assert_eq!(turns, [None, None, Some(4), Some(8)]);
        // Twenty concurrent logins with the right password simulate a connection pool whose password has been
        // corrected. The first success must release all the others.
        assert_eq!(
            futures::future::join_all([true; 20].map(login)).await,
            [Some(12); 20]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn delay_grows_only_for_the_failing_user_and_address() {
        let guesses = LoginThrottle::default();
        let mut waits = Vec::new();
        for _ in 0..14 {
            waits.push(guesses.wait(HERE, "ann"));
            guesses.failed(HERE, "ann");
        }
        assert_eq!(waits[..4], [Duration::ZERO; 4]);
        assert_eq!((waits[4], waits[5]), (WAIT, WAIT * 2));
        assert_eq!(waits[13], WAIT_MAX);
        assert_eq!(guesses.wait(THERE, "ann"), Duration::ZERO);
        assert_eq!(guesses.wait(HERE, "bob"), Duration::ZERO);
        tokio::time::advance(WAIT_MAX).await;
        assert_eq!(guesses.wait(HERE, "ann"), Duration::ZERO, "it was waited already");
        guesses.failed(HERE, "ann");
        guesses.succeeded(HERE, "ann");
        assert_eq!(guesses.wait(HERE, "ann"), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn forgetting_failures_ends_the_delay() {
        let guesses = LoginThrottle::default();
        (0..40).for_each(|_| guesses.failed(HERE, "ann"));
        assert_eq!(guesses.wait(HERE, "ann"), WAIT_MAX);
        guesses.forget_failures();
        assert_eq!(guesses.wait(HERE, "ann"), Duration::ZERO);
    }

    /// Trying many user names from one address is throttled and uses bounded memory, and a user with a
    /// successful login from there is not delayed.
    #[tokio::test(start_paused = true)]
    async fn trying_many_user_names_is_throttled_but_known_users_are_not() {
        let guesses = LoginThrottle::default();
        guesses.succeeded(HERE, "ann");
        for i in 0..20_000 {
            guesses.failed(HERE, &format!("user{i}"));
        }
        guesses.succeeded(HERE, "ann");
        assert_eq!(guesses.wait(HERE, "bob"), WAIT_MAX);
        assert_eq!(guesses.wait(HERE, "ann"), Duration::ZERO);
        assert_eq!(guesses.wait(THERE, "bob"), Duration::ZERO);
        let kept = |records: &LoginFailureRecords| records.young.len() + records.old.len();
        assert!(kept(&guesses.records.lock()) <= 2 * GENERATION);
        tokio::time::advance(MEMORY).await;
        assert_eq!(guesses.wait(HERE, "bob"), Duration::ZERO);
    }
}
