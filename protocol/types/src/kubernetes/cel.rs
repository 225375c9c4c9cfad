//! The subset of CEL that device classes and requests commonly use: conjunctions of comparisons of `device.driver` and of
//! attributes with literals.

use std::cmp::Ordering::{self, Equal, Greater, Less};

use serde_json::Value;

/// The deepest nesting of parentheses that is parsed.
const MAX_DEPTH: usize = 16;

/// Each operator comes before its prefixes.
const OPERATORS: [(&str, &[Ordering]); 6] = [
    ("==", &[Equal]),
    ("!=", &[Less, Greater]),
    ("<=", &[Less, Equal]),
    (">=", &[Greater, Equal]),
    ("<", &[Less]),
    (">", &[Greater]),
];

/// Attributes by name. A name without a domain belongs to the device's driver.
pub type Attributes = [(Box<str>, Value)];

#[derive(Debug, PartialEq)]
pub(crate) enum Operand {
    Driver,
    Attribute { domain: String, name: String },
}

/// Holds if the operand compares to one of the literals in one of these ways.
#[derive(Debug, PartialEq)]
pub(crate) struct Comparison {
    pub operand: Operand,
    orderings: &'static [Ordering],
    literals: Vec<Value>,
}

impl Comparison {
    /// Returns the texts of which the operand must equal one, if that is what it demands.
    pub(crate) fn accepted_texts(&self) -> Option<Vec<&str>> {
        if self.orderings != [Equal] {
            return None;
        }
        self.literals.iter().map(Value::as_str).collect()
    }

    fn holds(&self, driver: &str, attributes: &Attributes) -> bool {
        let compare = |literal: &Value| match &self.operand {
            Operand::Driver => Some(driver.cmp(literal.as_str()?)),
            Operand::Attribute { domain, name } => {
                let is_named =
                    |key: &str| key.split_once('/').unwrap_or((driver, key)) == (domain.as_str(), name.as_str());
                match &attributes.iter().find(|(key, _)| is_named(key))?.1 {
                    Value::String(text) => Some(text.as_str().cmp(literal.as_str()?)),
                    Value::Bool(flag) => Some(flag.cmp(&literal.as_bool()?)),
                    number => Some(number.as_i64()?.cmp(&literal.as_i64()?)),
                }
            }
        };
        self.literals.iter().filter_map(compare).any(|ordering| self.orderings.contains(&ordering))
    }
}

/// The comparisons that hold whenever an expression does.
#[derive(Debug, Default)]
pub(crate) struct Conjunction {
    pub comparisons: Vec<Comparison>,
    /// True if the expression has further conditions, which are outside the subset.
    pub is_partial: bool,
}

impl Conjunction {
    pub(crate) fn parse(expression: &str) -> Self {
        let mut parser = Parser(expression);
        match parser.conjunction(MAX_DEPTH) {
            Some(conjunction) if parser.0.trim().is_empty() => conjunction,
            _ => Self { comparisons: vec![], is_partial: true },
        }
    }
}

/// The comparisons that a device must all pass.
#[derive(Debug, PartialEq)]
pub struct Selector(Vec<Comparison>);

impl Selector {
    /// Returns `None` if an expression is outside the subset.
    pub fn parse(expressions: &[&str]) -> Option<Self> {
        let mut comparisons = vec![];
        for expression in expressions {
            let conjunction = Conjunction::parse(expression);
            if conjunction.is_partial {
                return None;
            }
            comparisons.extend(conjunction.comparisons);
        }
        Some(Self(comparisons))
    }

    /// Returns true if a device passes all comparisons.
    pub fn matches(&self, driver: &str, attributes: &Attributes) -> bool {
        self.0.iter().all(|comparison| comparison.holds(driver, attributes))
    }

    /// False if it matches no device of this driver, whatever its attributes.
    pub fn admits_driver(&self, driver: &str) -> bool {
        self.0.iter().all(|comparison| comparison.operand != Operand::Driver || comparison.holds(driver, &[]))
    }
}

/// The rest of an expression.
struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    fn conjunction(&mut self, depth: usize) -> Option<Conjunction> {
        let mut all = Conjunction::default();
        loop {
            let start = self.0;
            match self.condition(depth) {
                Some(condition) if self.is_after_condition() => {
                    all.comparisons.extend(condition.comparisons);
                    all.is_partial |= condition.is_partial;
                }
                _ => {
                    self.0 = start;
                    self.skip_condition()?;
                    all.is_partial = true;
                }
            }
            if self.take("&&").is_none() {
                return Some(all);
            }
        }
    }

    fn condition(&mut self, depth: usize) -> Option<Conjunction> {
        if self.take("(").is_none() {
            return Some(Conjunction { comparisons: vec![self.comparison()?], is_partial: false });
        }
        let inner = self.conjunction(depth.checked_sub(1)?)?;
        self.take(")")?;
        Some(inner)
    }

    fn is_after_condition(&self) -> bool {
        let rest = self.0.trim_start();
        rest.is_empty() || rest.starts_with("&&") || rest.starts_with(')')
    }

    /// Skips a condition outside the subset. Fails on syntax with which the other conditions need not hold.
    fn skip_condition(&mut self) -> Option<()> {
        let mut depth = 0_usize;
        while depth > 0 || !self.is_after_condition() {
            self.0 = self.0.trim_start();
            if ["||", "?", "//", "\"\"\"", "'''"].iter().any(|syntax| self.0.starts_with(syntax)) {
                return None;
            }
            let mut rest = self.0.chars();
            match rest.next()? {
                '"' | '\'' => {
                    self.string()?;
                    continue;
                }
                '(' | '[' | '{' => depth += 1,
                ')' | ']' | '}' => depth = depth.checked_sub(1)?,
                _ => {}
            }
            self.0 = rest.as_str();
        }
        Some(())
    }

    fn comparison(&mut self) -> Option<Comparison> {
        let is_negated = self.take("!").is_some();
        let operand = self.operand()?;
        let (orderings, literals): (&[Ordering], _) = if is_negated {
            (&[Equal], vec![false.into()])
        } else if let Some((_, orderings)) = OPERATORS.into_iter().find(|(symbol, _)| self.take(symbol).is_some()) {
            (orderings, vec![self.literal()?])
        } else if self.take("in").is_some() {
            (&[Equal], self.list()?)
        } else {
            (&[Equal], vec![true.into()])
        };
        Some(Comparison { operand, orderings, literals })
    }

    fn operand(&mut self) -> Option<Operand> {
        self.take("device")?;
        match self.member()? {
            "driver" => Some(Operand::Driver),
            "attributes" => Some(Operand::Attribute { domain: self.member()?.into(), name: self.member()?.into() }),
            _ => None,
        }
    }

    /// Parses `.name` or `["name"]`.
    fn member(&mut self) -> Option<&'a str> {
        if self.take(".").is_some() {
            return self.word();
        }
        self.take("[")?;
        let name = self.string()?;
        self.take("]").map(|()| name)
    }

    fn list(&mut self) -> Option<Vec<Value>> {
        self.take("[")?;
        let mut literals = vec![self.literal()?];
        while self.take(",").is_some() {
            literals.push(self.literal()?);
        }
        self.take("]").map(|()| literals)
    }

    fn literal(&mut self) -> Option<Value> {
        if let Some(text) = self.string() {
            return Some(text.into());
        }
        let word = self.word()?;
        word.parse::<bool>().map(Value::from).or_else(|_| word.parse::<i64>().map(Value::from)).ok()
    }

    /// Parses a string without escapes.
    fn string(&mut self) -> Option<&'a str> {
        let quoted = |quote: char| self.0.trim_start().strip_prefix(quote)?.split_once(quote);
        let (text, rest) = quoted('"').or_else(|| quoted('\'')).filter(|(text, _)| !text.contains('\\'))?;
        self.0 = rest;
        Some(text)
    }

    fn word(&mut self) -> Option<&'a str> {
        let start = self.0.trim_start();
        self.0 = start.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        start.strip_suffix(self.0).filter(|word| !word.is_empty())
    }

    fn take(&mut self, token: &str) -> Option<()> {
        self.0 = self.0.trim_start().strip_prefix(token)?;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evaluate(expression: &str) -> Option<bool> {
        let attributes =
            [("type".into(), "nic".into()), ("dra.net/rdma".into(), true.into()), ("k8s.io/id".into(), 3.into())];
        Some(Selector::parse(&[expression])?.matches("dra.net", &attributes))
    }

    #[test]
    fn common_selectors_are_evaluated() {
        for (expression, expected) in [
            ("device.driver == \"dra.net\"\n", true),
            ("device.driver != 'dra.net'", false),
            ("(device.driver == 'dra.net') && device.attributes['dra.net'].type == 'nic'", true),
            ("device.driver == 'dra.net' && device.attributes['dra.net'].type == 'a && b'", false),
            ("device.attributes['dra.net']['type'] in ['gpu', 'nic']", true),
            ("device.attributes['dra.net'].rdma && device.attributes['dra.net'].rdma == true", true),
            ("!device.attributes['dra.net'].rdma", false),
            ("device.attributes['k8s.io'].id >= 3 && device.attributes['k8s.io'].id < 10", true),
            ("device.attributes['k8s.io'].type == 'nic'", false),
        ] {
            assert_eq!(evaluate(expression), Some(expected), "{expression}");
        }
    }

    #[test]
    fn only_certain_comparisons_survive_unknown_conditions() {
        for (expression, certain) in [
            ("f(x && ')') > 0 && device.driver == 'a'", 1),
            ("(device.driver == 'a' && f(x)) && device.driver == 'b' + 'c'", 1),
            ("device.driver == 'a' && f(x) || true", 0),
            ("(device.driver == 'a' && f(x)) == false", 0),
            ("f(x) // && device.driver == 'a'", 0),
            ("device.driver == 'a' && f(x", 0),
        ] {
            let Conjunction { comparisons, is_partial } = Conjunction::parse(expression);
            assert_eq!((comparisons.len(), is_partial), (certain, true), "{expression}");
        }
    }

    #[test]
    fn other_selectors_are_not_guessed() {
        let deep = format!("{}device.driver == 'a'{}", "(".repeat(MAX_DEPTH + 1), ")".repeat(MAX_DEPTH + 1));
        for expression in [
            "device.driver == 'a' || device.driver == 'dra.net'",
            "device.driver.startsWith('dra')",
            "device.driver == 'dra' + '.net'",
            "device.driver == 'dra\\x2enet'",
            "device.attributes['k8s.io'].id > 2.5",
            "device.capacity['dra.net'].speed.compareTo(quantity('1G')) > 0",
            "",
            &deep,
        ] {
            assert_eq!(evaluate(expression), None, "{expression}");
        }
    }
}
