//! Checks of changes to pools and ownership rules. Each error says what is wrong and how to correct
//! it.

use protocol::ids::{Namespace, PoolName};
use protocol::pool::{OwnershipSpec, PoolPath, PoolSpec, Resource};
use protocol::workload::SpecError;
use serde::{Deserialize, Serialize};

use super::{DEFAULT, MAX_DEPTH, MAX_POOLS, Pools};

/// Why a change of pools or ownership rules is rejected, or a workload can't go to a pool.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PoolError {
    /// The pool's specification is invalid.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Invalid(Vec<SpecError>),
    /// There is no such pool.
    #[error("there is no pool {name}{}", did_you_mean(.nearest))]
    NoPool {
        /// The name that was given.
        name: PoolName,
        /// The existing pool with the most similar name, if one is similar enough.
        nearest: Option<PoolName>,
    },
    /// A field refers to a pool that does not exist.
    #[error("{field}: there is no pool {name}{}", did_you_mean(.nearest))]
    NamesNoPool {
        /// The field.
        field: String,
        /// The name that was given.
        name: PoolName,
        /// The existing pool with the most similar name, if one is similar enough.
        nearest: Option<PoolName>,
    },
    /// The pool is not below the one that a path names as its parent.
    #[error("pool {name} is {}, not below {said}", .parent.as_ref().map_or("at the top of the tree".into(), |parent| format!("below {parent}")))]
    OtherParent {
        /// The pool.
        name: PoolName,
        /// The parent that the path names.
        said: PoolName,
        /// The actual parent.
        parent: Option<PoolName>,
    },
    /// The pool would be its own ancestor.
    #[error("spec.parent: pool {name} would be its own ancestor: {}", .line.iter().map(ToString::to_string).collect::<Vec<_>>().join(" is below "))]
    Cycle {
        /// The pool.
        name: PoolName,
        /// The pools of the cycle, each followed by its parent.
        line: Vec<PoolName>,
    },
    /// The tree would be too deep.
    #[error("spec.parent: the tree would have {depth} levels; at most {MAX_DEPTH} are allowed")]
    TooDeep {
        /// The number of levels that it would have.
        depth: usize,
    },
    /// The maximum number of pools or ownership rules exists already.
    #[error("there are already {MAX_POOLS}, which is the maximum: delete some first")]
    TooMany,
    /// The parent has workloads, and only leaves accept workloads.
    #[error(
        "spec.parent: pool {parent} still has workloads ({workloads}), and only pools without children accept workloads: wait until they have ended, or choose another parent"
    )]
    ParentTakesWorkloads {
        /// The parent.
        parent: PoolName,
        /// The number of its workloads that have not ended.
        workloads: u64,
    },
    /// The default pool has to stay a leaf.
    #[error(
        "spec.parent: pool default accepts workloads that name no pool, so it can't have children: choose another parent"
    )]
    BelowDefault,
    /// The pool would have more than its parent.
    #[error(
        "spec.resources[\"{resource}\"].{what}: pool {name} would have {own}, more than the {above} of its parent {parent}"
    )]
    OverParent {
        /// The resource.
        resource: Resource,
        /// `reservation` or `limit`.
        what: Box<str>,
        /// The child.
        name: PoolName,
        /// The child's amount, with its unit.
        own: Box<str>,
        /// The parent.
        parent: PoolName,
        /// The parent's amount.
        above: Box<str>,
    },
    /// The children would reserve more than their parent.
    #[error(
        "spec.resources[\"{resource}\"].reservation: the children of pool {parent} would reserve {sum} in total, more than its own reservation of {above}"
    )]
    ChildrenReserve {
        /// The resource.
        resource: Resource,
        /// The parent.
        parent: PoolName,
        /// The sum of the children's reservations.
        sum: String,
        /// The parent's reservation.
        above: String,
    },
    /// The pool can't be deleted because it has workloads.
    #[error("pool {name} still has workloads ({workloads}): cancel them, or wait until they have ended")]
    LiveWorkloads {
        /// The pool.
        name: PoolName,
        /// The number of its workloads that have not ended.
        workloads: u64,
    },
    /// The pool can't be deleted because there are pools below it.
    #[error("pool {name} has children, such as {first}: delete them first")]
    HasChildren {
        /// The pool.
        name: PoolName,
        /// The first of them.
        first: PoolName,
    },
    /// The pool can't be deleted because the default pool is below it.
    #[error("pool {name} is the parent of pool {DEFAULT}, which can't be deleted: give {DEFAULT} another parent, or none, first", DEFAULT = *DEFAULT)]
    AboveDefault {
        /// The pool.
        name: PoolName,
    },
    /// The pool can't be deleted because an ownership rule refers to it.
    #[error("the ownership rule of {owner} refers to pool {name}: change the rule first")]
    Ruled {
        /// The pool.
        name: PoolName,
        /// The owner of the first such rule.
        owner: Namespace,
    },
    /// The default pool can't be deleted.
    #[error("pool default always exists and can't be deleted")]
    Default,
    /// The pool is no leaf, and only leaves accept workloads.
    #[error("pool {name} has children, and only pools without children accept workloads: choose one of {}", .leaves.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))]
    NoLeaf {
        /// The pool.
        name: PoolName,
        /// The first few pools below it.
        leaves: Vec<PoolName>,
    },
    /// The pool does not accept workloads of this namespace.
    #[error(
        "pool {name} does not accept workloads of namespace {namespace}: spec.access.submit of pool {by} allows only {}; submit to another pool, or have {namespace} added there",
        .allowed.join(", ")
    )]
    NotAllowed {
        /// The pool.
        name: PoolName,
        /// The workload's namespace.
        namespace: Namespace,
        /// The pool whose list of namespaces applies: the pool itself, or the nearest one above it
        /// that has a list.
        by: PoolName,
        /// The first few namespaces in that list.
        allowed: Vec<String>,
    },
    /// The owner would be its own ancestor.
    #[error("spec.parent: owner {owner} would be its own ancestor")]
    OwnerCycle {
        /// The owner.
        owner: Namespace,
    },
    /// There is no such ownership rule.
    #[error("there is no ownership rule for {owner}")]
    NoRule {
        /// The owner.
        owner: Namespace,
    },
    /// The object has been changed since the client read it.
    #[error("it was changed meanwhile (version {now}, not {expected}): read it again and repeat the change")]
    Changed {
        /// The version that the client expected.
        expected: u64,
        /// The present version; 0 if the object does not exist.
        now: u64,
    },
}

impl PoolError {
    /// Returns the field of a specification that breaks a rule, if a single one does.
    pub fn field(&self) -> Option<String> {
        match self {
            Self::NamesNoPool { field, .. } => Some(field.clone()),
            Self::Cycle { .. }
            | Self::TooDeep { .. }
            | Self::ParentTakesWorkloads { .. }
            | Self::BelowDefault
            | Self::OwnerCycle { .. } => Some("spec.parent".into()),
            Self::OverParent { resource, what, .. } => Some(format!("spec.resources[\"{resource}\"].{what}")),
            Self::ChildrenReserve { resource, .. } => Some(format!("spec.resources[\"{resource}\"].reservation")),
            _ => None,
        }
    }
}

fn did_you_mean(name: &Option<PoolName>) -> String {
    name.as_ref().map_or_else(String::new, |name| format!(": did you mean {name}?"))
}

/// Returns the Levenshtein distance of two texts.
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.chars().enumerate() {
        let mut corner = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let change = corner + usize::from(x != *y);
            corner = row[j + 1];
            row[j + 1] = change.min(row[j] + 1).min(corner + 1);
        }
    }
    row[b.len()]
}

impl Pools {
    /// Returns the error for a pool that does not exist.
    pub fn unknown_pool(&self, name: &PoolName) -> PoolError {
        PoolError::NoPool { name: name.clone(), nearest: self.nearest(name) }
    }

    fn unknown_reference(&self, field: &str, name: &PoolName) -> PoolError {
        PoolError::NamesNoPool { field: field.into(), name: name.clone(), nearest: self.nearest(name) }
    }

    fn nearest(&self, name: &PoolName) -> Option<PoolName> {
        let near = self.all().into_keys().map(|known| (distance(name.as_str(), known.as_str()), known)).min();
        let near = near.filter(|(distance, known)| *distance <= 1 + known.as_str().len() / 4);
        near.map(|(_, known)| known.clone())
    }

    /// Checks that a pool exists and is a leaf, so that it accepts workloads.
    ///
    /// # Errors
    /// [`PoolError::NoPool`] and [`PoolError::NoLeaf`].
    pub fn check_accepts_workloads(&self, name: &PoolName) -> Result<(), PoolError> {
        if self.spec(name).is_none() {
            return Err(self.unknown_pool(name));
        }
        let below = self.children(Some(name));
        if below.is_empty() {
            return Ok(());
        }
        Err(PoolError::NoLeaf { name: name.clone(), leaves: below.into_iter().take(5).cloned().collect() })
    }

    /// Checks that a pool has the ancestors that a path names.
    ///
    /// # Errors
    /// [`PoolError::OtherParent`].
    pub fn check_path(&self, path: &PoolPath) -> Result<(), PoolError> {
        let mut name = path.name();
        for said in path.above() {
            let parent = self.spec(name).and_then(|spec| spec.parent.as_ref());
            if parent != Some(said) {
                return Err(PoolError::OtherParent { name: name.clone(), said: said.clone(), parent: parent.cloned() });
            }
            name = said;
        }
        Ok(())
    }

    /// Checks that a pool accepts workloads of a namespace. The pool's own list of namespaces
    /// decides, or else the list of the nearest pool above it that has one. If there is no list,
    /// all namespaces are accepted.
    ///
    /// # Errors
    /// [`PoolError::NotAllowed`].
    pub fn check_may_submit(&self, name: &PoolName, namespace: &Namespace) -> Result<(), PoolError> {
        let lists = self.with_ancestors(name).filter_map(|at| Some((at, &self.spec(at)?.access.submit)));
        match lists.into_iter().find(|(_, list)| !list.is_empty()) {
            Some((by, list)) if !list.contains(namespace.as_str()) => Err(PoolError::NotAllowed {
                name: name.clone(),
                namespace: namespace.clone(),
                by: by.clone(),
                allowed: list.iter().take(5).cloned().collect(),
            }),
            _ => Ok(()),
        }
    }

    /// Checks a pool's new specification. `live` returns how many workloads of a pool have not
    /// ended.
    ///
    /// # Errors
    /// The first rule that it violates.
    pub fn check_set(
        &self,
        name: &PoolName,
        spec: &PoolSpec,
        live: impl Fn(&PoolName) -> u64,
    ) -> Result<(), PoolError> {
        let problems = spec.problems();
        if !problems.is_empty() {
            return Err(PoolError::Invalid(problems));
        }
        if self.pools.len() >= MAX_POOLS && !self.pools.contains_key(name) {
            return Err(PoolError::TooMany);
        }
        if let Some(parent) = &spec.parent {
            self.check_parent(name, parent, &live)?;
            self.check_below(name, spec, parent)?;
        }
        self.check_above(name, spec)
    }

    fn check_parent(
        &self,
        name: &PoolName,
        parent: &PoolName,
        live: impl Fn(&PoolName) -> u64,
    ) -> Result<(), PoolError> {
        if self.spec(parent).is_none() && parent != name {
            return Err(self.unknown_reference("spec.parent", parent));
        }
        if *parent == *DEFAULT {
            return Err(PoolError::BelowDefault);
        }
        let ancestors: Vec<&PoolName> = self.with_ancestors(parent).collect();
        if let Some(at) = ancestors.iter().position(|above| *above == name) {
            let cycle = std::iter::once(name).chain(ancestors.into_iter().take(at + 1));
            return Err(PoolError::Cycle { name: name.clone(), line: cycle.cloned().collect() });
        }
        let depth = ancestors.len() + self.height(name);
        if depth > MAX_DEPTH {
            return Err(PoolError::TooDeep { depth });
        }
        match live(parent) {
            0 => Ok(()),
            workloads => Err(PoolError::ParentTakesWorkloads { parent: parent.clone(), workloads }),
        }
    }

    /// Checks a pool against its parent, together with its siblings.
    fn check_below(&self, name: &PoolName, spec: &PoolSpec, parent: &PoolName) -> Result<(), PoolError> {
        let Some(above) = self.spec(parent) else { return Err(self.unknown_reference("spec.parent", parent)) };
        check_child(name, spec, parent, above)?;
        let siblings = self.all().into_iter().filter(|(other, s)| s.parent.as_ref() == Some(parent) && *other != name);
        let specs: Vec<&PoolSpec> = siblings.map(|(_, s)| s).chain([spec]).collect();
        check_sums(parent, above, &specs)
    }

    /// Checks a pool against the pools below it.
    fn check_above(&self, name: &PoolName, spec: &PoolSpec) -> Result<(), PoolError> {
        let below: Vec<(&PoolName, &PoolSpec)> =
            self.all().into_iter().filter(|(other, s)| s.parent.as_ref() == Some(name) && *other != name).collect();
        if below.is_empty() {
            return Ok(());
        }
        below.iter().try_for_each(|(child, s)| check_child(child, s, name, spec))?;
        check_sums(name, spec, &below.into_iter().map(|(_, s)| s).collect::<Vec<_>>())
    }

    /// Checks that a pool can be deleted. `live` is the number of its workloads that have not
    /// ended.
    ///
    /// # Errors
    /// The first reason why it can't.
    pub fn check_delete(&self, name: &PoolName, live: u64) -> Result<(), PoolError> {
        if *name == *DEFAULT {
            return Err(PoolError::Default);
        }
        if !self.pools.contains_key(name) {
            return Err(self.unknown_pool(name));
        }
        if let Some(first) = self.children(Some(name)).first() {
            if **first == *DEFAULT {
                return Err(PoolError::AboveDefault { name: name.clone() });
            }
            return Err(PoolError::HasChildren { name: name.clone(), first: (*first).clone() });
        }
        if let Some((owner, _)) = self.owners.iter().find(|(_, rule)| rule.spec.pool.as_ref() == Some(name)) {
            return Err(PoolError::Ruled { name: name.clone(), owner: owner.clone() });
        }
        match live {
            0 => Ok(()),
            workloads => Err(PoolError::LiveWorkloads { name: name.clone(), workloads }),
        }
    }

    /// Checks an owner's new rule.
    ///
    /// # Errors
    /// The first reason why it is rejected.
    pub fn check_owner(&self, owner: &Namespace, spec: &OwnershipSpec) -> Result<(), PoolError> {
        if self.owners.len() >= MAX_POOLS && !self.owners.contains_key(owner) {
            return Err(PoolError::TooMany);
        }
        if let Some(pool) = &spec.pool
            && self.spec(pool).is_none()
        {
            return Err(self.unknown_reference("spec.pool", pool));
        }
        let mut above = spec.parent.as_ref();
        for _ in 0..=MAX_DEPTH {
            match above {
                None => return Ok(()),
                Some(at) if at == owner => break,
                Some(at) => above = self.owners.get(at).and_then(|rule| rule.spec.parent.as_ref()),
            }
        }
        Err(PoolError::OwnerCycle { owner: owner.clone() })
    }
}

fn check_child(name: &PoolName, spec: &PoolSpec, parent: &PoolName, above: &PoolSpec) -> Result<(), PoolError> {
    let over = |resource: &Resource, what: &str, own: u64, limit: u64| PoolError::OverParent {
        resource: resource.clone(),
        what: what.into(),
        name: name.clone(),
        own: resource.show(own).into(),
        parent: parent.clone(),
        above: resource.show(limit).into(),
    };
    for (resource, quota) in &spec.resources.0 {
        let parents = above.quota(resource);
        if quota.reservation > parents.reservation {
            return Err(over(resource, "reservation", quota.reservation, parents.reservation));
        }
        // A pool without its own limit has its parent's.
        if let Some(limit) = quota.limit.filter(|limit| *limit > parents.cap()) {
            return Err(over(resource, "limit", limit, parents.cap()));
        }
    }
    Ok(())
}

fn check_sums(parent: &PoolName, above: &PoolSpec, below: &[&PoolSpec]) -> Result<(), PoolError> {
    let named = below.iter().flat_map(|spec| spec.resources.0.keys());
    for resource in named {
        let sum = below.iter().fold(0u64, |sum, spec| sum.saturating_add(spec.quota(resource).reservation));
        let reserved = above.quota(resource).reservation;
        if sum > reserved {
            return Err(PoolError::ChildrenReserve {
                resource: resource.clone(),
                parent: parent.clone(),
                sum: resource.show(sum),
                above: resource.show(reserved),
            });
        }
    }
    Ok(())
}
