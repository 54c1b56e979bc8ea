//! Generates a script that writes through triggers and routines to a table with FULLTEXT indexes, while it
//! creates and drops them. A trigger that fires again further down the chain adds rows to the table `audit`.

use crate::rng::OracleRng;

const STEPS: usize = 40;
const WORDS: [&str; 5] = ["apple", "pepper", "café", "melon", "walnut"];
const TABLES: [&str; 3] = [
    "CREATE TABLE doc (id int PRIMARY KEY, title varchar(60), body text, n int, FULLTEXT title (title)) \
     CHARSET utf8mb4 COLLATE utf8mb4_general_ci",
    "CREATE TABLE audit (what varchar(20), n int)",
    "CREATE PROCEDURE fill(first int, word varchar(20) CHARSET utf8mb4) BEGIN DECLARE i int DEFAULT 0; \
     WHILE i < 3 DO REPLACE INTO doc (id, title, body, n) VALUES (first + i, word, word, i); SET i = i + 1; \
     END WHILE; END",
];

/// The query whose result shows the contents of the index `title`.
pub(crate) const SEARCH: &str =
    "WHERE MATCH (title) AGAINST ('apple caf* -melon' IN BOOLEAN MODE) ORDER BY id";

pub(crate) fn script(seed: u64) -> Vec<String> {
    let mut chance = OracleRng::new(seed);
    let steps = (0..STEPS).map(|_| match chance.percent(45) {
        true => definition(&mut chance),
        false => write(&mut chance),
    });
    TABLES.into_iter().map(str::to_owned).chain(steps).collect()
}

fn write(chance: &mut OracleRng) -> String {
    let (id, word, other) = (chance.below(12), *chance.pick(&WORDS), *chance.pick(&WORDS));
    match chance.below(5) {
        0 => format!("CALL fill({id}, '{word}')"),
        1 => format!(
            "INSERT INTO doc (id, title, body, n) VALUES ({id}, '{word} {other}', '{other}', 0) \
             ON DUPLICATE KEY UPDATE title = '{other}'"
        ),
        2 => format!("UPDATE doc SET n = counted(n), body = '{word}' WHERE id >= {id}"),
        3 => format!("UPDATE doc SET title = '{word} {other}' WHERE id < {id}"),
        _ => format!("DELETE FROM doc WHERE id % 4 = {id} % 4"),
    }
}

fn definition(chance: &mut OracleRng) -> String {
    let (number, other) = (chance.below(5), chance.below(5));
    match chance.below(14) {
        0..=4 => {
            let timing = *chance.pick(&["BEFORE", "AFTER"]);
            let event = *chance.pick(&["INSERT", "INSERT", "UPDATE", "DELETE"]);
            let row = if event == "DELETE" { "OLD" } else { "NEW" };
            let order = match chance.percent(25) {
                true => format!("{} t{other} ", chance.pick(&["FOLLOWS", "PRECEDES"])),
                false => String::new(),
            };
            let change = match (timing, row) {
                ("BEFORE", "NEW") => "SET NEW.n = NEW.n + 1; ",
                _ => "",
            };
            format!(
                "CREATE TRIGGER t{number} {timing} {event} ON doc FOR EACH ROW {order}BEGIN {change}\
                 INSERT INTO audit VALUES ('t{number}', {row}.n); END"
            )
        }
        5 => format!("DROP TRIGGER t{number}"),
        6 | 7 => "CREATE FUNCTION counted(n int) RETURNS int DETERMINISTIC \
                  BEGIN INSERT INTO audit VALUES ('counted', n); RETURN n + 1; END"
            .to_owned(),
        8 => format!("ALTER PROCEDURE fill COMMENT 'version {number}'"),
        9 => "ALTER TABLE doc ADD FULLTEXT both_columns (title, body)".to_owned(),
        10 => (*chance.pick(&["DROP FUNCTION counted", "DROP INDEX both_columns ON doc"])).to_owned(),
        11 => format!(
            "ALTER TABLE doc MODIFY n {}",
            chance.pick(&["int", "bigint", "decimal(12)"])
        ),
        12 => format!(
            "CREATE EVENT e{} ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM audit",
            number % 2
        ),
        _ => format!("ALTER EVENT e{} COMMENT 'version {other}'", number % 2),
    }
}
