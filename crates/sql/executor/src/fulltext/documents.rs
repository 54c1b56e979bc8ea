//! Maps row handles to the integers by which a search identifies documents.

use ahash::AHashMap;
use bytes::Bytes;
use ilmenite_catalog::TableId;
use ilmenite_codec::HandleRef;
use ilmenite_codec::key::record_key;
use ilmenite_fulltext::DocumentId;

/// The memory overhead of one common handle in bytes, excluding the handle itself.
const HANDLE_BYTES: usize = 160;

/// The document numbers of one search. An integer handle is its own number. Common handles are numbered in
/// the order in which the search meets them.
pub(crate) struct Documents {
    table: TableId,
    numbers: AHashMap<Bytes, DocumentId>,
    /// The common handles by number. The list is empty if the table has integer handles.
    handles: Vec<Bytes>,
    bytes: usize,
}

impl Documents {
    pub(super) fn new(table: TableId) -> Documents {
        Documents {
            table,
            numbers: AHashMap::new(),
            handles: Vec::new(),
            bytes: 0,
        }
    }

    /// Returns the number of a row, and assigns one if the row has none.
    pub(super) fn add(&mut self, handle: HandleRef<'_>) -> DocumentId {
        let encoded = match handle {
            HandleRef::Int(number) => return number,
            HandleRef::Common(encoded) => encoded,
        };
        if let Some(number) = self.numbers.get(encoded) {
            return *number;
        }
        let (number, encoded) = (self.handles.len() as DocumentId, Bytes::copy_from_slice(encoded));
        self.bytes += encoded.len() + HANDLE_BYTES;
        self.numbers.insert(encoded.clone(), number);
        self.handles.push(encoded);
        number
    }

    pub(super) fn find(&self, handle: HandleRef<'_>) -> Option<DocumentId> {
        match handle {
            HandleRef::Int(number) => Some(number),
            HandleRef::Common(encoded) => self.numbers.get(encoded).copied(),
        }
    }

    /// Returns the handle for a number that `add` has returned.
    pub(crate) fn handle(&self, number: DocumentId) -> HandleRef<'_> {
        match self.handles.is_empty() {
            true => HandleRef::Int(number),
            false => HandleRef::Common(&self.handles[number as usize]),
        }
    }

    pub(crate) fn record_key(&self, number: DocumentId) -> Bytes {
        record_key(self.table, self.handle(number)).into()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes as u64
    }
}
