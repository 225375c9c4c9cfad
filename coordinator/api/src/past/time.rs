//! Times in parameters.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use protocol::ids::UnixMs;
use protocol::resources::Span;

use crate::errors::ApiError;
use crate::params::Params;

/// Reads a time: `now`, how long ago, or a date with an optional time of day. Without an offset it is in UTC.
fn parse(text: &str, now: UnixMs) -> Option<UnixMs> {
    if text == "now" {
        return Some(now);
    }
    if let Ok(Span(ago)) = text.parse() {
        return Some(UnixMs(now.0.saturating_sub(ago)));
    }
    let civil = || {
        let civil: DateTime = text.parse().or_else(|_| format!("{text}-01").parse()).ok()?;
        Offset::UTC.to_timestamp(civil).ok()
    };
    let time = text.parse::<Timestamp>().ok().or_else(civil)?;
    Some(UnixMs(time.as_millisecond().try_into().unwrap_or(0)))
}

/// Reads a parameter with a time.
pub(super) fn moment(params: &Params, name: &str, now: UnixMs) -> Result<Option<UnixMs>, ApiError> {
    let Some(text) = params.text(name) else { return Ok(None) };
    parse(text.trim(), now).map(Some).ok_or_else(|| {
        ApiError::Malformed(format!(
            "parameter {name}={text:.80?}: write how long ago, such as 30d or 12h, or a time, such as 2026-12-01, \
             2026-12-01T14:30 (both UTC) or 2026-12-01T14:30+01:00"
        ))
    })
}

/// Reads the parameters `since` and `until`. The default is this many ms up to `until`.
pub(super) fn range(params: &Params, default_ms: u64, now: UnixMs) -> Result<(UnixMs, UnixMs), ApiError> {
    let until = moment(params, "until", now)?.unwrap_or(now).min(now);
    let since = moment(params, "since", now)?.unwrap_or(UnixMs(until.0.saturating_sub(default_ms)));
    if since >= until {
        let (since, until) = (since.date(), until.date());
        return Err(ApiError::Malformed(format!(
            "parameter since: {since} is not before {until}: write an earlier time"
        )));
    }
    Ok((since, until))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn times_are_relative_or_in_utc() {
        let now = parse("2026-12-30T12:00:00Z", UnixMs(0)).unwrap();
        let read = |text| parse(text, now).map(|time| time.date().to_string());
        assert_eq!(read("29d 12h").unwrap(), "2026-12-01T00:00:00Z");
        for same in ["2026-12", "2026-12-01", "2026-12-01 00:00", "2026-12-01T01:00+01:00"] {
            assert_eq!(read(same), read("29d 12h"), "{same}");
        }
        assert_eq!(read("900y").unwrap(), "1970-01-01T00:00:00Z");
        for bad in ["", "30", "-1d", "tuesday", "2026-13-01", "2026-02-30"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
