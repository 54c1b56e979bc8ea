//! Encodes the responses other than result sets: OK, EOF and ERR packets.

use ilmenite_error::Error;
use ilmenite_executor::{OkInfo, SessionChange};
use ilmenite_types::Charset;
use mysql_common::constants::{CapabilityFlags, SessionStateType, StatusFlags};

use crate::packet::{put_lenenc_bytes, put_lenenc_int};

fn status_flags(info: &OkInfo, mut flags: StatusFlags) -> u16 {
    let session = info.session;
    flags.set(StatusFlags::SERVER_STATUS_IN_TRANS, session.in_transaction);
    flags.set(StatusFlags::SERVER_STATUS_AUTOCOMMIT, session.autocommit);
    flags.set(
        StatusFlags::SERVER_STATUS_NO_BACKSLASH_ESCAPES,
        session.no_backslash_escapes,
    );
    flags.set(StatusFlags::SERVER_MORE_RESULTS_EXISTS, info.more_results);
    flags.bits()
}

/// Appends the packet that terminates a set of rows: EOF, or OK if the client has `CLIENT_DEPRECATE_EOF`.
/// `flags` holds the status flags of a cursor or of a procedure's OUT parameters.
pub(crate) fn put_end(out: &mut Vec<u8>, capabilities: CapabilityFlags, info: &OkInfo, flags: StatusFlags) {
    match capabilities.contains(CapabilityFlags::CLIENT_DEPRECATE_EOF) {
        true => put_ok_with(out, 0xfe, info, flags, &[]),
        false => put_eof(out, info, flags),
    }
}

pub(crate) fn put_ok(out: &mut Vec<u8>, capabilities: CapabilityFlags, info: &OkInfo) {
    let changes = match capabilities.contains(CapabilityFlags::CLIENT_SESSION_TRACK) {
        true => &info.changes[..],
        false => &[],
    };
    put_ok_with(out, 0, info, StatusFlags::empty(), changes);
}

fn put_ok_with(
    out: &mut Vec<u8>,
    header: u8,
    info: &OkInfo,
    mut flags: StatusFlags,
    changes: &[SessionChange],
) {
    flags.set(StatusFlags::SERVER_SESSION_STATE_CHANGED, !changes.is_empty());
    out.push(header);
    put_lenenc_int(out, info.affected_rows);
    put_lenenc_int(out, info.last_insert_id);
    out.extend_from_slice(&status_flags(info, flags).to_le_bytes());
    out.extend_from_slice(&info.warnings.to_le_bytes());
    if !info.info.is_empty() || !changes.is_empty() {
        put_lenenc_bytes(out, info.info.as_bytes());
    }
    if !changes.is_empty() {
        let mut state = Vec::new();
        changes.iter().for_each(|change| put_change(&mut state, change));
        put_lenenc_bytes(out, &state);
    }
}

fn put_change(out: &mut Vec<u8>, change: &SessionChange) {
    let (kind, texts): (_, &[&str]) = match change {
        SessionChange::Variable { name, value } => {
            (SessionStateType::SESSION_TRACK_SYSTEM_VARIABLES, &[name, value])
        }
        SessionChange::Schema(name) => (SessionStateType::SESSION_TRACK_SCHEMA, &[name]),
    };
    let mut data = Vec::new();
    texts
        .iter()
        .for_each(|text| put_lenenc_bytes(&mut data, text.as_bytes()));
    out.push(kind as u8);
    put_lenenc_bytes(out, &data);
}

pub(crate) fn put_eof(out: &mut Vec<u8>, info: &OkInfo, flags: StatusFlags) {
    out.push(0xfe);
    out.extend_from_slice(&info.warnings.to_le_bytes());
    out.extend_from_slice(&status_flags(info, flags).to_le_bytes());
}

/// Appends an ERR packet. `charset` is the character set in which the client expects messages.
pub(crate) fn put_error(
    out: &mut Vec<u8>,
    error: &Error,
    capabilities: CapabilityFlags,
    charset: Option<&Charset>,
) {
    out.push(0xff);
    out.extend_from_slice(&error.code.to_le_bytes());
    if capabilities.contains(CapabilityFlags::CLIENT_PROTOCOL_41) {
        out.push(b'#');
        out.extend_from_slice(&error.sqlstate);
    }
    let message = error.message.as_bytes();
    match charset {
        Some(charset) => out.extend_from_slice(&charset.encode(message)),
        None => out.extend_from_slice(message),
    }
}
