//! Throttles background work so that the p99 statement latency stays below a target.
//!
//! After each measurement interval, the share of time given to background work is multiplied by the ratio of
//! the desired p99 to the measured p99. The share thus converges on the highest value that statements
//! tolerate. One interval's p99 is noisy, so the steps shrink while the latency oscillates around the
//! setpoint, and grow while it stays on one side.
//!
//! The share starts low, and stays low while the latency is unknown. It never reaches zero, because high
//! latency may have other causes. If statements miss the target even with almost no background work,
//! throttling cannot help them. The goal is then to keep their latency only slightly above that baseline.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The share of time for unthrottled background work: all of the time, in thousandths.
pub const FULL_SHARE: u32 = 1000;
const MIN_SHARE: f64 = 0.03;
const INITIAL_SHARE: f64 = 0.25;
/// The p99 latency that the throttle controller aims for (its setpoint), as a fraction of the latency target.
/// It is below 1 because the latency exceeds the setpoint in half of the measurement intervals.
const SETPOINT_FRACTION: f64 = 0.95;
/// The minimum and maximum factors by which background work's share of time changes from one measurement
/// interval to the next.
const MIN_STEP_FACTOR: f64 = 0.5;
const MAX_STEP_FACTOR: f64 = 1.25;
/// The throttle controller's minimum gain, which is the fraction of a full adjustment step that it applies.
const MIN_GAIN: f64 = 0.1;
/// The factors by which the throttle controller multiplies its gain after a measurement interval. They apply
/// if the latency is on the same side of the setpoint as in the previous interval (`GAIN_FACTOR_SAME_SIDE`),
/// is again above the setpoint and by a wide margin (`GAIN_FACTOR_FAR_ABOVE`), or has crossed the setpoint
/// (`GAIN_FACTOR_CROSSED`).
const GAIN_FACTOR_SAME_SIDE: f64 = 1.2;
const GAIN_FACTOR_FAR_ABOVE: f64 = 2.0;
const GAIN_FACTOR_CROSSED: f64 = 0.5;

/// The number of measurement intervals without background work for which the controller remembers the share
/// of time that it last allowed that work. Such gaps occur while the work waits for the disk, for its next
/// step, or in a long sleep.
const SHARE_RETENTION_INTERVALS: u32 = 8;

/// The share of time at or below which background work is assumed not to affect statement latency.
const NEGLIGIBLE_SHARE: f64 = 2.0 * MIN_SHARE;
/// The minimum and maximum number of recent measurement intervals used to estimate the baseline latency. Only
/// intervals in which background work did not affect statements count.
const MIN_BASELINE_SAMPLES: usize = 5;
const MAX_BASELINE_SAMPLES: usize = 9;
/// The number of measurement intervals with background work after which the baseline latency (the latency
/// without that work) is measured again, because the cause of a high baseline may have gone away.
const BASELINE_EXPIRY_INTERVALS: u32 = 120;
/// The factor by which background work may slow down statements that would miss the latency target even
/// without that work.
const TOLERATED_SLOWDOWN: f64 = 1.2;

/// The number of histogram buckets per doubling of the latency in microseconds, which gives a resolution of
/// 1/16.
const BUCKETS_PER_DOUBLING: usize = 16;
const BUCKETS: usize = BUCKETS_PER_DOUBLING * 28;

static LATENCY_COUNTS: [AtomicU32; BUCKETS] = [const { AtomicU32::new(0) }; BUCKETS];

/// Records the latency of one statement.
#[inline]
pub fn record_latency(time: Duration) {
    LATENCY_COUNTS[bucket_index(time)].fetch_add(1, Ordering::Relaxed);
}

fn bucket_index(time: Duration) -> usize {
    let micros = time
        .as_micros()
        .clamp(BUCKETS_PER_DOUBLING as u128, u128::from(u32::MAX)) as usize;
    let doublings = (micros / BUCKETS_PER_DOUBLING).ilog2() as usize;
    doublings * BUCKETS_PER_DOUBLING + (micros >> doublings) % BUCKETS_PER_DOUBLING
}

/// Returns the exclusive upper bound of the latencies in histogram bucket `bucket`.
fn bucket_upper_bound(bucket: usize) -> Duration {
    Duration::from_micros(
        ((BUCKETS_PER_DOUBLING + 1 + bucket % BUCKETS_PER_DOUBLING) as u64)
            << (bucket / BUCKETS_PER_DOUBLING),
    )
}

/// A histogram of this process's statement latencies over an interval.
#[derive(Debug, Clone)]
pub struct LatencyHistogram([u64; BUCKETS]);

impl Default for LatencyHistogram {
    fn default() -> Self {
        LatencyHistogram([0; BUCKETS])
    }
}

impl LatencyHistogram {
    /// Adds the latencies recorded since the previous call. The call drains the global histogram, so there
    /// must be only one caller.
    pub fn gather(&mut self) {
        for (sum, recorded) in self.0.iter_mut().zip(&LATENCY_COUNTS) {
            *sum += u64::from(recorded.swap(0, Ordering::Relaxed));
        }
    }

    pub fn statements(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns the 99th percentile latency, or zero if there were no statements.
    pub fn p99(&self) -> Duration {
        let mut longer = self.statements() / 100;
        for (bucket, count) in self.0.iter().enumerate().rev() {
            if *count > longer {
                return bucket_upper_bound(bucket);
            }
            longer -= count;
        }
        Duration::ZERO
    }
}

/// The statement load observed in one interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatementLoad {
    /// Almost no statements are arriving.
    Idle,
    P99(Duration),
    /// The statement latency is unknown.
    Unknown,
}

/// The background work that ran concurrently with statements during one interval.
#[derive(Debug, Clone, Copy)]
pub struct BackgroundActivity {
    /// Whether this node did any background work in the measurement interval. If it did none, the measured
    /// latency does not show how much background work statements tolerate.
    pub is_local: bool,
    /// Whether another node did enough background work to affect statement latency.
    pub affects_latency_elsewhere: bool,
}

/// Estimates the baseline p99 latency, which statements have when no background work interferes.
#[derive(Debug, Clone, Default)]
struct BaselineLatency {
    /// The p99 latencies of recent measurement intervals in which background work did not affect statements,
    /// newest first.
    p99s: VecDeque<Duration>,
    age_intervals: u32,
}

impl BaselineLatency {
    /// Records one interval. `p99` is `None` if background work interfered with statements during the
    /// interval.
    fn record(&mut self, p99: Option<Duration>) {
        match p99 {
            Some(p99) => {
                self.p99s.push_front(p99);
                self.p99s.truncate(MAX_BASELINE_SAMPLES);
                self.age_intervals = 0;
            }
            None if self.age_intervals < BASELINE_EXPIRY_INTERVALS => self.age_intervals += 1,
            None => self.p99s.clear(),
        }
    }

    fn p99(&self) -> Option<Duration> {
        let mut p99s = Vec::from(self.p99s.clone());
        p99s.sort_unstable();
        (p99s.len() >= MIN_BASELINE_SAMPLES).then(|| p99s[p99s.len() / 2])
    }
}

/// A feedback controller that computes the share of time that background work may use.
#[derive(Debug, Clone)]
pub struct ThrottleController {
    share: f64,
    /// The controller's gain: the fraction of a full adjustment that it applies to background work's share of
    /// time.
    gain: f64,
    /// Whether the p99 latency was below the controller's setpoint in the last measurement interval that had
    /// background work.
    was_below_setpoint: Option<bool>,
    /// The number of further measurement intervals without background work before the controller resets that
    /// work's share of time.
    retention_left: u32,
    baseline: BaselineLatency,
    /// The p99 latency that statements have without background work, if it exceeds the latency target.
    baseline_over_target: Option<Duration>,
    /// Background work's share of time when statements were last known to miss the latency target even
    /// without that work.
    share_when_over_target: f64,
}

impl Default for ThrottleController {
    fn default() -> Self {
        ThrottleController {
            share: INITIAL_SHARE,
            gain: 1.0,
            was_below_setpoint: None,
            retention_left: 0,
            baseline: BaselineLatency::default(),
            baseline_over_target: None,
            share_when_over_target: INITIAL_SHARE,
        }
    }
}

impl ThrottleController {
    /// Updates the share of time that background work may use, from the measurements of one interval.
    pub fn update(&mut self, load: StatementLoad, target: Duration, work: BackgroundActivity) {
        match load {
            StatementLoad::Idle => {
                *self = ThrottleController {
                    share: 1.0,
                    ..ThrottleController::default()
                }
            }
            StatementLoad::P99(latency) => self.update_from_p99(latency, target, work),
            StatementLoad::Unknown => self.share = self.share.min(INITIAL_SHARE),
        }
    }

    fn update_from_p99(&mut self, latency: Duration, target: Duration, work: BackgroundActivity) {
        let is_affected = work.affects_latency_elsewhere || (work.is_local && self.affects_latency());
        self.baseline.record((!is_affected).then_some(latency));
        let before = std::mem::replace(
            &mut self.baseline_over_target,
            self.baseline.p99().filter(|p99| *p99 > target),
        );
        let throttling_was_futile =
            self.baseline_over_target.is_some() && before.is_none() && !self.affects_latency();
        if !work.is_local && self.retention_left == 0 {
            self.reset_to(INITIAL_SHARE);
        } else if throttling_was_futile {
            self.reset_to(self.share_when_over_target.max(INITIAL_SHARE));
        } else if work.is_local {
            let setpoint = self
                .baseline_over_target
                .map_or(target.mul_f64(SETPOINT_FRACTION), |p99| {
                    p99.mul_f64(TOLERATED_SLOWDOWN)
                });
            self.adjust_share(setpoint.as_secs_f64() / latency.as_secs_f64().max(1e-6));
        }
        if self.baseline_over_target.is_some() {
            self.share_when_over_target = self.share;
        }
        self.retention_left = match work.is_local {
            true => SHARE_RETENTION_INTERVALS,
            false => self.retention_left.saturating_sub(1),
        };
    }

    fn reset_to(&mut self, share: f64) {
        (self.share, self.gain, self.was_below_setpoint) = (share, 1.0, None);
    }

    /// Returns whether background work's current share of time is high enough to affect statement latency.
    pub fn affects_latency(&self) -> bool {
        self.share > NEGLIGIBLE_SHARE
    }

    /// Returns the p99 latency of statements without any background work, if that baseline exceeds the
    /// target.
    pub fn baseline_p99(&self) -> Option<Duration> {
        self.baseline_over_target
    }

    /// Adjusts background work's share of time. `headroom` is the desired p99 latency divided by the measured
    /// one.
    fn adjust_share(&mut self, headroom: f64) {
        let is_below_setpoint = headroom > 1.0;
        let change = match self.was_below_setpoint.replace(is_below_setpoint) == Some(!is_below_setpoint) {
            true => GAIN_FACTOR_CROSSED,
            false if headroom < MIN_STEP_FACTOR => GAIN_FACTOR_FAR_ABOVE,
            false => GAIN_FACTOR_SAME_SIDE,
        };
        self.gain = (self.gain * change).clamp(MIN_GAIN, 1.0);
        // Until the controller's gain reaches 1, background work's share of time falls no faster than it can
        // rise. Otherwise noise in the measured latency would be enough to drive the share down.
        let min_factor = if self.gain < 1.0 {
            1.0 / MAX_STEP_FACTOR
        } else {
            MIN_STEP_FACTOR
        };
        self.share =
            (self.share * headroom.clamp(min_factor, MAX_STEP_FACTOR).powf(self.gain)).clamp(MIN_SHARE, 1.0);
    }

    /// Returns the share of time that background work may use, in thousandths.
    pub fn share(&self) -> u32 {
        (self.share * f64::from(FULL_SHARE)).round() as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn here(is_here: bool) -> BackgroundActivity {
        BackgroundActivity {
            is_local: is_here,
            affects_latency_elsewhere: false,
        }
    }

    #[test]
    fn the_latency_histogram_has_a_resolution_of_one_sixteenth() {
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
            let bound = bucket_upper_bound(bucket_index(time));
            assert!(
                bound > time && bound <= time * 17 / 16 + Duration::from_micros(17),
                "{time:?}, {bound:?}"
            );
        }
        let mut of = LatencyHistogram::default();
        assert_eq!(of.p99(), Duration::ZERO);
        of.0[bucket_index(Duration::from_millis(1))] = 980;
        of.0[bucket_index(Duration::from_millis(50))] = 20;
        assert!(of.p99() >= Duration::from_millis(50), "{:?}", of.p99());
        of.0[bucket_index(Duration::from_millis(1))] = 9_980;
        assert!(of.p99() < Duration::from_millis(2), "{:?}", of.p99());
    }

    #[test]
    fn the_learned_share_survives_a_short_gap_in_background_work() {
        let target = Duration::from_millis(5);
        for (took, whiles, borne) in [(target * 9, 4, 30), (target / 9, 50, FULL_SHARE)] {
            let mut governor = ThrottleController::default();
            for _ in 0..whiles {
                governor.update(StatementLoad::P99(took), target, here(true));
            }
            for _ in 0..SHARE_RETENTION_INTERVALS {
                governor.update(StatementLoad::P99(target / 2), target, here(false));
                assert_eq!(governor.share(), borne);
            }
            governor.update(StatementLoad::P99(target / 2), target, here(false));
            assert_eq!(
                governor.share(),
                FULL_SHARE / 4,
                "the next build begins with care"
            );
        }
    }

    /// Simulates two workloads. The first takes 2 ms and slows down as background work increases. The second
    /// is slow regardless of background work, which must still make progress.
    #[test]
    fn the_latency_target_is_met_and_background_work_progresses() {
        let target = Duration::from_millis(5);
        let takes = |share: u32| Duration::from_micros(2_000 + 20 * u64::from(share));
        let mut governor = ThrottleController::default();
        let mut judged = |load, has_worked| {
            governor.update(load, target, here(has_worked));
            governor.share()
        };
        let (mut share, mut shares, mut missed) = (0, 0, 0);
        for second in 0..200 {
            share = judged(StatementLoad::P99(takes(share)), true);
            if second >= 20 {
                shares += share;
                missed += u32::from(takes(share) > target);
            }
        }
        // Giving background work 150 thousandths of the time would meet the latency target exactly.
        assert!((110..=150).contains(&(shares / 180)), "{}", shares / 180);
        assert_eq!(missed, 0);

        assert_eq!(
            judged(StatementLoad::Idle, true),
            FULL_SHARE,
            "nobody is in need of the time"
        );
        assert_eq!(
            judged(StatementLoad::Unknown, true),
            FULL_SHARE / 4,
            "no word, no haste"
        );
        judged(StatementLoad::Idle, false);
        assert_eq!(
            judged(StatementLoad::P99(target / 9), false),
            FULL_SHARE / 4,
            "it begins with care"
        );
        for _ in 0..100 {
            share = judged(StatementLoad::P99(Duration::from_secs(9)), true);
        }
        assert!(share >= 30, "it gets on, whatever there is");
    }

    /// Simulates statements whose noisy latency reaches the controller's setpoint when background work gets
    /// 40 % of the time.
    #[test]
    fn the_share_ignores_noise_but_reacts_to_sustained_high_latency() {
        let target = Duration::from_millis(5);
        let mut governor = ThrottleController::default();
        let mut judged = |times: f64| {
            let took = SETPOINT_FRACTION * (0.8 + 0.5 * governor.share) * times;
            governor.update(StatementLoad::P99(target.mul_f64(took)), target, here(true));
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

    /// Returns background work's mean share of time over `whiles` measurement intervals, with a latency
    /// target of 1 ms. `ms` maps a share to the statement latency in milliseconds.
    fn mean_share(
        governor: &mut ThrottleController,
        whiles: u32,
        work: BackgroundActivity,
        ms: impl Fn(f64) -> f64,
    ) -> u32 {
        let chance = [0.7, 1.4, 0.9, 1.1, 1.0 / 1.1, 3.0, 0.75, 1.2, 0.8];
        let judged = |at: u32| {
            let took = ms(governor.share) * chance[at as usize % chance.len()];
            let target = Duration::from_millis(1);
            governor.update(StatementLoad::P99(target.mul_f64(took)), target, work);
            governor.share()
        };
        (0..whiles).map(judged).sum::<u32>() / whiles
    }

    /// Background work must not stay throttled to its minimum when something else makes statements slow.
    #[test]
    fn work_is_not_throttled_for_latency_that_it_does_not_cause() {
        let mut governor = ThrottleController::default();
        let of_others = mean_share(&mut governor, 1000, here(true), |_| 3.0);
        assert!(of_others > 600, "{of_others}");
        // Background work may still slow down statements by only 20 %. In this workload, that limit is
        // reached when the work gets 20 % of the time.
        let of_both = mean_share(&mut governor, 1000, here(true), |share| 3.0 + 3.0 * share);
        assert!((150..400).contains(&of_both), "{of_both}");
        // The external load has ended, so the latency target can be met again by giving background work 10 %
        // of the time.
        let own = |share| 0.75 + 2.0 * share;
        mean_share(&mut governor, 2 * BASELINE_EXPIRY_INTERVALS, here(true), own);
        let of_its_own = mean_share(&mut governor, 500, here(true), own);
        assert!((60..150).contains(&of_its_own), "{of_its_own}");
        assert_eq!(governor.baseline_p99(), None);
    }

    /// Latency caused by another node's background work must not count as the baseline (the latency without
    /// background work). Otherwise both nodes would tolerate that latency and keep raising their own share of
    /// background work.
    #[test]
    fn work_on_another_node_does_not_count_as_baseline_latency() {
        let mut governor = ThrottleController::default();
        let beside_another = BackgroundActivity {
            is_local: true,
            affects_latency_elsewhere: true,
        };
        assert!(mean_share(&mut governor, 200, beside_another, |_| 3.0) < 40);
    }
}
