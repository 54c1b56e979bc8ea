//! Table-driven tests. Each line of `tests/values/*.txt` holds an expression and the result that MySQL 8.0
//! gives. The expressions are compiled and evaluated without a store or a session.
//!
//! A line has the form `expression => value`, optionally followed by ` | type` and ` | warnings` (the warning
//! codes, in order). A line without warning codes expects no warnings. The type is checked only if it is
//! given. A value with leading or trailing spaces is enclosed in single quotes. An error is written as
//! `ERROR` and its code. Lines that start with `#` are comments.
//!
//! A section header in brackets configures the lines that follow it. Each section starts from the defaults,
//! and `;;` separates several settings. The settings are:
//! - `[sql_mode = …]`, `[time_zone = …]`, `[collation = …]`, `[div_precision_increment = …]` and
//!   `[group_concat_max_len = …]`
//! - `[now = …]`, the statement time in UTC
//! - `[writes]`, which evaluates as INSERT and UPDATE do
//! - `[rows a, b = (1, 'x'); (2, 'y')]`, the input rows for aggregates
//!
//! The predefined columns `bit8`, `e`, `f`, `st`, `u8` and `y` provide types that no expression produces.
//!
//! Lines under `[known wrong]` are expected failures. If such a line starts to pass, the test fails until the
//! line is moved out of that section.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use ilmenite_types::{DateFlags, Time, TimeKind};
use jiff::tz::TimeZone;

use super::*;
use ilmenite_types::time_zone;

/// The settings under which the lines of one section are evaluated.
#[derive(Default)]
struct Section {
    options: BuildOptions,
    zone: Option<TimeZone>,
    now_micros: Option<i64>,
    group_concat_max_len: Option<u64>,
    writes: bool,
    known_wrong: bool,
    columns: Vec<(String, FieldType)>,
    rows: Vec<Vec<Datum>>,
}

impl Section {
    /// Parses a section header, given without its brackets.
    fn read(header: &str) -> Section {
        let mut section = Section {
            options: options(),
            ..Section::default()
        };
        let fixed = [
            ("bit8", sized(TypeCode::Bit, 8, 0), Datum::Bit(65)),
            (
                "e",
                members(TypeCode::Enum, &["red", "green", "blue"]),
                Datum::Enum(2),
            ),
            ("f", ty(TypeCode::Float), Datum::Float(0.1)),
            ("st", members(TypeCode::Set, &["a", "b", "c"]), Datum::Set(5)),
            ("u8", unsigned(TypeCode::Tiny), Datum::UInt(200)),
            ("y", sized(TypeCode::Year, 4, 0), Datum::Int(2024)),
        ];
        section.rows.push(Vec::new());
        for (name, ty, value) in fixed {
            section.columns.push((name.into(), ty));
            section.rows[0].push(value);
        }
        for setting in header.split(";;").map(str::trim) {
            section.set(setting);
        }
        section
    }

    fn set(&mut self, setting: &str) {
        let (key, value) = setting.split_once('=').unwrap_or((setting, ""));
        let (key, value) = (key.trim(), value.trim());
        match key {
            "defaults" => {}
            "known wrong" => self.known_wrong = true,
            "writes" => self.writes = true,
            "sql_mode" => self.options.sql_mode = SqlMode::parse(value).expect(value),
            "time_zone" => self.zone = Some(time_zone(value).expect(value)),
            "collation" => self.options.collation = Collation::by_name(value).expect(value),
            "div_precision_increment" => {
                self.options.div_precision_increment = value.parse().expect(value);
            }
            "group_concat_max_len" => self.group_concat_max_len = Some(value.parse().expect(value)),
            "now" => {
                let parsed = Time::parse(value.as_bytes(), TimeKind::DateTime, 6, DateFlags::STRICT);
                let now = parsed.expect(value).time.to_unix_micros(&TimeZone::UTC);
                self.now_micros = Some(now.expect(value));
            }
            _ => match key.strip_prefix("rows ") {
                Some(names) => self.set_rows(names, value),
                None => panic!("no such setting: {setting}"),
            },
        }
    }

    /// Sets the input rows. Each column gets the common type of its values.
    fn set_rows(&mut self, names: &str, rows: &str) {
        let built: Vec<Vec<Expr>> = rows
            .split(';')
            .map(|row| self.items(&parse_expr(row.trim()).expect(row)))
            .collect();
        let ctx = self.context();
        self.rows = built
            .iter()
            .map(|row| row.iter().map(|item| item.eval(&[], &ctx).expect(rows)).collect())
            .collect();
        self.columns = names
            .split(',')
            .enumerate()
            .map(|(at, name)| {
                let types: Vec<&FieldType> = built.iter().map(|row| row[at].field_type()).collect();
                let mut ty = ilmenite_kernel::types::common(&types);
                ty.collation = self.options.collation;
                (name.trim().to_string(), ty)
            })
            .collect();
    }

    fn items(&self, row: &Ast) -> Vec<Expr> {
        let items = match row {
            Ast::Row(items) => &items[..],
            one => std::slice::from_ref(one),
        };
        let build = |item| ExprBuilder::new(&mut NoColumns, &self.options).build(item);
        items.iter().map(|item| build(item).expect("a value")).collect()
    }

    fn context(&self) -> EvalContext {
        let known = facts();
        EvalContext::new(StatementFacts {
            sql_mode: self.options.sql_mode,
            div_precision_increment: self.options.div_precision_increment,
            now_micros: self.now_micros.unwrap_or(NOW_MICROS),
            time_zone: self.zone.clone().unwrap_or(TimeZone::UTC),
            group_concat_max_len: self.group_concat_max_len.unwrap_or(known.group_concat_max_len),
            writes: self.writes,
            ..known
        })
    }

    fn evaluate(&self, text: &str, ctx: &EvalContext) -> Result<(String, String)> {
        let mode = self.options.sql_mode;
        let lex = LexMode {
            ansi_quotes: mode.has(SqlMode::ANSI_QUOTES),
            no_backslash_escapes: mode.has(SqlMode::NO_BACKSLASH_ESCAPES),
            pipes_as_concat: mode.has(SqlMode::PIPES_AS_CONCAT),
            real_as_float: mode.has(SqlMode::REAL_AS_FLOAT),
            ..LexMode::default()
        };
        let mut table = Table {
            columns: self.columns.clone(),
            calls: Vec::new(),
        };
        let expr = ExprBuilder::new(&mut table, &self.options).build(&parse_expr_in(text, lex)?)?;
        let mut results = Vec::new();
        for call in &table.calls {
            let mut state = call.new_state();
            for row in &self.rows {
                state.update(call, row, ctx)?;
            }
            results.push(state.finish(call, ctx)?);
        }
        let expr = with_results(expr, &results);
        let value = value_of(&expr, &self.rows[0], ctx)?;
        let text = match shown(&value, expr.field_type()) {
            text if text.is_empty() || text.trim() != text => format!("'{text}'"),
            text => text,
        };
        Ok((text, type_name(expr.field_type())))
    }

    /// Evaluates an expression, and returns its value, type and warnings in the format of the test files.
    fn outcome(&self, text: &str) -> [String; 3] {
        let ctx = self.context();
        let (value, ty) = match self.evaluate(text, &ctx) {
            Ok(both) => both,
            Err(e) => (format!("ERROR {}", e.code), String::new()),
        };
        let numbers: Vec<String> = ctx.warnings.list().iter().map(|w| w.code.to_string()).collect();
        [value, ty, numbers.join(" ")]
    }
}

/// Replaces the aggregate placeholders in `expr` with their results.
fn with_results(mut expr: Expr, results: &[Datum]) -> Expr {
    if let Op::Aggregate { index, .. } = expr.op {
        return Expr::constant(results[index].clone(), expr.field_type().clone());
    }
    expr.args = expr
        .args
        .into_iter()
        .map(|arg| with_results(arg, results))
        .collect();
    expr
}

/// Formats a type as the test files write it.
fn type_name(ty: &FieldType) -> String {
    use TypeCode::*;
    let unsigned = if ty.is_unsigned() { " unsigned" } else { "" };
    let fsp = |name: &str| match ty.decimal {
        1..=6 => format!("{name}({})", ty.decimal),
        _ => name.to_string(),
    };
    let text = |name: &str, binary: &str| match ty.collation.is_binary() {
        true => format!("{binary}({})", ty.flen),
        false => format!("{name}({})", ty.flen),
    };
    match ty.tp {
        Tiny | Short | Int24 | Long | LongLong => format!("int{unsigned}"),
        Float => "float".into(),
        Double => "double".into(),
        NewDecimal => format!("decimal({},{})", ty.flen, ty.decimal),
        Date => "date".into(),
        DateTime | Timestamp => fsp("datetime"),
        TypeCode::Duration => fsp("time"),
        Year => "year".into(),
        Bit => format!("bit({})", ty.flen),
        Json => "json".into(),
        Null => "null".into(),
        Enum => "enum".into(),
        Set => "set".into(),
        TinyBlob | Blob | MediumBlob | LongBlob => "text".into(),
        _ => text("varchar", "varbinary"),
    }
}

/// Splits a line into its expression and the expected value, type and warnings.
fn split(line: &str) -> (&str, [&str; 3]) {
    let (text, given) = line.rsplit_once(" => ").unwrap_or((line, "no value given"));
    let mut parts = given.splitn(3, " |").map(str::trim);
    let mut next = || parts.next().unwrap_or("");
    (text.trim(), [next(), next(), next()])
}

/// Checks the test cases in one file, and returns their number.
fn check_file(name: &str, content: &str, failures: &mut Vec<String>) -> usize {
    let mut section = Section::read("defaults");
    let mut checked = 0;
    for (at, line) in content.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(header) = line.strip_prefix('[').and_then(|l| l.strip_suffix(']'))
            && !line.contains(" => ")
        {
            section = Section::read(header);
            continue;
        }
        checked += 1;
        let (text, [value, ty, warnings]) = split(line);
        let got = section.outcome(text);
        let holds = got[0] == value && (ty.is_empty() || got[1] == ty) && got[2] == warnings;
        if holds == section.known_wrong {
            let mut failure = format!("{name}:{}: {text}\n", at + 1);
            let _ = match section.known_wrong {
                true => write!(failure, "    holds now: {line}"),
                false => write!(
                    failure,
                    "    expected {value} | {ty} | {warnings}\n    got      {}",
                    got.join(" | ")
                ),
            };
            failures.push(failure);
        }
    }
    checked
}

#[test]
fn expressions_match_the_expected_results_in_the_value_files() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/values");
    let mut files: Vec<_> = fs::read_dir(&folder)
        .expect("the tables")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    files.sort();
    let (mut failures, mut checked) = (Vec::new(), 0);
    for file in &files {
        let name = file.file_name().expect("a name").to_string_lossy();
        let content = fs::read_to_string(file).expect("a text");
        let lines = check_file(&name, &content, &mut failures);
        assert!(lines > 0, "{name} checks nothing");
        checked += lines;
    }
    assert!(
        files.len() >= 10 && checked >= 2000,
        "only {checked} lines in {} files",
        files.len()
    );
    assert!(
        failures.is_empty(),
        "{} of {checked} lines differ:\n{}",
        failures.len(),
        failures.join("\n")
    );
}

#[test]
fn checker_reports_mismatches_and_known_wrong_lines_that_pass() {
    let failing = |content: &str| {
        let mut failures = Vec::new();
        check_file("t", content, &mut failures);
        failures.len()
    };
    assert_eq!(failing("1 + 1 => 2\n1/0 => NULL | decimal(5,4) | 1365"), 0);
    assert_eq!(failing("1 + 1 => 3"), 1);
    assert_eq!(failing("1 + 1 => 2 | double"), 1);
    assert_eq!(failing("1/0 => NULL"), 1);
    assert_eq!(failing("[known wrong]\n1 + 1 => 2\n1 + 1 => 3"), 1);
    assert_eq!(failing("[known wrong]\n1 + 1 => 3\n[defaults]\n1 + 1 => 2"), 0);
}
