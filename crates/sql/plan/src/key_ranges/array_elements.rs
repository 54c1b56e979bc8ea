//! Builds key ranges for multi-valued indexes, which store the elements of JSON arrays.

use ilmenite_codec::ColumnCodec;
use ilmenite_error::Result;
use ilmenite_table::ArrayElementConverter;
use ilmenite_types::{Datum, JsonKind};

use super::{KeyBuilder, MAX_RANGES, Span, after};

impl KeyBuilder {
    /// Returns the index spans for the elements of `document`. If `any` is set, there is a span for each
    /// element. Otherwise a row must contain all elements, so the span of the first element is sufficient.
    pub(super) fn elements(
        &self,
        document: &Datum,
        any: bool,
        elements: &ArrayElementConverter,
        codec: &ColumnCodec,
    ) -> Result<Vec<Span>> {
        let Datum::Json(document) = document else {
            return Ok(Vec::new());
        };
        let root = document.root();
        let wanted: Vec<_> = match root.kind() {
            JsonKind::Array => root
                .elements()
                .take(if any { MAX_RANGES + 1 } else { 1 })
                .collect(),
            _ => vec![root],
        };
        if wanted.len() > MAX_RANGES || !wanted.iter().all(|element| elements.lookup_finds_all(*element)) {
            return Ok(vec![self.not_null()]);
        }
        let mut spans = Vec::with_capacity(wanted.len());
        for element in wanted {
            // Skip an element that the index cannot store, because no row can contain it.
            if let Ok(value) = elements.element(element, 0) {
                let mut start = Vec::with_capacity(16);
                codec.encode_key(&value, None, &mut start)?;
                spans.push(Span {
                    end: after(&start),
                    start,
                    point: true,
                });
            }
        }
        Ok(spans)
    }
}
