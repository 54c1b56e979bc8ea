//! Guessing passwords is made slow: the more logins from one address have failed, the longer the next one from there waits.
//!
//! A login waits before its password is looked at, so that hanging up early tells nothing. Nobody is locked out, and nobody
//! waits for what others did: what counts are failures of the same user from the same address; and, for users that have
//! not logged in from there before, all failures from that address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Failures that cost nothing: of one user, and of all from an address.
const FREE_OF_USER: u32 = 3;
const FREE_OF_ADDRESS: u32 = 30;
/// The first wait; each failure doubles it. A handshake has time for the longest.
const WAIT: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(4);
/// Nobody waits longer behind others.
const PATIENCE: Duration = Duration::from_secs(8);
const LOOK: Duration = Duration::from_millis(250);
/// After so long without another, failures are forgotten.
const MEMORY: Duration = Duration::from_secs(600);
/// Records of each of the two generations.
const GENERATION: usize = 4096;

/// An address, and a user who logs in from there; `None`: all of them.
type Who = (IpAddr, Option<String>);

#[derive(Debug, Clone, Copy)]
struct Record {
    /// Since the last login that worked.
    failures: u32,
    /// The last failure, or the last turn that was given out.
    last: Instant,
}

/// Two generations: what is touched moves to the younger one, and when that is full the older is forgotten.
#[derive(Default)]
struct Records {
    young: HashMap<Who, Record>,
    old: HashMap<Who, Record>,
}

#[derive(Default)]
pub(crate) struct Guesses {
    records: Mutex<Records>,
}

impl Records {
    fn get(&self, who: &Who) -> Option<Record> {
        let found = self.young.get(who).or_else(|| self.old.get(who)).copied();
        found.filter(|record| record.last.elapsed() < MEMORY)
    }

    fn set(&mut self, who: Who, failures: u32) {
        if self.young.len() >= GENERATION {
            self.old = std::mem::take(&mut self.young);
        }
        let last = Instant::now();
        self.young.insert(who, Record { failures, last });
    }

    /// The records that make this login wait, each with the time between two turns.
    fn brakes(&self, address: IpAddr, user: &str) -> Vec<(Who, Record, Duration)> {
        let own = (address, Some(user.to_string()));
        if self.get(&own).is_some_and(|record| record.failures == 0) {
            return Vec::new();
        }
        let brake = |(who, free): (Who, u32)| {
            let record = self.get(&who)?;
            Some((who, record, wait_after(record.failures, free))).filter(|(.., wait)| !wait.is_zero())
        };
        let both = [(own, FREE_OF_USER), ((address, None), FREE_OF_ADDRESS)];
        both.into_iter().filter_map(brake).collect()
    }

    /// How long until the next turn. If that is now, it is taken.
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

impl Guesses {
    /// Waits until the password may be looked at. Of many logins at once one has each turn, or they would wait no longer than one; when
    /// one succeeds the others go on. `false`: others had all turns for too long.
    pub(crate) async fn take_turn(&self, address: IpAddr, user: &str) -> bool {
        let began = Instant::now();
        loop {
            let wait = self.records.lock().take_turn(address, user);
            if wait.is_zero() || began.elapsed() >= PATIENCE {
                return wait.is_zero();
            }
            tokio::time::sleep(wait.min(LOOK)).await;
        }
    }

    pub(crate) fn failed(&self, address: IpAddr, user: &str) {
        let mut records = self.records.lock();
        for who in [(address, Some(user.to_string())), (address, None)] {
            let failures = records.get(&who).map_or(0, |record| record.failures);
            records.set(who, failures.saturating_add(1));
        }
    }

    pub(crate) fn succeeded(&self, address: IpAddr, user: &str) {
        let who = (address, Some(user.to_string()));
        let mut records = self.records.lock();
        // Most logins are of who is known already: they are not written down each time.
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

    impl Guesses {
        fn wait(&self, address: IpAddr, user: &str) -> Duration {
            self.records.lock().wait(address, user, Instant::now())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn guesses_at_once_come_one_after_the_other() {
        let guesses = Guesses::default();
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
        // A pool whose password was put right.
        assert_eq!(
            futures::future::join_all([true; 20].map(login)).await,
            [Some(12); 20]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn waits_grow_for_who_fails_and_for_nobody_else() {
        let guesses = Guesses::default();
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

    /// F477.
    #[tokio::test(start_paused = true)]
    async fn trying_many_names_is_slow_and_those_who_belong_there_come_in() {
        let guesses = Guesses::default();
        guesses.succeeded(HERE, "ann");
        for i in 0..20_000 {
            guesses.failed(HERE, &format!("user{i}"));
        }
        guesses.succeeded(HERE, "ann");
        assert_eq!(guesses.wait(HERE, "bob"), WAIT_MAX);
        assert_eq!(guesses.wait(HERE, "ann"), Duration::ZERO);
        assert_eq!(guesses.wait(THERE, "bob"), Duration::ZERO);
        let kept = |records: &Records| records.young.len() + records.old.len();
        assert!(kept(&guesses.records.lock()) <= 2 * GENERATION);
        tokio::time::advance(MEMORY).await;
        assert_eq!(guesses.wait(HERE, "bob"), Duration::ZERO);
    }
}
