//! Amounts of CPU, memory and GPUs: integers with their unit in the name, and their notation.

use std::cmp::Reverse;
use std::fmt;
use std::ops::{Add, AddAssign};
use std::str::FromStr;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de};

/// The resources that a member requests, or that a node has.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Thousandths of a core.
    pub cpu_milli: u64,
    /// MiB of memory.
    pub memory_mib: u64,
    /// Thousandths of a GPU; 1000 is one whole device.
    pub gpu_milli: u64,
}

impl Resources {
    /// No resources.
    pub const ZERO: Resources = Resources { cpu_milli: 0, memory_mib: 0, gpu_milli: 0 };

    /// Returns true if no resource exceeds that of `capacity`.
    #[inline]
    pub fn fits_in(&self, capacity: &Resources) -> bool {
        self.cpu_milli <= capacity.cpu_milli
            && self.memory_mib <= capacity.memory_mib
            && self.gpu_milli <= capacity.gpu_milli
    }

    /// Subtracts `other`, down to 0.
    #[inline]
    pub fn saturating_sub(&self, other: &Resources) -> Resources {
        Resources {
            cpu_milli: self.cpu_milli.saturating_sub(other.cpu_milli),
            memory_mib: self.memory_mib.saturating_sub(other.memory_mib),
            gpu_milli: self.gpu_milli.saturating_sub(other.gpu_milli),
        }
    }

    /// Returns the larger amount of each resource.
    pub fn most(&self, other: &Resources) -> Resources {
        *self + other.saturating_sub(self)
    }

    /// Multiplies all resources.
    #[inline]
    pub fn times(&self, count: u64) -> Resources {
        Resources {
            cpu_milli: self.cpu_milli.saturating_mul(count),
            memory_mib: self.memory_mib.saturating_mul(count),
            gpu_milli: self.gpu_milli.saturating_mul(count),
        }
    }

    /// Returns the number of whole GPUs, rounded up.
    #[inline]
    pub fn gpus(&self) -> u64 {
        self.gpu_milli.div_ceil(1000)
    }
}

/// Returns the order in which the groups of a gang are allocated, the hardest to place first. The
/// planner and the agents use the same order, so that they assign shares to the same devices.
pub fn packing_order(each: impl Iterator<Item = Resources>) -> Vec<usize> {
    let each: Vec<Resources> = each.collect();
    let mut order: Vec<usize> = (0..each.len()).collect();
    order.sort_by_key(|&g| {
        let each = each[g];
        (Reverse(each.gpu_milli), Reverse(each.memory_mib), Reverse(each.cpu_milli), g)
    });
    order
}

impl Add for Resources {
    type Output = Resources;
    fn add(self, other: Resources) -> Resources {
        Resources {
            cpu_milli: self.cpu_milli.saturating_add(other.cpu_milli),
            memory_mib: self.memory_mib.saturating_add(other.memory_mib),
            gpu_milli: self.gpu_milli.saturating_add(other.gpu_milli),
        }
    }
}

impl AddAssign for Resources {
    fn add_assign(&mut self, other: Resources) {
        *self = *self + other;
    }
}

impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} cpu, {}", Cpu(self.cpu_milli), Memory(self.memory_mib))?;
        if self.gpu_milli > 0 { write!(f, ", {} gpu", Gpus(self.gpu_milli)) } else { Ok(()) }
    }
}

/// An invalid amount.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an amount of {of}: write {expected}")]
pub struct BadAmount {
    /// The kind of amount.
    pub of: &'static str,
    /// The text that was given.
    pub text: String,
    /// A description of valid texts.
    pub expected: &'static str,
}

/// CPU in thousandths of a core: `4`, `0.5` or `500m`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Record)]
pub struct Cpu(pub u64);

/// Memory in MiB: `16Gi`, `512Mi`, `1Ti`, or in decimal units: `16G`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Record)]
pub struct Memory(pub u64);

/// Data in storage, in MiB: `800Gi`, `2Ti`. It is separate from [`Memory`] because it is shown in
/// larger units.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Record)]
pub struct DataSize(pub u64);

/// GPUs in thousandths of a device: `8`, or `0.5` for a share.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Record)]
pub struct Gpus(pub u64);

/// Money in thousandths of the fleet's currency: `400`, or `0.5`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Record)]
pub struct Money(pub u64);

/// A duration in ms: `30s`, `5m`, `6h`, `2d`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Record)]
pub struct Span(pub u64);

/// Parses a decimal number into thousandths. More than three decimals are an error, not rounded.
fn thousandths(text: &str) -> Option<u64> {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let digits = |t: &str| t.bytes().all(|c| c.is_ascii_digit());
    if whole.is_empty() || !digits(whole) || !digits(part) || part.len() > 3 || (text.contains('.') && part.is_empty())
    {
        return None;
    }
    let part: u64 = if part.is_empty() { 0 } else { format!("{part:0<3}").parse().ok()? };
    whole.parse::<u64>().ok()?.checked_mul(1000)?.checked_add(part)
}

fn show_thousandths(milli: u64) -> String {
    if milli.is_multiple_of(1000) {
        return (milli / 1000).to_string();
    }
    format!("{}.{:03}", milli / 1000, milli % 1000).trim_end_matches('0').to_owned()
}

impl FromStr for Cpu {
    type Err = BadAmount;
    fn from_str(text: &str) -> Result<Self, BadAmount> {
        let milli = match text.strip_suffix('m') {
            Some(milli) if milli.bytes().all(|c| c.is_ascii_digit()) => milli.parse().ok(),
            Some(_) => None,
            None => thousandths(text),
        };
        milli.map(Cpu).ok_or(BadAmount { of: "cpu", text: text.into(), expected: "cores such as 4, 0.5 or 500m" })
    }
}

impl fmt::Display for Cpu {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&show_thousandths(self.0))
    }
}

/// The units in which [`DataSize`] is shown, in MiB.
const UNITS: [(&str, u64); 4] = [("Mi", 1), ("Gi", 1024), ("Ti", 1024 * 1024), ("Pi", 1024 * 1024 * 1024)];

/// The accepted units, in bytes: all of Kubernetes' except exabytes and exbibytes.
const BYTES: [(&str, u64); 10] = [
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("Pi", 1 << 50),
    ("k", 1_000),
    ("M", 1_000_000),
    ("G", 1_000_000_000),
    ("T", 1_000_000_000_000),
    ("P", 1_000_000_000_000_000),
];

/// Parses an amount with its unit. Returns MiB.
fn mib(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|letter: char| letter.is_ascii_alphabetic())?);
    let milli = thousandths(number.trim_end())?;
    // With a B, as in GB or gib, the case doesn't matter. Without one, Kubernetes reads `m` as a thousandth.
    let is_unit = |known: &str| match unit.strip_suffix(['B', 'b']) {
        Some(prefix) => prefix.eq_ignore_ascii_case(known),
        None => unit == known,
    };
    let &(_, bytes) = BYTES.iter().find(|(known, _)| is_unit(known))?;
    // The product is below 2^64 * 2^50. It is rounded up, so that a request never gets smaller.
    let mib = (u128::from(milli) * u128::from(bytes)).div_ceil(1000 << 20);
    // The thousandths of an amount must fit into 64 bits, like those of all others.
    u64::try_from(mib).ok().filter(|mib| *mib <= u64::MAX / 1000)
}

impl FromStr for DataSize {
    type Err = BadAmount;
    fn from_str(text: &str) -> Result<Self, BadAmount> {
        mib(text).map(DataSize).ok_or(BadAmount {
            of: "data",
            text: text.into(),
            expected: "a number and its unit, such as 800Gi or 2Ti",
        })
    }
}

impl fmt::Display for DataSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, mib) =
            UNITS.iter().rev().find(|(_, mib)| self.0 >= *mib && self.0.is_multiple_of(*mib)).unwrap_or(&UNITS[0]);
        f.pad(&format!("{}{unit}", self.0 / mib))
    }
}

impl FromStr for Memory {
    type Err = BadAmount;
    fn from_str(text: &str) -> Result<Self, BadAmount> {
        mib(text).map(Memory).ok_or(BadAmount {
            of: "memory",
            text: text.into(),
            expected: "a number and its unit, such as 512Mi, 16Gi or 1Ti",
        })
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 > 0 && self.0.is_multiple_of(1024) {
            return f.pad(&format!("{}Gi", self.0 / 1024));
        }
        f.pad(&format!("{}Mi", self.0))
    }
}

impl FromStr for Gpus {
    type Err = BadAmount;
    fn from_str(text: &str) -> Result<Self, BadAmount> {
        thousandths(text).map(Gpus).ok_or(BadAmount { of: "gpus", text: text.into(), expected: "devices, such as 8" })
    }
}

impl fmt::Display for Gpus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&show_thousandths(self.0))
    }
}

impl FromStr for Money {
    type Err = BadAmount;
    fn from_str(text: &str) -> Result<Self, BadAmount> {
        thousandths(text).map(Money).ok_or(BadAmount {
            of: "money",
            text: text.into(),
            expected: "a number with at most three decimals, such as 400 or 2.5",
        })
    }
}

impl fmt::Display for Money {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&show_thousandths(self.0))
    }
}

impl Span {
    /// Rounds it for people, to its two largest units.
    #[must_use]
    pub fn about(self) -> Self {
        let unit = match self.0 {
            0..1_000 => 1,
            1_000..3_600_000 => 1_000,
            3_600_000..86_400_000 => 60_000,
            _ => 3_600_000,
        };
        Span(self.0 / unit * unit)
    }
}

impl FromStr for Span {
    type Err = BadAmount;
    fn from_str(text: &str) -> Result<Self, BadAmount> {
        let (ms, expected) = if text.contains(':') {
            (clock_ms(text), "hours, minutes and seconds, such as 1:30:00, or units, such as 1h30m")
        } else {
            let duration = humantime::parse_duration(text).ok();
            let ms = duration.and_then(|duration| u64::try_from(duration.as_millis()).ok());
            (ms, "a number and its unit, such as 30s, 5m or 6h")
        };
        ms.map(Span).ok_or(BadAmount { of: "time", text: text.into(), expected })
    }
}

/// Parses `HOURS:MINUTES:SECONDS`, which may follow `DAYS-`. With only two parts, Slurm reads minutes and seconds where
/// many people mean hours and minutes.
fn clock_ms(text: &str) -> Option<u64> {
    let (days, clock) = text.split_once('-').unwrap_or(("0", text));
    let parts = std::iter::once(days).chain(clock.split(':')).map(|part| part.parse::<u32>().ok().map(u64::from));
    let [days, hours, minutes @ 0..60, seconds @ 0..60] = parts.collect::<Option<Vec<_>>>()?[..] else { return None };
    Some((((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000)
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(std::time::Duration::from_millis(self.0)).fmt(f)
    }
}

macro_rules! amount_serde {
    ($name:ident) => {
        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                struct Visitor;
                impl de::Visitor<'_> for Visitor {
                    type Value = $name;
                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        // The error of the amount's own parser says what to write.
                        f.write_str("an amount")
                    }
                    fn visit_str<E: de::Error>(self, v: &str) -> Result<$name, E> {
                        v.parse().map_err(E::custom)
                    }
                    fn visit_u64<E: de::Error>(self, v: u64) -> Result<$name, E> {
                        self.visit_str(&v.to_string())
                    }
                    fn visit_i64<E: de::Error>(self, v: i64) -> Result<$name, E> {
                        self.visit_str(&v.to_string())
                    }
                    fn visit_f64<E: de::Error>(self, v: f64) -> Result<$name, E> {
                        self.visit_str(&v.to_string())
                    }
                }
                d.deserialize_any(Visitor)
            }
        }
    };
}
amount_serde!(Cpu);
amount_serde!(Memory);
amount_serde!(DataSize);
amount_serde!(Gpus);
amount_serde!(Money);
amount_serde!(Span);
