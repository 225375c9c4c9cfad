//! Budgets: how many GPU-hours or how much money a pool, or a user in it, may spend in a period.

use std::collections::BTreeSet;
use std::fmt;

use jiff::civil::Date;
use jiff::tz::Offset;
use jiff::{Timestamp, ToSpan};
use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::UnixMs;
use crate::resources::Money;
use crate::workload::SpecError;

/// The most budgets of one pool.
pub const MAX_BUDGETS: usize = 256;
/// The `user` of a budget that applies to each user separately.
pub const EACH_USER: &str = "*";
/// The length of a day in ms.
pub const DAY_MS: u64 = 86_400_000;
const DEFAULT_WARN_PERCENT: u8 = 80;
const MAX_USER_BYTES: usize = 256;

/// A calendar period in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Period {
    /// From midnight.
    Day,
    /// From Monday.
    Week,
    /// From the first of the month.
    Month,
    /// From the first of January, April, July or October.
    Quarter,
    /// From the first of January.
    Year,
}

impl Period {
    /// All periods, the shortest first.
    pub const ALL: [Self; 5] = [Self::Day, Self::Week, Self::Month, Self::Quarter, Self::Year];

    /// Returns the start of the period that contains a time.
    pub fn start(self, at: UnixMs) -> UnixMs {
        midnight(self.first_day(date_of(at)))
    }

    /// Returns the start of the period after the one that contains a time.
    pub fn next(self, at: UnixMs) -> UnixMs {
        let length = match self {
            Self::Day => 1.day(),
            Self::Week => 1.week(),
            Self::Month => 1.month(),
            Self::Quarter => 3.months(),
            Self::Year => 1.year(),
        };
        self.first_day(date_of(at)).checked_add(length).map_or(UnixMs(u64::MAX), midnight)
    }

    fn first_day(self, date: Date) -> Date {
        match self {
            Self::Day => date,
            Self::Week => date.saturating_sub(date.weekday().to_monday_zero_offset().days()),
            Self::Month => date.first_of_month(),
            Self::Quarter => date.first_of_month().saturating_sub(((date.month() - 1) % 3).months()),
            Self::Year => date.first_of_year(),
        }
    }
}

fn date_of(at: UnixMs) -> Date {
    let time = i64::try_from(at.0).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    Offset::UTC.to_datetime(time.unwrap_or(Timestamp::MAX)).date()
}

fn midnight(date: Date) -> UnixMs {
    let time = Offset::UTC.to_timestamp(date.into()).unwrap_or(Timestamp::MAX);
    UnixMs(time.as_millisecond().try_into().unwrap_or(0))
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Day => "day",
            Self::Week => "week",
            Self::Month => "month",
            Self::Quarter => "quarter",
            Self::Year => "year",
        })
    }
}

/// The quantity that a budget counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum Unit {
    /// The hours for which GPUs were held.
    GpuHours,
    /// Their cost, in the fleet's currency.
    Cost,
}

/// A budget of a pool. It includes the pools below. Once it is used up, GPU workloads that have not started wait for
/// the next period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Budget {
    /// The calendar period, in UTC.
    pub period: Period,
    /// The GPU-hours of each period. Set either this or `cost`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_hours: Option<u64>,
    /// The cost of each period, at the prices of the clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<Money>,
    /// The user whose workloads count, or `*` for each user who has no such budget of their own. By default, all count
    /// together. Without sign-in, each namespace counts as a user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The percentage from which Tidewater warns. By default 80.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warn_percent: Option<u8>,
}

impl Budget {
    /// Returns what it counts.
    pub fn unit(&self) -> Unit {
        if self.cost.is_some() { Unit::Cost } else { Unit::GpuHours }
    }

    /// Returns its amount in thousandths of its unit.
    pub fn limit_milli(&self) -> u64 {
        self.cost.map_or_else(|| self.gpu_hours.unwrap_or(0).saturating_mul(1000), |Money(milli)| milli)
    }

    /// Returns the percentage from which Tidewater warns.
    pub fn warns_at(&self) -> u8 {
        self.warn_percent.unwrap_or(DEFAULT_WARN_PERCENT)
    }

    fn problem(&self) -> Option<(&'static str, String)> {
        if self.gpu_hours.is_some() == self.cost.is_some() {
            return Some(("", "set either gpuHours or cost; for both, list two budgets".into()));
        }
        if self.limit_milli() == 0 {
            return Some(("", "its amount is 0: write more, or set the pool's GPU limit to 0 instead".into()));
        }
        if !(1..=100).contains(&self.warns_at()) {
            return Some((".warnPercent", format!("it is {}: write 1 to 100", self.warns_at())));
        }
        let is_name = |user: &String| {
            (1..=MAX_USER_BYTES).contains(&user.len()) && !user.contains(char::is_control) && user.trim() == user
        };
        let advice = || {
            format!(
                "write a name of 1 to {MAX_USER_BYTES} bytes without spaces around it, or \"{EACH_USER}\" for each user"
            )
        };
        (!self.user.iter().all(is_name)).then(|| (".user", advice()))
    }
}

/// Returns the errors in the budgets of a pool.
pub(crate) fn problems(budgets: &[Budget]) -> Vec<SpecError> {
    if budgets.len() > MAX_BUDGETS {
        let problem = format!("{} budgets; at most {MAX_BUDGETS} are allowed", budgets.len());
        return vec![SpecError { field: "spec.budgets".into(), problem }];
    }
    let mut seen = BTreeSet::new();
    let found = budgets.iter().enumerate().filter_map(|(index, budget)| {
        let is_repeated = !seen.insert((&budget.user, budget.period, budget.unit()));
        let repetition = || ("", "an earlier budget has the same user, period and unit: remove one".into());
        let (field, problem) = budget.problem().or_else(|| is_repeated.then(repetition))?;
        Some(SpecError { field: format!("spec.budgets[{index}]{field}"), problem })
    });
    found.collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn periods_follow_the_calendar() {
        let at = UnixMs::from(humantime::parse_rfc3339("2028-02-29T23:59:59Z").unwrap());
        let day = |time: UnixMs| time.date().to_string().replace("T00:00:00Z", "");
        let bounds = Period::ALL.map(|period| [day(period.start(at)), day(period.next(at))].join(" "));
        let expected = [
            "2028-02-29 2028-03-01",
            "2028-02-28 2028-03-06",
            "2028-02-01 2028-03-01",
            "2028-01-01 2028-04-01",
            "2028-01-01 2029-01-01",
        ];
        assert_eq!(bounds, expected);
        assert_eq!(Period::Week.start(UnixMs(0)), UnixMs(0));
        assert_eq!(Period::Year.next(UnixMs(u64::MAX)), UnixMs(u64::MAX));
    }

    #[test]
    fn bad_budgets_name_their_field() {
        let budgets: Vec<Budget> = serde_json::from_str(
            r#"[{"period": "day", "gpuHours": 1}, {"period": "day", "gpuHours": 2}, {"period": "week"},
                {"period": "month", "cost": 0}, {"period": "year", "cost": 1.5, "warnPercent": 101},
                {"period": "day", "cost": 1, "user": ""}, {"period": "day", "cost": 1, "user": "*"}]"#,
        )
        .unwrap();
        let fields: Vec<String> = problems(&budgets).into_iter().map(|error| error.field[12..].to_owned()).collect();
        assert_eq!(fields, ["[1]", "[2]", "[3]", "[4].warnPercent", "[5].user"]);
        assert_eq!(problems(&vec![budgets[0].clone(); MAX_BUDGETS + 1]).len(), 1);
    }
}
