//! Measures CPU utilization across the whole machine, including other processes. Utilization is available
//! only on Linux.

use std::sync::LazyLock;

/// Returns the number of CPUs that this process may use. The first result is cached, because a background
/// thread's affinity may later exclude a CPU.
pub fn count() -> usize {
    static COUNT: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    *COUNT
}

/// Measures CPU utilization since a starting point.
#[derive(Debug)]
pub struct CpuUsage(Option<CpuTicks>);

/// Clock ticks summed over all CPUs since the machine booted.
#[derive(Debug, Clone, Copy, PartialEq)]
struct CpuTicks {
    all: u64,
    idle: u64,
}

impl CpuUsage {
    pub fn start() -> CpuUsage {
        let stat = std::fs::read_to_string("/proc/stat");
        CpuUsage(stat.ok().and_then(|stat| CpuTicks::parse(&stat)))
    }

    /// Returns the CPU utilization, from 0 to 1, and starts a new measurement period.
    pub fn utilization(&mut self) -> Option<f64> {
        let before = std::mem::replace(self, CpuUsage::start()).0?;
        let now = self.0?;
        let all = now.all.checked_sub(before.all).filter(|all| *all > 0)?;
        Some(1.0 - (now.idle.saturating_sub(before.idle) as f64 / all as f64).min(1.0))
    }
}

impl CpuTicks {
    /// Parses the first line of `proc_stat(5)`: user, nice, system, idle, iowait, irq, softirq, steal.
    fn parse(stat: &str) -> Option<CpuTicks> {
        let fields = stat.strip_prefix("cpu ")?.split_whitespace().take(8);
        let ticks: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
        Some(CpuTicks {
            all: ticks.iter().sum(),
            idle: ticks.get(3..5)?.iter().sum(),
        })
    }
}

#[cfg(test)]
#[test]
fn iowait_counts_as_idle_time() {
    let stat = "cpu  10 20 30 400 50 1 2 3 7 7\ncpu0 1 2 3 4 5 6 7 8 9 9\n";
    assert_eq!(CpuTicks::parse(stat), Some(CpuTicks { all: 516, idle: 450 }));
    assert_eq!(CpuTicks::parse("cpu  1 2"), None);
    assert_eq!(CpuUsage(None).utilization(), None);
}
