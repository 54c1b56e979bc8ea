use ilmenite_codec::{HandleLayout, HandleRef, IndexEncoder};
use ilmenite_types::{Datum, TypeCode};

use crate::index::{PREFIX, index_column, layout, row};
use crate::values::*;

/// A multi-valued index has one entry per array element, and a single NULL entry for a NULL array, as in
/// TiDB.
#[test]
fn a_row_has_an_entry_for_each_element_of_an_array() {
    let mut element = unsigned(TypeCode::LongLong);
    element.array = true;
    let int = of(TypeCode::LongLong);
    let columns = vec![index_column(3, int.clone()), index_column(4, element)];
    let unique = layout(true, columns, HandleLayout::HIDDEN);
    let mut encoder = IndexEncoder::new(&unique).unwrap();
    let mut entries = |stored: &[u8]| {
        let (mut key, mut value, mut found) = (Vec::new(), Vec::new(), Vec::new());
        let mut of_row = encoder.entries(stored, HandleRef::Int(9)).unwrap();
        while let Some(distinct) = of_row.next(&mut key, &mut value).unwrap() {
            let shown = hex::encode(&key);
            found.push((shown.strip_prefix(PREFIX).unwrap().to_string(), distinct));
        }
        found
    };
    let mut packed = Vec::new();
    for cell in [&[5u8][..], &[0, 1]] {
        ilmenite_codec::array::push_element(cell, &mut packed).unwrap();
    }
    let cells = ilmenite_codec::array::elements(&packed).map(<[u8]>::len);
    assert_eq!(cells.collect::<Vec<_>>(), [1, 2]);
    let bytes = string(TypeCode::Blob, "binary");
    let mut with = |array: Option<Vec<u8>>| {
        let mut cells = vec![(3, int.clone(), Datum::Int(1))];
        cells.extend(array.map(|packed| (4, bytes.clone(), Datum::Bytes(packed.into()))));
        entries(&row(&cells))
    };
    let first = "038000000000000001";
    assert_eq!(
        with(Some(packed)),
        [
            (format!("{first}040000000000000005"), true),
            (format!("{first}040000000000000100"), true),
        ]
    );
    assert_eq!(with(Some(Vec::new())), []);
    assert_eq!(with(None), [(format!("{first}00038000000000000009"), false)]);
}
