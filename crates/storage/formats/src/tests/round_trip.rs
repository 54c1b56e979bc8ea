//! Property tests that write random tables in random dialects and read them back.

use jiff::tz::TimeZone;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::*;

const PIECES: [&str; 22] = [
    "a", "Zoë", "日本", " ", ",", ";", "\t", "|", "\"", "'", "\n", "\r\n", "\\", "\\n", "C:\\tmp", "NULL",
    "\\N", "0", "1,5", "=1", "#", "😀",
];

type Rows = Vec<Vec<Option<String>>>;

fn random_text(rng: &mut StdRng) -> String {
    (0..rng.random_range(0..4))
        .map(|_| *PIECES.choose(rng).unwrap())
        .collect()
}

/// The way in which a spreadsheet or another program that does not escape writes a file.
#[derive(Debug)]
struct Style {
    separator: &'static str,
    line_end: &'static str,
    quotes_all: bool,
    has_decimal_comma: bool,
    date_order: usize,
}

impl Style {
    /// Returns a random value of the given kind, and the way in which this style writes it. The values of row 0
    /// show the style's notation.
    fn value(&self, kind: &str, row: usize, rng: &mut StdRng) -> (Option<String>, String) {
        match kind {
            "" => {
                let text = random_text(rng);
                (Some(text.clone()), text)
            }
            _ if row > 0 && rng.random_bool(0.2) => (None, String::new()),
            "bool" => {
                let at = rng.random_range(0..6);
                (
                    Some((at % 2).to_string()),
                    ["0", "1", "FALSE", "True", "f", "t"][at].into(),
                )
            }
            "decimal" => {
                let number = format!(
                    "{}.{:02}",
                    rng.random_range(-9999..9999),
                    rng.random_range(0..100)
                );
                (
                    Some(number.clone()),
                    number.replace('.', if self.has_decimal_comma { "," } else { "." }),
                )
            }
            _ => {
                let (month, day) = (
                    rng.random_range(1..=12),
                    rng.random_range(if row == 0 { 13 } else { 1 }..=28),
                );
                let iso = format!("2019-{month:02}-{day:02}");
                let written = [
                    iso.clone(),
                    format!("{day:02}.{month:02}.2019"),
                    format!("{month}/{day}/2019"),
                ];
                (Some(iso), written[self.date_order].clone())
            }
        }
    }

    fn line(&self, cells: &[String], order: &[usize]) -> String {
        let cell = |at: &usize| {
            let text = &cells[*at];
            let needs_quotes =
                text.contains(self.separator) || text.contains(['"', '\n']) || text.starts_with(' ');
            match self.quotes_all || needs_quotes || ["NULL", "\\N"].contains(&&**text) {
                true => format!("\"{}\"", text.replace('"', "\"\"")),
                false => text.clone(),
            }
        };
        order.iter().map(cell).collect::<Vec<_>>().join(self.separator) + self.line_end
    }
}

/// Returns the columns of a random table, its rows, a file of them, and the file's separator.
fn random_file(rng: &mut StdRng) -> (String, Rows, Vec<u8>, &'static str) {
    let style = Style {
        separator: [",", ";", "\t", "|"].choose(rng).unwrap(),
        line_end: ["\n", "\r\n", "\r"].choose(rng).unwrap(),
        quotes_all: rng.random(),
        has_decimal_comma: rng.random(),
        date_order: rng.random_range(0..3),
    };
    let kinds =
        (0..rng.random_range(2..6)).map(|_| *["", "", "bool", "decimal", "date"].choose(rng).unwrap());
    let kinds: Vec<&str> = kinds.collect();
    let columns: String = kinds
        .iter()
        .enumerate()
        .map(|(at, kind)| format!(" field_{at}:{kind}"))
        .collect();
    let (mut order, mut text): (Vec<usize>, _) = ((0..=kinds.len()).collect(), String::new());
    if rng.random_bool(0.8) {
        order.shuffle(rng);
        text += &["", "Report\n\n", "# one\n# two, three\n"]
            .choose(rng)
            .unwrap()
            .replace('\n', style.line_end);
        let name = *["field_", "FIELD ", "Field"].choose(rng).unwrap();
        let names = std::iter::once("Id".to_owned()).chain((0..kinds.len()).map(|at| format!("{name}{at}")));
        text += &style.line(&names.collect::<Vec<_>>(), &order);
    }
    let mut rows = Rows::new();
    for row in 0..rng.random_range(1..20) {
        let values = kinds.iter().map(|kind| style.value(kind, row, rng));
        let (values, cells): (Vec<_>, Vec<_>) = [(Some(row.to_string()), row.to_string())]
            .into_iter()
            .chain(values)
            .unzip();
        text += &style.line(&cells, &order);
        text += if rng.random_bool(0.1) { style.line_end } else { "" };
        rows.push(values);
    }
    if rng.random_bool(0.3) {
        text.truncate(text.len() - style.line_end.len());
    }
    let marked = format!("\u{feff}{text}");
    let file = match rng.random_range(0..5) {
        0 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        1 => marked.into_bytes(),
        _ => text.into_bytes(),
    };
    (format!("id:int{columns}"), rows, file, style.separator)
}

/// Only backslashes, or a second separator that fits every row, can make such a file ambiguous. It must then be
/// refused or get a notice that names the option, and the option must give the right rows.
#[test]
fn random_files_without_escapes_are_read_without_options() {
    let rng = &mut StdRng::seed_from_u64(ilmenite_testkit::seed());
    let (rounds, mut ambiguous) = (ilmenite_testkit::rounds(600, 30_000), 0);
    for round in 0..rounds {
        let (columns, rows, file, separator) = random_file(rng);
        let chunk_bytes = rng.random_range(1..200);
        let read = |options: &ImportOptions| read_csv(&file, &table(&columns), options, chunk_bytes);
        let context = format!("round {round}, {columns}: {:?}", String::from_utf8_lossy(&file));
        let messages = match read(&ImportOptions::default()) {
            Ok(contents) if contents.rows == rows => continue,
            Ok(contents) => contents.notices.concat(),
            Err(error) => error.0,
        };
        let names_separator = messages.contains("fit as the separator");
        assert!(
            names_separator || messages.contains("fields_escaped_by"),
            "{messages}\n{context}"
        );
        let options = ImportOptions {
            separator: names_separator.then(|| separator.into()),
            escape: Some(String::new()),
            ..ImportOptions::default()
        };
        assert_eq!(
            read(&options).map(|contents| contents.rows),
            Ok(rows),
            "{context}"
        );
        ambiguous += 1;
    }
    assert!(ambiguous * 5 <= rounds, "{ambiguous} of {rounds}");
}

fn export(csv: &CsvDialect, rows: &Rows) -> Vec<u8> {
    let column = |name: &str| Column {
        name: name.into(),
        field_type: FieldType::new(TypeCode::Varchar),
    };
    let schema = FileSchema {
        table: "t".into(),
        names_columns: false,
        columns: ["id", "left", "right"].map(column).into(),
        zone: (TimeZone::UTC, "+00:00".into()),
    };
    let mut writer = FileWriter::new(&FileFormat::Csv(csv.clone()), None, &schema).unwrap();
    for row in rows {
        let value = |text: &Option<String>| text.clone().map_or(Datum::Null, Datum::text);
        writer.push(&row.iter().map(value).collect::<Vec<_>>()).unwrap();
    }
    writer.finish().unwrap()
}

#[test]
fn random_exports_are_read_back() {
    let rng = &mut StdRng::seed_from_u64(ilmenite_testkit::seed());
    for round in 0..ilmenite_testkit::rounds(600, 30_000) {
        let (is_rfc, is_quoted) = (rng.random_bool(0.3), rng.random_bool(0.8));
        let plain = if is_rfc {
            CsvDialect::rfc4180()
        } else {
            CsvDialect::default()
        };
        let csv = CsvDialect {
            field_end: (*[",", ";", "\t", "|"].choose(rng).unwrap()).into(),
            quote: plain.quote.filter(|_| is_rfc || is_quoted),
            header: rng.random(),
            has_byte_order_mark: rng.random(),
            ..plain
        };
        let options = ImportOptions {
            separator: csv.quote.is_none().then(|| csv.field_end.clone()),
            quote: csv.quote.is_none().then(String::new),
            escape: is_rfc.then(String::new),
            null: csv.null.clone(),
            ..ImportOptions::default()
        };
        let mut rows = Rows::new();
        for id in 0..rng.random_range(1..10) {
            let mut text = || rng.random_bool(0.9).then(|| random_text(rng));
            rows.push(vec![Some(id.to_string()), text(), text()]);
        }
        let file = export(&csv, &rows);
        let read = read_named_csv(
            "shop.t.0000000000000.csv",
            &file,
            &table("id:int left right"),
            &options,
            rng.random_range(1..200),
        );
        let context = format!("round {round}: {:?}", String::from_utf8_lossy(&file));
        assert_eq!(read.map(|contents| contents.rows), Ok(rows), "{context}");
    }
}

#[test]
fn exports_double_quotes_and_show_no_formula_to_any_reader() {
    let row = |left: &str, right: Option<&str>| {
        vec![vec![Some("1".into()), Some(left.into()), right.map(Into::into)]]
    };
    let text = |csv: CsvDialect, rows: Rows| String::from_utf8(export(&csv, &rows)).unwrap();
    assert_eq!(
        text(CsvDialect::default(), row("a\"\n\\", None)),
        "\"1\",\"a\"\"\n\\\\\",\\N\n"
    );
    assert_eq!(text(CsvDialect::rfc4180(), row("\\", None)), "\"1\",\"\\\",\r\n");
    let escaping = CsvDialect {
        escapes_formulas: true,
        ..CsvDialect::default()
    };
    assert_eq!(
        text(escaping.clone(), row("2\",=A1", Some(" =A1;@x\n-y"))),
        "\"1\",\"2\"\",=A1\",\"' =A1;'@x\n'-y\"\n"
    );
    let unquoted = CsvDialect {
        quote: None,
        ..escaping
    };
    assert_eq!(text(unquoted, row("a,=A1", None)), "1,a\\,'=A1,\\N\n");
}
