//! Encodes and decodes the commands that a replica sends to its source.

use crate::cursor::{Cursor, name, put_short_text, put_uint};
use crate::error::{Error, Result};
use crate::gtid_set::GtidSet;
use crate::position::FilePosition;

pub const COM_BINLOG_DUMP: u8 = 0x12;
pub const COM_REGISTER_REPLICA: u8 = 0x15;
pub const COM_BINLOG_DUMP_GTID: u8 = 0x1e;

/// A request for a stream of events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DumpRequest {
    pub server_id: u32,
    pub flags: u16,
    /// The start of the stream. An empty file name stands for the oldest file.
    pub position: FilePosition,
    /// The transactions that the replica already has, or `None` for a request by position.
    pub gtids: Option<GtidSet>,
}

impl DumpRequest {
    /// Asks the source to end the stream at the end of the log, instead of waiting for more events.
    pub const NON_BLOCKING: u16 = 1;
    /// Asks MySQL for version 2 heartbeats. MariaDB takes it as a request for row annotations.
    pub const HEARTBEAT_V2: u16 = 2;

    /// Returns the payload of the packet, which starts with the command byte.
    pub fn encode(&self) -> Result<Vec<u8>> {
        let FilePosition { file, offset } = &self.position;
        let Some(gtids) = &self.gtids else {
            if *offset > u64::from(u32::MAX) {
                let at = &self.position;
                return Err(Error::Unsupported(format!(
                    "starting beyond 4 GiB in a file ({at}) without GTIDs"
                )));
            }
            let mut out = vec![COM_BINLOG_DUMP];
            put_uint(&mut out, *offset, 4);
            put_uint(&mut out, self.flags.into(), 2);
            put_uint(&mut out, self.server_id.into(), 4);
            out.extend_from_slice(file.as_bytes());
            return Ok(out);
        };
        let (mut out, mut set) = (vec![COM_BINLOG_DUMP_GTID], Vec::new());
        gtids.encode(&mut set);
        put_uint(&mut out, self.flags.into(), 2);
        put_uint(&mut out, self.server_id.into(), 4);
        put_uint(&mut out, file.len() as u64, 4);
        out.extend_from_slice(file.as_bytes());
        put_uint(&mut out, *offset, 8);
        put_uint(&mut out, set.len() as u64, 4);
        out.extend_from_slice(&set);
        Ok(out)
    }

    /// Decodes the payload after the command byte.
    pub fn decode(command: u8, payload: &[u8]) -> Result<DumpRequest> {
        // Some clients pad the file name with zero bytes.
        let file_name = |bytes: &[u8]| name(bytes.split(|byte| *byte == 0).next().unwrap_or_default());
        let mut input = Cursor(payload);
        match command {
            COM_BINLOG_DUMP => {
                let (offset, flags, server_id) = (input.uint(4)?, input.u16()?, input.u32()?);
                let position = FilePosition {
                    file: file_name(input.0)?,
                    offset,
                };
                Ok(DumpRequest {
                    server_id,
                    flags,
                    position,
                    gtids: None,
                })
            }
            COM_BINLOG_DUMP_GTID => {
                let (flags, server_id) = (input.u16()?, input.u32()?);
                let position = FilePosition {
                    file: file_name(input.prefixed(4)?)?,
                    offset: input.u64()?,
                };
                let set = if input.is_empty() { &[] } else { input.prefixed(4)? };
                Ok(DumpRequest {
                    server_id,
                    flags,
                    position,
                    gtids: Some(GtidSet::decode(set)?),
                })
            }
            other => Err(Error::Unsupported(format!("dump command {other:#04x}"))),
        }
    }
}

/// The command with which a replica adds itself to SHOW REPLICAS. Its password field is neither sent nor
/// kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisterReplica {
    pub server_id: u32,
    pub host: String,
    pub user: String,
    pub port: u16,
}

impl RegisterReplica {
    /// Returns the payload of the packet, which starts with the command byte.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![COM_REGISTER_REPLICA];
        put_uint(&mut out, self.server_id.into(), 4);
        for text in [self.host.as_str(), self.user.as_str(), ""] {
            put_short_text(&mut out, text);
        }
        put_uint(&mut out, self.port.into(), 2);
        // The rank and the source's id are unused.
        put_uint(&mut out, 0, 8);
        out
    }

    /// Decodes the payload after the command byte.
    pub fn decode(payload: &[u8]) -> Result<RegisterReplica> {
        let mut input = Cursor(payload);
        let server_id = input.u32()?;
        let (host, user) = (name(input.prefixed(1)?)?, name(input.prefixed(1)?)?);
        let _password = input.prefixed(1)?;
        Ok(RegisterReplica {
            server_id,
            host,
            user,
            port: input.u16()?,
        })
    }
}
