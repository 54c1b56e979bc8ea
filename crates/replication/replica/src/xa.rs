//! Stores the events of prepared XA transactions until the source commits or rolls them back.
//!
//! The spool cannot hold them, because the applied position moves past XA PREPARE, and another node may see
//! the XA COMMIT. The events are stored as spool records, split into chunks. The chunks are written first,
//! and count only once the progress row lists them. A replay after a crash overwrites them.

use bytes::{Bytes, BytesMut};
use ilmenite_error::Result;
use ilmenite_session::NodeServices;
use ilmenite_store::Precondition;

use crate::errors::{UNKNOWN_XID, permanent};
use crate::spool::Record;
use crate::state::StateWrite;

const CHUNK_BYTES: usize = 1 << 20;

pub(crate) fn chunk_key(xid: &str, number: u32) -> Bytes {
    format!("i/replica/xa/{xid}/{number:08}").into()
}

pub(crate) struct PreparedWriter<'a> {
    engine: &'a NodeServices,
    fence: Vec<Precondition>,
    xid: &'a str,
    buffer: Vec<u8>,
    chunks: u32,
}

impl<'a> PreparedWriter<'a> {
    pub(crate) fn new(engine: &'a NodeServices, fence: Vec<Precondition>, xid: &'a str) -> Self {
        PreparedWriter {
            engine,
            fence,
            xid,
            buffer: Vec::new(),
            chunks: 0,
        }
    }

    pub(crate) async fn append(&mut self, record: &Record) -> Result<()> {
        record.encode(&mut self.buffer)?;
        self.write(self.buffer.len() - self.buffer.len() % CHUNK_BYTES)
            .await
    }

    /// Writes the last chunk, and returns the number of chunks.
    pub(crate) async fn finish(mut self) -> Result<u32> {
        self.write(self.buffer.len()).await?;
        Ok(self.chunks)
    }

    async fn write(&mut self, len: usize) -> Result<()> {
        for chunk in self.buffer[..len].chunks(CHUNK_BYTES) {
            let write = StateWrite {
                conditions: self.fence.clone(),
                writes: vec![(
                    chunk_key(self.xid, self.chunks),
                    Some(Bytes::copy_from_slice(chunk)),
                )],
            };
            write
                .commit(&self.engine.store, self.engine.catalog.commit_options()?)
                .await?;
            self.chunks += 1;
        }
        self.buffer.drain(..len);
        Ok(())
    }
}

pub(crate) struct PreparedReader<'a> {
    xid: &'a str,
    /// The numbers of the chunks that have not been read.
    unread: std::ops::Range<u32>,
    buffer: BytesMut,
}

impl<'a> PreparedReader<'a> {
    pub(crate) fn new(xid: &'a str, chunks: u32) -> PreparedReader<'a> {
        PreparedReader {
            xid,
            unread: 0..chunks,
            buffer: BytesMut::new(),
        }
    }

    pub(crate) async fn next_record(&mut self, engine: &NodeServices) -> Result<Option<Record>> {
        loop {
            if let Some(record) = Record::decode(&mut self.buffer)? {
                return Ok(Some(record));
            }
            let chunk = match self.unread.next() {
                Some(number) => {
                    let ts = engine.store.timestamp().await?;
                    engine.store.get(&chunk_key(self.xid, number), ts).await?
                }
                None if self.buffer.is_empty() => return Ok(None),
                None => None,
            };
            let Some(chunk) = chunk else {
                let message = format!(
                    "the stored rows of the XA transaction {} are incomplete",
                    self.xid
                );
                return Err(permanent(UNKNOWN_XID, message));
            };
            self.buffer.extend_from_slice(&chunk);
        }
    }
}
