//! Generates a table of dates and times, and expressions over it with every interval unit and format
//! specifier. Most values are near a month end, a year end or a daylight saving transition.

use super::{Dialect, GeneratedQuery, SqlGenerator};
use crate::time_zones::{self, ZONES};
use crate::tree::{Kind, Tree};

const ROWS: usize = 14;
const SIMPLE_UNITS: &[&str] = &[
    "MICROSECOND",
    "SECOND",
    "MINUTE",
    "HOUR",
    "DAY",
    "WEEK",
    "MONTH",
    "QUARTER",
    "YEAR",
];
const COMPOSITE_UNITS: &[&str] = &[
    "SECOND_MICROSECOND",
    "MINUTE_MICROSECOND",
    "MINUTE_SECOND",
    "HOUR_MICROSECOND",
    "HOUR_SECOND",
    "HOUR_MINUTE",
    "DAY_MICROSECOND",
    "DAY_SECOND",
    "DAY_MINUTE",
    "DAY_HOUR",
    "YEAR_MONTH",
];
const SPECIFIERS: &str = "abcDdefHhIijklMmprSsTUuVvWwXxYy%";
/// The STR_TO_DATE formats that fully specify a date. `TIME_FORMATS` lists the formats for the time part.
const DATE_FORMATS: &[&str] = &[
    "%Y-%m-%d",
    "%Y%m%d",
    "%e.%c.%Y",
    "%d %b %y",
    "%W, %M %D %Y",
    "%Y %j",
    "%X %V %W",
    "%x-%v-%a",
    "%Y %U %w",
    "%Y %u %w",
];
const TIME_FORMATS: &[&str] = &[
    "",
    " %T",
    " %r",
    " %H%i%s",
    " %k:%i",
    " %l:%i:%S %p",
    " %T.%f",
    " %h %p",
];

/// The expression templates, with these placeholders:
/// - `$m`: a date or datetime
/// - `$s`: a datetime for which all servers have time zone rules
/// - `$t`: a time
/// - `$x`: any of the above
/// - `$u`: a simple interval unit
/// - `$c`: any interval unit
/// - `$i`: an interval
/// - `$f`: a format string
/// - `$d`: a format string whose output can be parsed back
/// - `$z`: a time zone
/// - `$w`: a week mode
const FORMS: &[&str] = &[
    "DATE_ADD($x, $i)",
    "DATE_SUB($x, $i)",
    "$x + $i",
    "EXTRACT($c FROM $x)",
    "TIMESTAMPADD($u, n, $m)",
    "TIMESTAMPDIFF($u, $m, $m)",
    "DATE_FORMAT($m, '$f')",
    "TIME_FORMAT($t, '$f')",
    "STR_TO_DATE(DATE_FORMAT($m, '$d'), '$d')",
    "WEEK($m, $w), YEARWEEK($m, $w), WEEKOFYEAR($m)",
    "LAST_DAY($m), DAYOFYEAR($m), DAYNAME($m), QUARTER($m)",
    "TO_DAYS($m), TO_SECONDS($m), FROM_DAYS(TO_DAYS($m) + n), DATEDIFF($m, $m)",
    "ADDTIME($x, $t), SUBTIME($x, $t)",
    "TIMEDIFF($t, $t), TIMEDIFF(dt, ts), TIMESTAMP($m, $t)",
    "TIME_TO_SEC($x), SEC_TO_TIME(TIME_TO_SEC($t) + n)",
    "MAKEDATE(YEAR($m), n), MAKETIME(n, MINUTE($x), SECOND($x))",
    "CAST($m AS DATETIME), CAST($m AS DATETIME(2)), CAST($x AS TIME), CAST($m AS DATE)",
    "CONVERT_TZ($s, '$z', '$z')",
    "UNIX_TIMESTAMP($s), FROM_UNIXTIME(UNIX_TIMESTAMP($s) + n)",
    "$s < $s, $s = $s, ts",
];

impl SqlGenerator {
    /// Generates the statements that create and populate the table.
    pub(crate) fn times_table(&mut self) -> [Tree; 2] {
        let [dt, ts, t] = [(); 3].map(|()| *self.chance.pick(&[0, 0, 3, 6]));
        let create = format!(
            "CREATE TABLE times (d DATE, dt DATETIME({dt}), near DATETIME, ts TIMESTAMP({ts}) NULL, t TIME({t}), s VARCHAR(30), n INT)"
        );
        let rows = (0..ROWS).map(|_| {
            let sign = *self.chance.pick(&["", "", "-"]);
            let hours = *self.chance.pick(&[0, 1, 11, 12, 23, 24, 100, 838]);
            let time = format!("{sign}{hours}{}", &self.clock()[2..]);
            let moments = [(); 2].map(|()| format!("{} {}", self.date(), self.clock()));
            let [near, stamp] = [(); 2].map(|()| time_zones::near_a_change(&mut self.chance));
            let (date, number) = (self.date(), self.amount());
            Tree::text(format!(
                "('{date}', '{}', '{near}', '{stamp}', '{time}', '{}', {number})",
                moments[0], moments[1]
            ))
        });
        let rows = Tree::list(rows.collect(), ", ", 1);
        [
            Tree::text(create),
            Tree::fixed("INSERT IGNORE INTO times VALUES {}", vec![rows]),
        ]
    }

    fn date(&mut self) -> String {
        let year = match self.chance.below(10) {
            0 => *self.chance.pick(&[1000, 1582, 1900, 2000, 2100, 9999]),
            1 => self.chance.between(1000, 9999),
            _ => self.chance.between(1965, 2075),
        };
        let (month, day) = match self.chance.below(4) {
            0 => (1, self.chance.between(1, 7)),
            1 => (12, self.chance.between(25, 31)),
            2 => *self
                .chance
                .pick(&[(1, 31), (2, 28), (3, 1), (3, 31), (8, 31), (11, 30)]),
            _ => (self.chance.between(1, 12), self.chance.between(1, 28)),
        };
        let day = day + usize::from((month, day) == (2, 28) && year % 4 == 0 && year % 100 != 0);
        format!("{year}-{month:02}-{day:02}")
    }

    fn clock(&mut self) -> String {
        let fraction = *self
            .chance
            .pick(&["", "", ".5", ".001", ".123456", ".9995", ".999999"]);
        match self.chance.below(4) {
            0 => format!(
                "{}{fraction}",
                self.chance.pick(&["00:00:00", "12:00:00", "23:59:59"])
            ),
            _ => {
                let [hour, minute, second] = [24, 60, 60].map(|end| self.chance.below(end));
                format!("{hour:02}:{minute:02}:{second:02}{fraction}")
            }
        }
    }

    fn amount(&mut self) -> i64 {
        let end = *self.chance.pick(&[3, 15, 70, 400, 100_000]);
        self.chance.below(end) as i64 * self.chance.pick(&[1, 1, -1])
    }

    fn interval(&mut self) -> String {
        if self.chance.percent(50) {
            let amount = match self.chance.below(4) {
                0 => "n".to_owned(),
                1 => format!("{}.5", self.amount()),
                _ => self.amount().to_string(),
            };
            return format!("INTERVAL {amount} {}", self.chance.pick(SIMPLE_UNITS));
        }
        let mut parts = self.amount().to_string();
        for _ in 0..self.chance.below(4) {
            parts += &format!(
                "{}{}",
                self.chance.pick(&[":", " ", "-", "."]),
                self.amount().abs()
            );
        }
        format!("INTERVAL '{parts}' {}", self.chance.pick(COMPOSITE_UNITS))
    }

    pub(crate) fn call_of_times(&mut self) -> GeneratedQuery {
        let mut pieces = self.chance.pick(FORMS).split('$');
        let mut text = pieces.next().unwrap_or_default().to_owned();
        let readable = format!(
            "{}{}",
            self.chance.pick(DATE_FORMATS),
            self.chance.pick(TIME_FORMATS)
        );
        // Leave out the TIME column for MariaDB, which treats a time passed as a date as an invalid date.
        let any = &["d", "dt", "ts", "s", "t"][..5 - usize::from(self.dialect == Dialect::MariaDb)];
        for piece in pieces {
            let (letter, rest) = piece.split_at(1);
            text += &match letter {
                "m" => self.chance.pick(&any[..4]).to_string(),
                "s" => self.chance.pick(&["near", "ts"]).to_string(),
                "t" => self.chance.pick(&["t", "t", "TIME(dt)"]).to_string(),
                "x" => self.chance.pick(any).to_string(),
                "c" if self.chance.percent(55) => self.chance.pick(COMPOSITE_UNITS).to_string(),
                "c" | "u" => self.chance.pick(SIMPLE_UNITS).to_string(),
                "i" => self.interval(),
                "f" => {
                    let letters: Vec<char> = SPECIFIERS.chars().collect();
                    (0..3)
                        .map(|_| format!("%{} ", self.chance.pick(&letters)))
                        .collect()
                }
                "d" => readable.clone(),
                "z" => self
                    .chance
                    .pick(&[ZONES, &["+00:00", "-09:30"]].concat())
                    .to_string(),
                _ => self.chance.below(8).to_string(),
            };
            text += rest;
        }
        GeneratedQuery::of(
            Tree::form(Kind::Query, "SELECT {} FROM times", vec![calls_in(&text)]),
            false,
        )
    }
}

/// Splits a select list at its top-level commas, so that the reducer can remove each item separately.
fn calls_in(text: &str) -> Tree {
    let mut depth = 0;
    let calls = text.split(|letter| {
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        letter == ',' && depth == 0
    });
    Tree::list(calls.map(|call| Tree::text(call.trim())).collect(), ", ", 1)
}
