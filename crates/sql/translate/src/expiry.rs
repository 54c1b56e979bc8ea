//! Translates the table options TTL, TTL_ENABLE and TTL_JOB_INTERVAL.

use std::time::Duration;

use ilmenite_alter::ExpiryChange;
use ilmenite_catalog::{EventInterval, EventUnit, Name};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{ExpiryOptions, RowLifetime};
use ilmenite_vars::parse_duration;

const MIN_JOB_INTERVAL: Duration = Duration::from_secs(1);

/// Returns `None` if the statement has none of the options.
pub(crate) fn expiry_change(options: &ExpiryOptions, is_temporary: bool) -> Result<Option<ExpiryChange>> {
    if options.lifetime.is_none() && options.is_enabled.is_none() && options.job_interval.is_none() {
        return Ok(None);
    }
    if options.removes {
        return Err(Error::wrong_usage("REMOVE TTL", "other TTL options"));
    }
    if is_temporary && options.lifetime.is_some() {
        return Err(Error::not_on_temporary_table("TTL"));
    }
    if let Some(text) = &options.job_interval
        && parse_duration(text).is_none_or(|interval| interval < MIN_JOB_INTERVAL)
    {
        return Err(Error::wrong_value("TTL_JOB_INTERVAL", text));
    }
    Ok(Some(ExpiryChange {
        lifetime: options.lifetime.as_ref().map(lifetime).transpose()?,
        is_enabled: options.is_enabled,
        job_interval: options.job_interval.clone(),
    }))
}

/// Accepts only whole numbers without a sign, because a misread lifetime would delete rows.
fn lifetime(given: &RowLifetime) -> Result<(Name, EventInterval)> {
    let unit = EventUnit::parse(given.unit).ok_or_else(|| Error::not_supported_yet("MICROSECOND"))?;
    let fields: Option<Vec<u64>> = given
        .count
        .split(['-', ' ', ':'])
        .map(|field| field.parse().ok())
        .collect();
    let interval = fields.and_then(|fields| EventInterval::of_fields(&fields, unit));
    let interval = interval.ok_or_else(|| Error::wrong_value("INTERVAL", &given.count))?;
    Ok((Name::new(&given.column), interval))
}
