//! Times loading a text file into an empty table with two secondary indexes.

use super::testbed::{SectionReport, Testbed};
use crate::data::{TABLE, Table};
use crate::report::{Samples, figure, mib, thousands};

pub(super) async fn measure(testbed: &mut Testbed) -> Result<SectionReport, String> {
    let rows = testbed.scaled(1_000_000);
    let table = Table::sysbench(&testbed.dir, rows)?
        .with_index("by_k", "(k)")
        .with_index("by_u", "(u)");
    let mut samples = Samples::default();
    for at in testbed.schedule() {
        let database = testbed.settled(at).await;
        let seconds = database.load(&table).await?;
        let count = database.value(&format!("SELECT COUNT(*) FROM {TABLE}")).await?;
        if count != rows.to_string() {
            return Err(format!("{} loaded {count} of {rows} rows", database.name));
        }
        samples.add("Import, s", database.name, seconds);
        database.run(&format!("DROP TABLE {TABLE}")).await?;
    }
    let (rows, size) = (thousands(rows), figure(mib(table.file_bytes()?)));
    let text = format!(
        "The file has {rows} rows in {size} MiB.\n\n{}",
        samples.by_contender()
    );
    Ok(SectionReport { text, headline: None })
}
