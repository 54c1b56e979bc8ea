//! Encodes the text of a job together with the session that has submitted it.

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_session::SessionContext;
use ilmenite_session::journal::SavedSession;

use crate::refused;

/// The limit of a job's text together with its session's variables, which one row of the store must hold.
const MAX_SOURCE_BYTES: usize = 4 << 20;

/// Returns a job's `Script::source`: the session as a line of JSON, and then the text.
pub fn source_of(ctx: &SessionContext, text: &[u8]) -> Result<Bytes> {
    let session =
        serde_json::to_vec(&SavedSession::new(ctx)?).map_err(|error| Error::bug(error.to_string()))?;
    let source = [&session[..], b"\n", text].concat();
    if source.len() > MAX_SOURCE_BYTES {
        return Err(refused(format!(
            "a job's SQL text and session variables may have {MAX_SOURCE_BYTES} bytes, but have {}; split the file",
            source.len()
        )));
    }
    Ok(source.into())
}

pub fn parse_source(source: &Bytes) -> Result<(SavedSession, Bytes)> {
    let line_end = source.iter().position(|byte| *byte == b'\n');
    let parsed = line_end.and_then(|end| {
        Some((
            serde_json::from_slice(&source[..end]).ok()?,
            source.slice(end + 1..),
        ))
    });
    parsed.ok_or_else(|| Error::other(ErrorClass::Permanent, "the stored text of a job is damaged"))
}
