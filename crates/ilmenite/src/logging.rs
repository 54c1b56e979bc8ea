//! Writes logs to stderr, either as one JSON object per line or in TiDB's unified log format: `[2026/11/23
//! 10:20:42.123 +00:00] [INFO] [server.rs:12] ["message"] [key=value]`.

use std::fmt::{self, Write as _};

use ilmenite_base::clock;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

/// A handle that changes the level of the global logger.
pub(crate) struct LogLevelHandle(reload::Handle<EnvFilter, Registry>);

impl LogLevelHandle {
    pub(crate) fn set(&self, level: &str) -> Result<(), String> {
        self.0.reload(parse_filter(level)?).map_err(|e| e.to_string())
    }
}

/// Installs the global logger. `level` is error, warn, info, debug, trace, or a full filter such as
/// `info,ilmenite_ddl=debug`.
pub(crate) fn init(level: &str, format: LogFormat) -> Result<LogLevelHandle, String> {
    let (filter, handle) = reload::Layer::new(parse_filter(level)?);
    // Write errors are not reported, because the report would panic once the terminal has been closed.
    let output = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .log_internal_errors(false);
    let output = match format {
        LogFormat::Text => output.event_format(UnifiedLogFormatter).boxed(),
        LogFormat::Json => output
            .json()
            .with_file(true)
            .with_line_number(true)
            .flatten_event(true)
            .boxed(),
    };
    let logger = tracing_subscriber::registry().with(filter).with(output);
    logger.try_init().map_err(|e| e.to_string())?;
    Ok(LogLevelHandle(handle))
}

/// Parses a log level or filter. `EnvFilter` takes any unknown word for the name of a module, so a misspelled
/// level would silence the log. A word without a level must therefore look like one of our log targets.
fn parse_filter(level: &str) -> Result<EnvFilter, String> {
    let is_valid = |directive: &str| {
        directive.parse::<LevelFilter>().is_ok()
            || directive.contains(['=', ':', '['])
            || directive.starts_with("ilmenite")
            || directive == "audit"
    };
    if level.trim_matches(',').is_empty() || !level.split(',').all(is_valid) {
        return Err(format!(
            "unknown log level '{level}'; use error, warn, info, debug or trace, or a filter such as \
             info,ilmenite_ddl=debug"
        ));
    }
    EnvFilter::try_new(level).map_err(|e| format!("log level '{level}': {e}"))
}

struct UnifiedLogFormatter;

impl<S, N> FormatEvent<S, N> for UnifiedLogFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let meta = event.metadata();
        let now = clock::since_epoch();
        let now = Timestamp::new(now.as_secs() as i64, now.subsec_nanos() as i32).unwrap_or(Timestamp::MAX);
        let now = now.to_zoned_datetime(TimeZone::system());
        write!(
            out,
            "[{}] [{}]",
            now.strftime("%Y/%m/%d %H:%M:%S.%3f %:z"),
            meta.level()
        )?;
        let file = meta
            .file()
            .map_or("<unknown>", |f| f.rsplit(['/', '\\']).next().unwrap_or(f));
        write!(out, " [{file}:{}]", meta.line().unwrap_or(0))?;
        let mut fields = Fields::default();
        event.record(&mut fields);
        writeln!(out, " [{}]{}", quoted(&fields.message, true), fields.rest)
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    rest: String,
}

impl Fields {
    fn put(&mut self, field: &Field, value: String) {
        if field.name() == "message" {
            self.message = value;
        } else {
            // Writing to a String cannot fail.
            let _ = write!(self.rest, " [{}={}]", field.name(), quoted(&value, false));
        }
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, value.to_string());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, format!("{value:?}"));
    }
}

/// Quotes `text` if `always` is set, or if the log format requires it: when the text is empty or contains
/// whitespace, control characters, quotes, brackets or `=`.
fn quoted(text: &str, always: bool) -> String {
    let plain = !text.is_empty()
        && !text.contains(|c: char| c.is_whitespace() || c.is_control() || "\"[]=".contains(c));
    if plain && !always {
        text.to_string()
    } else {
        format!("{text:?}")
    }
}

#[cfg(test)]
mod tests {
    use super::{parse_filter, quoted};

    #[test]
    fn misspelled_log_level_is_an_error() {
        for level in [
            "inof",
            "warning",
            "",
            ",",
            "info,debgu",
            "inof,audit=info",
            "audit=inof",
        ] {
            let error = parse_filter(level).err().unwrap_or_else(|| panic!("{level}"));
            assert!(error.contains(&format!("log level '{level}'")), "{error}");
        }
        for level in [
            "info",
            "WARN",
            "off",
            "warn,audit=info,",
            "info,ilmenite_ddl",
            "audit",
            "h2::codec",
        ] {
            assert!(parse_filter(level).is_ok(), "{level}");
        }
    }

    #[test]
    fn log_values_are_quoted_only_when_required() {
        assert_eq!(quoted("plain", false), "plain");
        assert_eq!(quoted("plain", true), "\"plain\"");
        assert_eq!(quoted("two words", false), "\"two words\"");
        assert_eq!(quoted("a=b", false), "\"a=b\"");
        assert_eq!(quoted("", false), "\"\"");
        assert_eq!(quoted("line\nbreak", false), "\"line\\nbreak\"");
    }
}
