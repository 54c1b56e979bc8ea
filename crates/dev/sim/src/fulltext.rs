//! Adds FULLTEXT indexes to the workload, and checks their entries without using the tokenizer.

use std::collections::BTreeMap;

use ilmenite_alter::IndexSpec;
use ilmenite_catalog::{FulltextInfo, FulltextParser, IndexInfo, SchemaState, TableInfo};
use ilmenite_codec::HandleRef;
use ilmenite_codec::fulltext::Posting;
use ilmenite_codec::key::{decode_record_handle, index_prefix, record_prefix};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::sim::Sim;
use crate::table::{self, Decoder};

/// The values of column `b` in runs with FULLTEXT indexes. An update between two of them adds words, removes
/// words, or changes only their frequencies.
pub(crate) const TEXTS: [&str; 3] = ["x y", "y x y", "zz x"];

/// Generates a FULLTEXT index on `b`, on the generated column `s`, or on both.
pub(crate) fn random_index(name: &str, rng: &mut StdRng) -> IndexSpec {
    let columns: [&[&str]; 3] = [&["b"], &["s"], &["b", "s"]];
    let parser = FulltextParser::Words {
        min_chars: 1,
        max_chars: 84,
    };
    IndexSpec {
        fulltext: Some(Box::new(FulltextInfo::new(parser, None))),
        spatial: false,
        vector: None,
        using_btree: false,
        ..table::index(name, columns[rng.random_range(0..3)], false)
    }
}

/// The frequency of each word in each row.
type Frequencies = BTreeMap<(Vec<u8>, i64), u32>;

/// Checks that every public FULLTEXT index has exactly the words of its table's rows. No client may be
/// writing.
pub(crate) fn entries_match_rows(sim: &Sim) {
    let nodes = sim.nodes();
    let names = (0..sim.settings.tables).map(|number| sim.table_name(number));
    for table in names.filter_map(|name| nodes.iter().find_map(|node| table::find(&node.catalog, &name))) {
        let Ok(decoder) = Decoder::new(&table) else {
            continue;
        };
        let is_checked = |index: &&IndexInfo| index.is_fulltext() && index.state == SchemaState::Public;
        for index in table.indexes.iter().filter(is_checked) {
            let (expected, found) = (
                of_rows(sim, &table, &decoder, index),
                of_entries(sim, &table, index),
            );
            if expected.is_none() || expected != found {
                sim.violation(format!(
                    "WRONG FULLTEXT INDEX {}: {found:?}, not {expected:?}",
                    index.name
                ));
            }
        }
    }
}

/// Counts the words of the rows. Returns `None` if a row cannot be decoded.
fn of_rows(sim: &Sim, table: &TableInfo, decoder: &Decoder, index: &IndexInfo) -> Option<Frequencies> {
    let mut frequencies = Frequencies::new();
    for (key, row) in sim.world.pairs(&record_prefix(table.id)) {
        let HandleRef::Int(id) = decode_record_handle(&key).ok()? else {
            return None;
        };
        for word in decoder.values(id, &row)?.1.split(' ') {
            // The columns `b` and `s` have the same words.
            *frequencies.entry((word.into(), id)).or_default() += index.columns.len() as u32;
        }
    }
    Some(frequencies)
}

/// Reads the index. Returns `None` if an entry cannot be decoded.
fn of_entries(sim: &Sim, table: &TableInfo, index: &IndexInfo) -> Option<Frequencies> {
    let mut frequencies = Frequencies::new();
    for (key, value) in sim.world.pairs(&index_prefix(table.id, index.id)) {
        let (posting, mut word) = (Posting::decode(&key, &value, true).ok()?, Vec::new());
        posting.word_key(&mut word).ok()?;
        let HandleRef::Int(id) = posting.handle else {
            return None;
        };
        frequencies.insert((word, id), posting.frequency);
    }
    Some(frequencies)
}
