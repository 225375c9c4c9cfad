//! Cron expressions of five fields. They must mean exactly what they mean to Kubernetes and the Spark operator, which
//! both use `robfig/cron`. The Rust crates differ from it in the numbers of weekdays, or in how the two fields of days combine.

use jiff::civil::{Date, DateTime};

/// How far ahead a match is sought, in days. Two leap days can be eight years apart.
const HORIZON_DAYS: u32 = 9 * 366;

/// A field of an expression, with its range of values.
struct Field {
    name: &'static str,
    first: u32,
    last: u32,
    /// The names of its values, from the first on.
    words: &'static [&'static str],
}

const FIELDS: [Field; 5] = [
    Field { name: "minute", first: 0, last: 59, words: &[] },
    Field { name: "hour", first: 0, last: 23, words: &[] },
    Field { name: "day of the month", first: 1, last: 31, words: &[] },
    Field {
        name: "month",
        first: 1,
        last: 12,
        words: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
    },
    Field { name: "day of the week", first: 0, last: 6, words: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
];

const SHORTHANDS: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

/// An error in an expression.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadCron {
    #[error(
        "it has {0} fields: write minute, hour, day of the month, month and day of the week, such as \"30 2 * * *\""
    )]
    FieldCount(usize),
    #[error("write @yearly, @monthly, @weekly, @daily, @hourly, or @every with a time such as 90m")]
    Shorthand,
    #[error("the {field} has {part:?}: write *, a value from {first} to {last}, or a range such as {first}-{last}/2")]
    Part { field: &'static str, part: String, first: u32, last: u32 },
}

/// The values of one field.
#[derive(Debug, Clone, Copy, Default)]
struct Values {
    bits: u64,
    /// Whether it was written as `*`, which matters for days.
    is_any: bool,
}

impl Values {
    fn has(self, value: i8) -> bool {
        self.bits >> value & 1 == 1
    }

    fn at_least(self, first: i8) -> impl Iterator<Item = i8> {
        (first..60).filter(move |value| self.has(*value))
    }
}

impl Field {
    fn parse(&self, text: &str) -> Result<Values, BadCron> {
        let bad = |part: &str| BadCron::Part {
            field: self.name,
            part: part.chars().take(20).collect(),
            first: self.first,
            last: self.last,
        };
        let mut all = Values::default();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let values = self.parse_part(part).ok_or_else(|| bad(part))?;
            all = Values { bits: all.bits | values.bits, is_any: all.is_any || values.is_any };
        }
        if all.bits == 0 { Err(bad(text)) } else { Ok(all) }
    }

    fn parse_part(&self, part: &str) -> Option<Values> {
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => (range, Some(step.parse::<usize>().ok().filter(|step| *step > 0)?)),
            None => (part, None),
        };
        let is_star = matches!(range, "*" | "?");
        let (from, to) = match range.split_once('-') {
            _ if is_star => (self.first, self.last),
            Some((from, to)) => (self.value(from)?, self.value(to)?),
            None if step.is_some() => (self.value(range)?, self.last),
            None => (self.value(range)?, self.value(range)?),
        };
        let step = step.unwrap_or(1);
        let bits = (from..=to).step_by(step).fold(0, |bits, value| bits | 1 << value);
        (from <= to).then_some(Values { bits, is_any: is_star && step == 1 })
    }

    fn value(&self, text: &str) -> Option<u32> {
        let named = (self.first..).zip(self.words).find(|(_, word)| word.eq_ignore_ascii_case(text));
        let value = named.map(|(value, _)| value).or_else(|| text.parse().ok())?;
        (self.first..=self.last).contains(&value).then_some(value)
    }
}

/// A set of minutes on a wall clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cron {
    minutes: Values,
    hours: Values,
    days: Values,
    months: Values,
    weekdays: Values,
}

impl Cron {
    pub(super) fn parse(text: &str) -> Result<Self, BadCron> {
        let text = match SHORTHANDS.iter().find(|(name, _)| *name == text) {
            Some((_, fields)) => fields,
            None if text.starts_with('@') => return Err(BadCron::Shorthand),
            None => text,
        };
        let texts: Vec<&str> = text.split_whitespace().collect();
        if texts.len() != FIELDS.len() {
            return Err(BadCron::FieldCount(texts.len()));
        }
        let field = |index: usize| FIELDS[index].parse(texts[index]);
        Ok(Self { minutes: field(0)?, hours: field(1)?, days: field(2)?, months: field(3)?, weekdays: field(4)? })
    }

    /// Returns the first match in or after the minute of a time.
    pub(super) fn first_from(&self, from: DateTime) -> Option<DateTime> {
        let mut date = from.date();
        let mut earliest = (from.hour(), from.minute());
        for _ in 0..HORIZON_DAYS {
            if self.has_date(date)
                && let Some((hour, minute)) = self.first_time_from(earliest)
            {
                return Some(date.at(hour, minute, 0, 0));
            }
            date = date.tomorrow().ok()?;
            earliest = (0, 0);
        }
        None
    }

    fn first_time_from(&self, (first_hour, first_minute): (i8, i8)) -> Option<(i8, i8)> {
        self.hours.at_least(first_hour).find_map(|hour| {
            Some((hour, self.minutes.at_least(if hour == first_hour { first_minute } else { 0 }).next()?))
        })
    }

    /// If both fields of days are restricted, either may match.
    fn has_date(&self, date: Date) -> bool {
        let by_day = self.days.has(date.day());
        let by_weekday = self.weekdays.has(date.weekday().to_sunday_zero_offset());
        let needs_both = self.days.is_any || self.weekdays.is_any;
        self.months.has(date.month()) && if needs_both { by_day && by_weekday } else { by_day || by_weekday }
    }
}
