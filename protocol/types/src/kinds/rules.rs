//! The expressions of a definition: counts and predicates. Neither can loop, so their cost is bounded by their size.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Json, Pointer, set_at};

/// A number of pods. A field that is missing and has no default is left out of the operation around it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(try_from = "Value", into = "Value")]
#[n(name = "PodCount")]
pub enum Count {
    /// This number.
    Fixed(u32),
    /// The number in a field.
    Field {
        /// The field.
        field: Pointer,
        /// Its value if it is missing.
        default: Option<u32>,
    },
    /// The product of these.
    Product(Vec<Count>),
    /// The smallest of these.
    Min(Vec<Count>),
    /// The largest of these.
    Max(Vec<Count>),
    /// The first of these minus the others, or 0 if that is negative.
    Difference(Vec<Count>),
}

/// A count that is written in another form than the known ones.
#[derive(Debug, thiserror::Error)]
#[error(
    "expected a whole number, {{field: POINTER, default: NUMBER}}, or one of product, min, max and difference with a list \
     of counts"
)]
pub struct BadCount;

/// A field that has something else than a count.
pub(super) struct NoCount {
    pub pointer: String,
}

impl Count {
    /// Returns the number, or `None` if all its fields are missing.
    pub(super) fn evaluate(&self, object: &Value, scope: &str) -> Result<Option<u32>, NoCount> {
        let fold = |operands: &[Count], operation: fn(u32, u32) -> u32| {
            let values: Result<Vec<_>, _> = operands.iter().map(|operand| operand.evaluate(object, scope)).collect();
            values.map(|values| values.into_iter().flatten().reduce(operation))
        };
        match self {
            Count::Fixed(count) => Ok(Some(*count)),
            Count::Field { field, default } => match field.get(object, scope) {
                None => Ok(*default),
                Some(value) => whole(value).map(Some).ok_or_else(|| NoCount { pointer: field.within(scope) }),
            },
            Count::Product(operands) => fold(operands, u32::saturating_mul),
            Count::Min(operands) => fold(operands, u32::min),
            Count::Max(operands) => fold(operands, u32::max),
            Count::Difference(operands) => fold(operands, u32::saturating_sub),
        }
    }

    /// Returns the fields that it reads.
    pub(super) fn fields(&self) -> Vec<&Pointer> {
        match self {
            Count::Fixed(_) => vec![],
            Count::Field { field, .. } => vec![field],
            Count::Product(all) | Count::Min(all) | Count::Max(all) | Count::Difference(all) => {
                all.iter().flat_map(Count::fields).collect()
            }
        }
    }
}

fn whole(value: &Value) -> Option<u32> {
    u32::try_from(value.as_u64()?).ok()
}

impl TryFrom<Value> for Count {
    type Error = BadCount;

    fn try_from(written: Value) -> Result<Self, BadCount> {
        let Value::Object(mut fields) = written else { return whole(&written).map(Count::Fixed).ok_or(BadCount) };
        if let Some(Value::String(field)) = fields.remove("field") {
            let default = fields.remove("default").map(|default| whole(&default).ok_or(BadCount)).transpose()?;
            return fields.is_empty().then_some(Count::Field { field: Pointer(field), default }).ok_or(BadCount);
        }
        let mut fields = fields.into_iter();
        let (Some((operation, Value::Array(operands))), None) = (fields.next(), fields.next()) else {
            return Err(BadCount);
        };
        let operands = operands.into_iter().map(Count::try_from).collect::<Result<Vec<_>, _>>()?;
        match operation.as_str() {
            _ if operands.is_empty() => Err(BadCount),
            "product" => Ok(Count::Product(operands)),
            "min" => Ok(Count::Min(operands)),
            "max" => Ok(Count::Max(operands)),
            "difference" => Ok(Count::Difference(operands)),
            _ => Err(BadCount),
        }
    }
}

impl From<Count> for Value {
    fn from(count: Count) -> Self {
        match count {
            Count::Fixed(count) => json!(count),
            Count::Field { field, default: None } => json!({"field": field}),
            Count::Field { field, default } => json!({"field": field, "default": default}),
            Count::Product(operands) => json!({"product": operands}),
            Count::Min(operands) => json!({"min": operands}),
            Count::Max(operands) => json!({"max": operands}),
            Count::Difference(operands) => json!({"difference": operands}),
        }
    }
}

/// A statement about an object. It has either a `condition` or a `field`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Predicate {
    /// It holds if `status.conditions` has this type with the status `True`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
    /// It holds if this field is set and not empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<Pointer>,
    /// The values of which the field must have one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub one_of: Vec<Json>,
    /// True to negate it.
    #[serde(default, skip_serializing_if = "super::is_false")]
    pub not: bool,
}

impl Predicate {
    /// Returns true if one of these holds.
    pub fn any(all: &[Self], object: &Value) -> bool {
        all.iter().any(|predicate| predicate.holds(object, ""))
    }

    pub(super) fn holds(&self, object: &Value, scope: &str) -> bool {
        let matches = |value: &Value| match &self.one_of[..] {
            [] => !is_empty(value),
            values => is_among(value, values),
        };
        let mut fields = self.field.iter().flat_map(|field| field.expand(object, scope));
        let holds = self.true_condition(object).is_some() || fields.any(|at| object.pointer(&at).is_some_and(matches));
        holds != self.not
    }

    /// Returns the entry of `status.conditions` by which it holds.
    pub(super) fn true_condition<'v>(&self, object: &'v Value) -> Option<&'v Value> {
        let wanted = self.condition.as_deref()?;
        let mut conditions = object["status"]["conditions"].as_array()?.iter();
        conditions.find(|condition| condition["type"] == wanted && condition["status"] == "True")
    }

    /// Changes a status so that it holds. `details` are the other fields of a condition.
    pub(super) fn establish(&self, object: &mut Value, details: &Value) {
        if self.holds(object, "") {
            return;
        }
        if let Some(name) = &self.condition {
            let mut conditions = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
            conditions.retain(|condition| condition["type"] != **name);
            let mut condition = details.clone();
            condition["type"] = json!(name);
            condition["status"] = json!("True");
            conditions.push(condition);
            set_at(object, "/status/conditions", conditions.into());
        } else if let Some((field, value)) = self.field.as_ref().zip(self.one_of.first()) {
            set_at(object, field.as_str(), value.value());
        }
    }

    /// Changes a status so that it does not hold.
    pub(super) fn retract(&self, object: &mut Value) {
        if !self.holds(object, "") {
            return;
        }
        if let Some((name, Value::Array(conditions))) =
            self.condition.as_ref().zip(object.pointer_mut("/status/conditions"))
        {
            conditions.retain(|condition| condition["type"] != **name);
        } else if let Some(field) = &self.field {
            super::remove_at(object, field.as_str());
        }
    }
}

pub(super) fn is_among(value: &Value, values: &[Json]) -> bool {
    !values.is_empty() && values.contains(&Json::new(value))
}

/// Returns true for the values that typed clients and API servers fill in for omitted fields.
pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(entries) => entries.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        other => other.is_null() || *other == false || other == "",
    }
}
