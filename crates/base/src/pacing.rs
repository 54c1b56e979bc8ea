//! How much background work may do, so that statements keep to a target: judged by how long they take.
//!
//! Its share of the time is multiplied by how far they are from the target: so it finds the most that is borne, and stays near it.
//! A p99 of one while is mostly chance, so the steps get smaller while statements are now above the aim and now below it, and larger
//! while they stay on one side.
//! It begins with care, and so it goes on while nobody can tell how they fare; and it always gets on, since load may have other causes.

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
}

impl Default for Governor {
    fn default() -> Self {
        Governor {
            share: CAREFUL,
            gain: 1.0,
            had_room: None,
            remembered: 0,
        }
    }
}

impl Governor {
    /// After each while. `has_worked`: otherwise the while tells nothing of what is borne.
    pub fn judge(&mut self, load: Load, target: Duration, has_worked: bool) {
        match load {
            Load::Idle => {
                *self = Governor {
                    share: 1.0,
                    ..Governor::default()
                }
            }
            Load::P99(took) if has_worked => {
                self.steer(AIM * target.as_secs_f64() / took.as_secs_f64().max(1e-6));
                self.remembered = REMEMBERED_WHILES;
            }
            Load::P99(_) if self.remembered > 0 => self.remembered -= 1,
            Load::P99(_) => *self = Governor::default(),
            Load::Unknown => self.share = self.share.min(CAREFUL),
        }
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
        for (took, borne) in [(target * 9, 30), (target / 9, ALL)] {
            let mut governor = Governor::default();
            for _ in 0..50 {
                governor.judge(Load::P99(took), target, true);
            }
            for _ in 0..REMEMBERED_WHILES {
                governor.judge(Load::P99(target), target, false);
                assert_eq!(governor.share(), borne);
            }
            governor.judge(Load::P99(target), target, false);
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
            governor.judge(load, target, has_worked);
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
            governor.judge(Load::P99(target.mul_f64(took)), target, true);
            governor.share()
        };
        let chance = [0.7, 1.4, 0.9, 1.1, 1.0 / 1.1, 9.0, 0.75, 1.2];
        let shares: Vec<u32> = (0..400).map(|at| judged(chance[at % chance.len()])).collect();
        for share in &shares[200..] {
            assert!((320..=440).contains(share), "{share}");
        }
        let harmed: Vec<u32> = (0..10).map(|_| judged(3.0)).collect();
        assert_eq!(harmed[9], 30, "{harmed:?}");
    }
}
