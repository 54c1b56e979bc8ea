//! Fault injection for tests. Faults reject requests, delay them, or drop their responses.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ilmenite_proto::errorpb;
use ilmenite_proto::ilmenitepb::{Fault, FaultKind};
use parking_lot::Mutex;

/// The upper limit on an injected delay.
const MAX_DELAY: Duration = Duration::from_secs(60);
const MAX_FAULTS: usize = 1000;

#[derive(Default)]
pub(crate) struct Faults {
    active: Mutex<Vec<ActiveFault>>,
    /// The length of `active`, so that requests can skip the mutex in the usual case of no faults.
    count: AtomicUsize,
}

struct ActiveFault {
    id: u64,
    fault: Fault,
    until: Option<Instant>,
    left: Option<u32>,
    struck: u64,
}

/// The effect of an injected fault on one request.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FaultEffect {
    Refuse(FaultKind, u64),
    Delay(Duration),
    /// The call fails without executing the request.
    Unavailable,
    /// The call fails after executing the request.
    LostReply,
}

/// The attributes of a request that faults are matched against.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FaultTarget {
    pub method: &'static str,
    pub region_id: u64,
    pub store_id: u64,
    /// Whether the request is a PD call.
    pub of_pd: bool,
}

impl ActiveFault {
    fn ended(&self, now: Instant) -> bool {
        self.left == Some(0) || self.until.is_some_and(|until| until <= now)
    }

    fn fits(&self, target: FaultTarget) -> bool {
        let f = &self.fault;
        f.of_pd == target.of_pd
            && (f.region_id == 0 || f.region_id == target.region_id)
            && (f.store_id == 0 || f.store_id == target.store_id)
            && (f.method.is_empty() || f.method == target.method)
    }
}

impl Faults {
    /// Adds a fault, or returns the reason why it is invalid.
    pub(crate) fn add(&self, id: u64, fault: Fault) -> Result<(), &'static str> {
        if fault.kind() == FaultKind::Unspecified {
            return Err("the fault kind is missing or unknown");
        }
        if fault.requests == 0 && fault.duration_ms == 0 {
            return Err("the fault would never expire; set requests or duration_ms");
        }
        if fault.of_pd && fault.kind() != FaultKind::Unavailable {
            return Err("a fault on PD must be of the kind UNAVAILABLE");
        }
        let mut active = self.active.lock();
        let now = Instant::now();
        active.retain(|a| !a.ended(now));
        if active.len() >= MAX_FAULTS {
            return Err("too many active faults");
        }
        active.push(ActiveFault {
            id,
            until: (fault.duration_ms > 0).then(|| now + Duration::from_millis(fault.duration_ms)),
            left: (fault.requests > 0).then_some(fault.requests),
            struck: 0,
            fault,
        });
        self.count.store(active.len(), Ordering::SeqCst);
        Ok(())
    }

    /// Removes the fault `id`, or all faults if `id` is 0. Returns the number of times that the removed
    /// faults were triggered.
    pub(crate) fn clear(&self, id: u64) -> u64 {
        let mut active = self.active.lock();
        let gone = |a: &ActiveFault| id == 0 || a.id == id;
        let struck = active.iter().filter(|a| gone(a)).map(|a| a.struck).sum();
        active.retain(|a| !gone(a));
        self.count.store(active.len(), Ordering::SeqCst);
        struck
    }

    pub(crate) fn strike(&self, target: FaultTarget) -> Option<FaultEffect> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let mut active = self.active.lock();
        let now = Instant::now();
        // Skip expired faults without removing them, so that `clear` can still report how often they were
        // triggered.
        let hit = active.iter_mut().find(|a| !a.ended(now) && a.fits(target))?;
        hit.struck += 1;
        if let Some(left) = &mut hit.left {
            *left -= 1;
        }
        Some(match hit.fault.kind() {
            FaultKind::Delay => FaultEffect::Delay(Duration::from_millis(hit.fault.delay_ms).min(MAX_DELAY)),
            FaultKind::Unavailable | FaultKind::Unspecified => FaultEffect::Unavailable,
            FaultKind::LostReply => FaultEffect::LostReply,
            kind => FaultEffect::Refuse(kind, hit.fault.backoff_ms),
        })
    }
}

/// Returns the region error for a fault kind. For `EPOCH_NOT_MATCH`, callers build a fuller error from the
/// current region instead.
pub(crate) fn region_error(kind: FaultKind, region_id: u64, backoff_ms: u64) -> errorpb::Error {
    let message = format!("injected fault: {}", kind.as_str_name());
    let none = errorpb::Error {
        message,
        ..Default::default()
    };
    match kind {
        FaultKind::NotLeader => errorpb::Error {
            not_leader: Some(errorpb::NotLeader {
                region_id,
                leader: None,
            }),
            ..none
        },
        FaultKind::StaleCommand => errorpb::Error {
            stale_command: Some(errorpb::StaleCommand {}),
            ..none
        },
        FaultKind::RegionNotFound => errorpb::Error {
            region_not_found: Some(errorpb::RegionNotFound { region_id }),
            ..none
        },
        FaultKind::EpochNotMatch => errorpb::Error {
            epoch_not_match: Some(errorpb::EpochNotMatch::default()),
            ..none
        },
        _ => errorpb::Error {
            server_is_busy: Some(errorpb::ServerIsBusy {
                reason: none.message.clone(),
                backoff_ms,
                ..Default::default()
            }),
            ..none
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(kind: FaultKind, requests: u32) -> Fault {
        Fault {
            kind: kind.into(),
            method: "KvGet".into(),
            requests,
            ..Default::default()
        }
    }

    fn target(method: &'static str) -> FaultTarget {
        FaultTarget {
            method,
            region_id: 1,
            store_id: 1,
            of_pd: false,
        }
    }

    #[test]
    fn fault_applies_to_matching_requests_up_to_its_count() {
        let faults = Faults::default();
        assert!(faults.add(1, fault(FaultKind::Unavailable, 0)).is_err(), "no end");
        faults.add(1, fault(FaultKind::Unavailable, 2)).unwrap();
        assert_eq!(faults.strike(target("KvScan")), None);
        for _ in 0..2 {
            assert_eq!(faults.strike(target("KvGet")), Some(FaultEffect::Unavailable));
        }
        assert_eq!(faults.strike(target("KvGet")), None);
        assert_eq!(faults.clear(1), 2);
    }

    #[test]
    fn fault_ends_on_expiry_or_when_cleared() {
        let faults = Faults::default();
        let timed = Fault {
            duration_ms: 30,
            requests: 0,
            ..fault(FaultKind::StaleCommand, 0)
        };
        faults.add(7, timed.clone()).unwrap();
        std::thread::sleep(Duration::from_millis(40));
        assert_eq!(faults.strike(target("KvGet")), None);
        faults
            .add(
                8,
                Fault {
                    duration_ms: 60_000,
                    ..timed
                },
            )
            .unwrap();
        assert_eq!(
            faults.strike(target("KvGet")),
            Some(FaultEffect::Refuse(FaultKind::StaleCommand, 0))
        );
        faults.clear(0);
        assert_eq!(faults.strike(target("KvGet")), None);
    }
}
