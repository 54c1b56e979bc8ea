//! Times `ADD FULLTEXT` and several kinds of search, on documents whose words have a Zipf distribution.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::limit;
use super::testbed::{SectionReport, Testbed};
use crate::data::Table;
use crate::database::Database;
use crate::report::{Better, Samples, thousands};

const VOCABULARY: usize = 100_000;
const WORDS_PER_DOCUMENT: u64 = 30;
/// The size of an index entry: a word of average length and a 4-byte row ID.
const ENTRY_BYTES: u64 = 7 + 4;
const SEARCHES_PER_KIND: usize = 20;
const BUILD: &str = "`ADD FULLTEXT`, s";

pub(super) async fn measure(testbed: &mut Testbed) -> Result<SectionReport, String> {
    let rows = testbed.scaled(200_000);
    let mut random = StdRng::seed_from_u64(1);
    let words = Vec::from_iter((0..VOCABULARY).map(|_| word(&mut random)));
    let lines = (1..=rows).map(|id| format!("{id}|{}", document(&words, &mut random)));
    let columns = "id INT PRIMARY KEY, body TEXT COLLATE utf8mb4_general_ci";
    let table = Table::generate(&testbed.dir, "documents", columns, lines)?;
    let (mut builds, mut searches) = (Samples::default(), Samples::default());
    for at in testbed.schedule() {
        // Each round needs a new table, because InnoDB rebuilds a table only for its first full-text index.
        testbed.databases[at].load(&table).await?;
        let database = testbed.settled(at).await;
        let seconds = database.run("ALTER TABLE documents ADD FULLTEXT (body)").await?;
        builds.add(BUILD, database.name, seconds);
        search(testbed.settled(at).await, &words, &mut searches).await?;
    }
    let output_bytes = rows * WORDS_PER_DOCUMENT * ENTRY_BYTES;
    limit::measure(testbed, &table, output_bytes, BUILD, &mut builds).await?;
    let text = format!(
        "The table has {} documents of {WORDS_PER_DOCUMENT} words.\n\n{}\n{}",
        thousands(rows),
        builds.by_contender(),
        searches.by_measure(Some(Better::Lower))
    );
    Ok(SectionReport { text, headline: None })
}

fn word(random: &mut StdRng) -> String {
    let length = random.random_range(4..=10);
    (0..length).map(|_| random.random_range('a'..='z')).collect()
}

/// Generates a document. `words` starts with the most frequent word.
fn document(words: &[String], random: &mut StdRng) -> String {
    // A rank whose logarithm is uniform has a probability that is inversely proportional to the rank.
    let word = |_| words[(words.len() as f64).powf(random.random()) as usize - 1].as_str();
    Vec::from_iter((0..WORDS_PER_DOCUMENT).map(word)).join(" ")
}

async fn search(database: &mut Database, words: &[String], samples: &mut Samples) -> Result<(), String> {
    let boolean = |query: String| format!("'{query}' IN BOOLEAN MODE");
    let kinds: [(&str, &dyn Fn(usize) -> String); 5] = [
        ("a rare word", &|n| format!("'{}'", words[20_000 + n])),
        ("a frequent word", &|n| format!("'{}'", words[20 + n])),
        ("two required words", &|n| {
            boolean(format!("+{} +{}", words[100 + n], words[1000 + n]))
        }),
        ("a prefix", &|n| boolean(format!("{:.3}*", words[1000 + n]))),
        ("a phrase", &|n| {
            boolean(format!("\"{} {}\"", words[100 + n], words[120 + n]))
        }),
    ];
    for (kind, argument) in kinds {
        let mut seconds = 0.0;
        for n in 0..SEARCHES_PER_KIND {
            let relevance = format!("MATCH (body) AGAINST ({})", argument(n));
            let sql = format!("SELECT * FROM documents WHERE {relevance} ORDER BY {relevance} DESC LIMIT 10");
            seconds += database.run(&sql).await?;
        }
        let mean_ms = seconds * 1e3 / SEARCHES_PER_KIND as f64;
        samples.add(&format!("Search for {kind}, ms"), database.name, mean_ms);
    }
    Ok(())
}
