//! Finds the rules of the source's `SYSTEM` time zone. The log only says `SYSTEM`, and the source reports
//! only an ambiguous abbreviation, so the replica searches for the instants at which the UTC offset changes.

use std::fmt::Display;

use ilmenite_error::Result;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::errors::{FATAL, permanent};
use crate::source_info::{Queries, parsed, values};

/// The length of a period, about six days. No zone has changed its offset twice within that time, and 8^4
/// periods cover the range of TIMESTAMP.
const PERIOD_SECONDS: i64 = 1 << 19;
const LAST_INSTANT: i64 = i32::MAX as i64;

/// Returns the expression for the UTC offset in seconds at `instant`, which is in seconds since the epoch.
fn offset_at(instant: impl Display) -> String {
    let utc = format!("'1970-01-01 00:00:00' + INTERVAL {instant} SECOND");
    format!("TIMESTAMPDIFF(SECOND, {utc}, CONVERT_TZ({utc}, '+00:00', 'SYSTEM'))")
}

async fn offsets_at(conn: &mut dyn Queries, instants: &[i64]) -> Result<Vec<i32>> {
    let columns: Vec<String> = instants.iter().map(offset_at).collect();
    let row = conn.first_row(&format!("SELECT {}", columns.join(", "))).await?;
    let offset = |at: usize| parsed(row.get(at).map_or("", String::as_str), "time zone offset");
    (0..instants.len()).map(offset).collect()
}

/// Returns the first and last instant of each period in which the offset changes.
async fn changing_periods(conn: &mut dyn Queries) -> Result<Vec<(i64, i64)>> {
    let digits: Vec<String> = (0..8).map(|digit| format!("SELECT {digit} n")).collect();
    let digits = digits.join(" UNION ALL ");
    // CONVERT_TZ leaves a value outside the range of TIMESTAMP unchanged.
    let first = offset_at(format!("GREATEST(n * {PERIOD_SECONDS}, 1)"));
    let last = offset_at(format!("LEAST((n + 1) * {PERIOD_SECONDS}, {LAST_INSTANT})"));
    let query = format!(
        "SELECT COUNT(*), GROUP_CONCAT(n ORDER BY n) FROM (SELECT ((a.n * 8 + b.n) * 8 + c.n) * 8 + d.n n \
         FROM ({digits}) a, ({digits}) b, ({digits}) c, ({digits}) d) periods WHERE {first} <> {last}"
    );
    conn.first_row("SET group_concat_max_len = 1048576, sql_big_selects = 1")
        .await?;
    let [count, numbers] = values(conn, &query).await?;
    let mut periods = Vec::new();
    for number in numbers.split_terminator(',') {
        let start = i64::from(parsed::<u16>(number, "time zone period")?) * PERIOD_SECONDS;
        periods.push((start.max(1), (start + PERIOD_SECONDS).min(LAST_INSTANT)));
    }
    match count == periods.len().to_string() {
        true => Ok(periods),
        false => Err(permanent(
            FATAL,
            "the source listed only some changes of its time zone",
        )),
    }
}

/// Returns the zone as a value of `time_zone`, with every offset that it has in the range of TIMESTAMP.
pub(crate) async fn read(conn: &mut dyn Queries) -> Result<String> {
    let mut periods = changing_periods(conn).await?;
    let mut instants = vec![1];
    instants.extend(periods.iter().map(|(_, last)| *last));
    // The offset with the same index as a period applies before its change, and the next one after it.
    let offsets = offsets_at(conn, &instants).await?;
    while periods.iter().any(|(before, after)| after - before > 1) {
        let middles: Vec<i64> = periods
            .iter()
            .map(|(before, after)| (before + after) / 2)
            .collect();
        let found = offsets_at(conn, &middles).await?;
        for (at, (before, after)) in periods.iter_mut().enumerate() {
            match found[at] == offsets[at] {
                true => *before = middles[at],
                false => *after = middles[at],
            }
        }
    }
    let changes = periods
        .iter()
        .map(|(_, instant)| *instant)
        .zip(offsets[1..].iter().copied());
    Ok(describe(offsets[0], &changes.collect::<Vec<_>>()))
}

/// Returns each instant in the range of TIMESTAMP at which the zone's offset changes, with the new offset.
pub(crate) fn offset_changes(zone: &TimeZone) -> impl Iterator<Item = (i64, i32)> {
    let mut last = zone.to_offset(Timestamp::UNIX_EPOCH).seconds();
    // The limit is needed because jiff repeats the last transition of some zones endlessly.
    let changes = zone.following(Timestamp::UNIX_EPOCH).take(1000);
    changes
        .map(|change| (change.timestamp().as_second(), change.offset().seconds()))
        .take_while(|(instant, _)| *instant <= LAST_INSTANT)
        .filter(move |(_, offset)| std::mem::replace(&mut last, *offset) != *offset)
}

/// Returns the value of `time_zone` for a zone whose offset is `first` at the epoch. It prefers a short
/// value, because every commit of the applier stores it.
fn describe(first: i32, changes: &[(i64, i32)]) -> String {
    if changes.is_empty() && first % 60 == 0 {
        let (sign, minutes) = (if first < 0 { '-' } else { '+' }, first.abs() / 60);
        return format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60);
    }
    let is_same = |zone: TimeZone| {
        zone.to_offset(Timestamp::UNIX_EPOCH).seconds() == first
            && offset_changes(&zone).eq(changes.iter().copied())
    };
    let mut names: Vec<String> = jiff::tz::db().available().map(|name| name.to_string()).collect();
    // Many zones have the same rules, and a cut-over shows the name to clients, so familiar ones come first.
    let own = TimeZone::system();
    names.sort_by_key(|name| {
        (
            own.iana_name() != Some(name),
            !["America/", "Asia/", "Australia/", "Europe/"]
                .iter()
                .any(|area| name.starts_with(area)),
        )
    });
    let name = names
        .into_iter()
        .find(|name| TimeZone::get(name).is_ok_and(is_same));
    name.unwrap_or_else(|| {
        let changes = changes
            .iter()
            .map(|(instant, offset)| format!(",{instant}:{offset}"));
        format!("SYSTEM[{first}{}]", changes.collect::<Vec<_>>().concat())
    })
}

#[cfg(test)]
mod tests {
    use futures::future::BoxFuture;
    use ilmenite_types::time_zone;

    use super::*;

    /// A source with this system time zone.
    struct Source(TimeZone);

    fn offset(zone: &TimeZone, instant: i64) -> i32 {
        zone.to_offset(Timestamp::from_second(instant).unwrap()).seconds()
    }

    impl Queries for Source {
        fn first_row<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Vec<String>>> {
            let row = if sql.starts_with("SELECT COUNT") {
                let at = |number: i64| offset(&self.0, (number * PERIOD_SECONDS).clamp(1, LAST_INSTANT));
                let changing = (0..4096).filter(|number| at(*number) != at(number + 1));
                let numbers: Vec<String> = changing.map(|number| number.to_string()).collect();
                vec![numbers.len().to_string(), numbers.join(",")]
            } else {
                let instants = sql.split(' ').filter_map(|word| word.parse().ok()).step_by(2);
                instants.map(|at| offset(&self.0, at).to_string()).collect()
            };
            Box::pin(async { Ok(row) })
        }
    }

    #[tokio::test]
    async fn every_change_of_the_offset_is_found_to_the_second() {
        assert_eq!(read(&mut Source(TimeZone::UTC)).await.unwrap(), "+00:00");
        let named = ["Europe/Berlin", "America/Boa_Vista", "Africa/Monrovia"];
        let named = named.map(|name| TimeZone::get(name).unwrap());
        let unnamed = TimeZone::posix("AAA-3:30BBB,M4.2.3/1,M9.1.5/4").unwrap();
        for zone in named.into_iter().chain([unnamed]) {
            let text = read(&mut Source(zone.clone())).await.unwrap();
            assert_eq!(text.starts_with("SYSTEM["), zone.iana_name().is_none(), "{text}");
            let found = time_zone(&text).unwrap();
            let changes = zone.following(Timestamp::UNIX_EPOCH).take(1000);
            let changes = changes.map(|change| change.timestamp().as_second());
            for at in changes
                .take_while(|at| *at < LAST_INSTANT)
                .flat_map(|at| [at - 1, at])
            {
                assert_eq!(offset(&found, at), offset(&zone, at), "{zone:?} at {at}");
            }
        }
    }
}
