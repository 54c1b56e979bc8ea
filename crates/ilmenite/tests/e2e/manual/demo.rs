//! Runs the demo on a small table.

use ilmenite_testkit::data_directory;

use super::{COLUMNS, assert_fits_terminal, ilmenite};

#[tokio::test]
async fn demo_succeeds_and_fits_the_terminal() {
    let temporary = data_directory();
    // Use a directory path that is too long for one line, to check that the demo's output stays within its
    // width when it prints the path.
    let dir = temporary.path().join("d".repeat(COLUMNS));
    let dir = dir.to_str().expect("a UTF-8 path");
    let (status, text) = ilmenite(&["demo", "--rows", "5000", "--dir", dir]).await;
    println!("{text}");
    assert_eq!(status, Some(0));
    assert_fits_terminal(&text);
    for expected in [
        "During the builds",
        "i_shipdate, i_part_supp",
        "every index matches the table",
        " 0 acknowledged writes were lost",
        " 0 remain",
        "TableFullScan",
        "IndexRangeScan",
    ] {
        assert!(text.contains(expected), "the output lacks {expected:?}");
    }
}
