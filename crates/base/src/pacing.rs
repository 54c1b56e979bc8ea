//! How much background work may do, so that statements keep to a target: judged by how long they take.
//!
//! Its share of the time is multiplied by how far they are from the target: so it finds the most that is borne, and stays near it.
//! A p99 of one while is mostly chance, so the steps get smaller while statements are now above the aim and now below it, and larger
//! while they stay on one side.
//! It begins with care, and so it goes on while nobody can tell how they fare; and it always gets on, since load may have other causes.
//! Where statements miss the target while next to nothing is done beside them, resting does not help them: then the aim is to make them
//! little slower than they are anyway.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// All of the time, in thousandths.
pub const ALL: u32 = 1000;
const LEAST: f64 = 0.03;
const CAREFUL: f64 = 0.25;
/// Of the target: half of the whiles are worse than what is aimed at.
const AIM: f64 = 0.95;
/// From one while to the next the share is multiplied by so much at least, and at most.
const FALL: f64 = 0.5;
const RISE: f64 = 1.25;
/// Of a whole step so much is taken at least.
const LEAST_GAIN: f64 = 0.1;
/// That is multiplied by so much after a while on the same side of the aim as the last, one that is far above it besides, and one on
/// the other side.
const SAME_SIDE: f64 = 1.2;
const FAR_ABOVE: f64 = 2.0;
const OTHER_SIDE: f64 = 0.5;

/// For so many whiles without work it is known what was borne: work waits for a disk, for its next step, or rests long.
const REMEMBERED_WHILES: u32 = 8;

/// With no greater share work is in nobody's way.
const HARMLESS: f64 = 2.0 * LEAST;
/// How statements fare by themselves is told by so many whiles in which nothing was in their way: at least, and the last at most.
const LEAST_UNHINDERED: usize = 5;
const MOST_UNHINDERED: usize = 9;
/// After so many whiles of work it is found out anew: what has slowed them may be gone.
const TRUSTED_WHILES: u32 = 120;
/// Statements that miss the target by themselves may take so many times as long.
const TOLERATED: f64 = 1.2;

/// Classes of times for each doubling of microseconds: they are known to a sixteenth.
const STEPS: usize = 16;
const CLASSES: usize = STEPS * 28;

static TOOK: [AtomicU32; CLASSES] = [const { AtomicU32::new(0) }; CLASSES];

/// A statement took so long.
#[inline]
pub fn note_took(time: Duration) {
    TOOK[class_of(time)].fetch_add(1, Ordering::Relaxed);
}

fn class_of(time: Duration) -> usize {
    let micros = time.as_micros().clamp(STEPS as u128, u128::from(u32::MAX)) as usize;
    let doublings = (micros / STEPS).ilog2() as usize;
    doublings * STEPS + (micros >> doublings) % STEPS
}

/// What all times of the class are shorter than.
fn bound_of(class: usize) -> Duration {
    Duration::from_micros(((STEPS + 1 + class % STEPS) as u64) << (class / STEPS))
}

/// How long the statements of this process took in a while.
#[derive(Debug, Clone)]
pub struct Latencies([u64; CLASSES]);

impl Default for Latencies {
    fn default() -> Self {
        Latencies([0; CLASSES])
    }
}

impl Latencies {
    /// Adds those that ended since the last call, which only one may make.
    pub fn gather(&mut self) {
        for (sum, noted) in self.0.iter_mut().zip(&TOOK) {
            *sum += u64::from(noted.swap(0, Ordering::Relaxed));
        }
    }

    pub fn statements(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Of a hundred statements one takes longer. Zero: there were none.
    pub fn p99(&self) -> Duration {
        let mut longer = self.statements() / 100;
        for (class, count) in self.0.iter().enumerate().rev() {
            if *count > longer {
                return bound_of(class);
            }
            longer -= count;
        }
        Duration::ZERO
    }
}

/// How statements fare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// Hardly one comes.
    Idle,
    P99(Duration),
    /// Nobody can tell.
    Unknown,
}

/// What was done beside statements in a while.
#[derive(Debug, Clone, Copy)]
pub struct Work {
    /// Anything here: otherwise the while tells nothing of what is borne.
    pub is_here: bool,
    /// Of another node's, enough to be in their way.
    pub hinders_elsewhere: bool,
}

/// How statements fare by themselves.
#[derive(Debug, Clone, Default)]
struct Unhindered {
    /// The newest first.
    p99s: VecDeque<Duration>,
    whiles_ago: u32,
}

impl Unhindered {
    /// After each while. `None`: something was in their way.
    fn note(&mut self, p99: Option<Duration>) {
        match p99 {
            Some(p99) => {
                self.p99s.push_front(p99);
                self.p99s.truncate(MOST_UNHINDERED);
                self.whiles_ago = 0;
            }
            None if self.whiles_ago < TRUSTED_WHILES => self.whiles_ago += 1,
            None => self.p99s.clear(),
        }
    }

    fn p99(&self) -> Option<Duration> {
        let mut p99s = Vec::from(self.p99s.clone());
        p99s.sort_unstable();
        (p99s.len() >= LEAST_UNHINDERED).then(|| p99s[p99s.len() / 2])
    }
}

/// What background work may have of the time.
#[derive(Debug, Clone)]
pub struct Governor {
    share: f64,
    /// How much of a whole step it takes.
    gain: f64,
    /// Whether statements took less than is aimed at, in the last while of work.
    had_room: Option<bool>,
    /// For so many more whiles without work the share stays.
    remembered: u32,
    unhindered: Unhindered,
    /// Their p99, where that misses the target.
    anyway: Option<Duration>,
    /// What they bore while it last did.
    borne_anyway: f64,
}

impl Default for Governor {
    fn default() -> Self {
        Governor {
            share: CAREFUL,
            gain: 1.0,
            had_room: None,
            remembered: 0,
            unhindered: Unhindered::default(),
            anyway: None,
            borne_anyway: CAREFUL,
        }
    }
}

impl Governor {
    /// After each while.
    pub fn judge(&mut self, load: Load, target: Duration, work: Work) {
        match load {
            Load::Idle => {
                *self = Governor {
                    share: 1.0,
                    ..Governor::default()
                }
            }
            Load::P99(took) => self.learn(took, target, work),
            Load::Unknown => self.share = self.share.min(CAREFUL),
        }
    }

    fn learn(&mut self, took: Duration, target: Duration, work: Work) {
        let is_hindered = work.hinders_elsewhere || (work.is_here && self.hinders());
        self.unhindered.note((!is_hindered).then_some(took));
        let before = std::mem::replace(
            &mut self.anyway,
            self.unhindered.p99().filter(|p99| *p99 > target),
        );
        let has_rested_in_vain = self.anyway.is_some() && before.is_none() && !self.hinders();
        if !work.is_here && self.remembered == 0 {
            self.begin_at(CAREFUL);
        } else if has_rested_in_vain {
            self.begin_at(self.borne_anyway.max(CAREFUL));
        } else if work.is_here {
            let aim = self
                .anyway
                .map_or(target.mul_f64(AIM), |p99| p99.mul_f64(TOLERATED));
            self.steer(aim.as_secs_f64() / took.as_secs_f64().max(1e-6));
        }
        if self.anyway.is_some() {
            self.borne_anyway = self.share;
        }
        self.remembered = match work.is_here {
            true => REMEMBERED_WHILES,
            false => self.remembered.saturating_sub(1),
        };
    }

    fn begin_at(&mut self, share: f64) {
        (self.share, self.gain, self.had_room) = (share, 1.0, None);
    }

    /// Whether work with this share may be in the way of statements.
    pub fn hinders(&self) -> bool {
        self.share > HARMLESS
    }

    /// The p99 of statements without any work beside them, where that misses the target.
    pub fn p99_anyway(&self) -> Option<Duration> {
        self.anyway
    }

    /// `room`: what is aimed at, in times of what statements took.
    fn steer(&mut self, room: f64) {
        let has_room = room > 1.0;
        let change = match self.had_room.replace(has_room) == Some(!has_room) {
            true => OTHER_SIDE,
            false if room < FALL => FAR_ABOVE,
            false => SAME_SIDE,
        };
        self.gain = (self.gain * change).clamp(LEAST_GAIN, 1.0);
        // Until it is sure, it falls no faster than it rises: or chance alone would bring it down.
        let fall = if self.gain < 1.0 { 1.0 / RISE } else { FALL };
        self.share = (self.share * room.clamp(fall, RISE).powf(self.gain)).clamp(LEAST, 1.0);
    }

    /// In thousandths.
    pub fn share(&self) -> u32 {
        (self.share * f64::from(ALL)).round() as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn here(is_here: bool) -> Work {
        Work {
            is_here,
            hinders_elsewhere: false,
        }
    }

    #[test]
    fn times_are_known_to_a_sixteenth() {
        for micros in [
            1,
            16,
            17,
            31,
            32,
            33,
            100,
            1_000,
            12_345,
            5_000_000,
            u64::from(u32::MAX),
        ] {
            let time = Duration::from_micros(micros);
            let bound = bound_of(class_of(time));
            assert!(
                bound > time && bound <= time * 17 / 16 + Duration::from_micros(17),
                "{time:?}, {bound:?}"
            );
        }
        let mut of = Latencies::default();
        assert_eq!(of.p99(), Duration::ZERO);
        of.0[class_of(Duration::from_millis(1))] = 980;
        of.0[class_of(Duration::from_millis(50))] = 20;
        assert!(of.p99() >= Duration::from_millis(50), "{:?}", of.p99());
        of.0[class_of(Duration::from_millis(1))] = 9_980;
        assert!(of.p99() < Duration::from_millis(2), "{:?}", of.p99());
    }

    #[test]
    fn what_was_borne_outlasts_a_gap_in_the_work() {
        let target = Duration::from_millis(5);
        for (took, whiles, borne) in [(target * 9, 4, 30), (target / 9, 50, ALL)] {
            let mut governor = Governor::default();
            for _ in 0..whiles {
                governor.judge(Load::P99(took), target, here(true));
            }
            for _ in 0..REMEMBERED_WHILES {
                governor.judge(Load::P99(target / 2), target, here(false));
                assert_eq!(governor.share(), borne);
            }
            governor.judge(Load::P99(target / 2), target, here(false));
            assert_eq!(governor.share(), ALL / 4, "the next build begins with care");
        }
    }

    /// An application that takes 2 ms at its best, and the longer the more is done beside it; and one that is slow whatever is done
    /// (F451).
    #[test]
    fn the_target_is_held_and_the_work_gets_on() {
        let target = Duration::from_millis(5);
        let takes = |share: u32| Duration::from_micros(2_000 + 20 * u64::from(share));
        let mut governor = Governor::default();
        let mut judged = |load, has_worked| {
            governor.judge(load, target, here(has_worked));
            governor.share()
        };
        let (mut share, mut shares, mut missed) = (0, 0, 0);
        for second in 0..200 {
            share = judged(Load::P99(takes(share)), true);
            if second >= 20 {
                shares += share;
                missed += u32::from(takes(share) > target);
            }
        }
        // 150 would hold it exactly.
        assert!((110..=150).contains(&(shares / 180)), "{}", shares / 180);
        assert_eq!(missed, 0);

        assert_eq!(judged(Load::Idle, true), ALL, "nobody is in need of the time");
        assert_eq!(judged(Load::Unknown, true), ALL / 4, "no word, no haste");
        judged(Load::Idle, false);
        assert_eq!(
            judged(Load::P99(target / 9), false),
            ALL / 4,
            "it begins with care"
        );
        for _ in 0..100 {
            share = judged(Load::P99(Duration::from_secs(9)), true);
        }
        assert!(share >= 30, "it gets on, whatever there is");
    }

    /// An application that is at the aim with a share of 40 %, of which whiles show now more and now less.
    #[test]
    fn chance_and_a_stall_move_the_share_little_and_lasting_harm_much() {
        let target = Duration::from_millis(5);
        let mut governor = Governor::default();
        let mut judged = |times: f64| {
            let took = AIM * (0.8 + 0.5 * governor.share) * times;
            governor.judge(Load::P99(target.mul_f64(took)), target, here(true));
            governor.share()
        };
        let chance = [0.7, 1.4, 0.9, 1.1, 1.0 / 1.1, 9.0, 0.75, 1.2];
        let shares: Vec<u32> = (0..400).map(|at| judged(chance[at % chance.len()])).collect();
        for share in &shares[200..] {
            assert!((320..=440).contains(share), "{share}");
        }
        let harmed: Vec<u32> = (0..10).map(|_| judged(3.0)).collect();
        assert!(harmed.contains(&30), "{harmed:?}");
    }

    /// The mean share over so many whiles of work beside statements that take `ms` with a share, for a target of 1 ms.
    fn mean_share(governor: &mut Governor, whiles: u32, work: Work, ms: impl Fn(f64) -> f64) -> u32 {
        let chance = [0.7, 1.4, 0.9, 1.1, 1.0 / 1.1, 3.0, 0.75, 1.2, 0.8];
        let judged = |at: u32| {
            let took = ms(governor.share) * chance[at as usize % chance.len()];
            let target = Duration::from_millis(1);
            governor.judge(Load::P99(target.mul_f64(took)), target, work);
            governor.share()
        };
        (0..whiles).map(judged).sum::<u32>() / whiles
    }

    /// F451.
    #[test]
    fn work_does_not_rest_for_a_slowness_that_is_not_its_own() {
        let mut governor = Governor::default();
        let of_others = mean_share(&mut governor, 1000, here(true), |_| 3.0);
        assert!(of_others > 600, "{of_others}");
        // What it adds to that is bounded all the same: a fifth with a share of 20 %.
        let of_both = mean_share(&mut governor, 1000, here(true), |share| 3.0 + 3.0 * share);
        assert!((150..400).contains(&of_both), "{of_both}");
        // The others are done: the target can be held again, with a share of 10 %.
        let own = |share| 0.75 + 2.0 * share;
        mean_share(&mut governor, 2 * TRUSTED_WHILES, here(true), own);
        let of_its_own = mean_share(&mut governor, 500, here(true), own);
        assert!((60..150).contains(&of_its_own), "{of_its_own}");
        assert_eq!(governor.p99_anyway(), None);
    }

    /// Or each would take what the other does for given, and they would outbid each other.
    #[test]
    fn what_another_node_does_is_no_slowness_of_statements_by_themselves() {
        let mut governor = Governor::default();
        let beside_another = Work {
            is_here: true,
            hinders_elsewhere: true,
        };
        assert!(mean_share(&mut governor, 200, beside_another, |_| 3.0) < 40);
    }
}
