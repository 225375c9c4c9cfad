//! Parses the words of a script's lines.

use super::*;

pub(super) fn option<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    words.iter().find_map(|w| w.strip_prefix(name)?.strip_prefix('='))
}

pub(super) fn number<T: std::str::FromStr>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is not a number"))
}

pub fn state_of(text: &str) -> AttemptState {
    let failed = |class| AttemptState::Failed { class, message: "it broke".into(), exit_code: None };
    match text {
        "accepted" => AttemptState::Accepted,
        "starting" => AttemptState::Starting { waiting_for: "2 of 4 members".into() },
        "unconfirmed" => AttemptState::unconfirmed_end("n0 does not respond"),
        "running" => AttemptState::Running,
        "succeeded" => AttemptState::Succeeded,
        "stopped" => AttemptState::Stopped,
        "user" => {
            AttemptState::Failed { class: FailureClass::User, message: "exit status 3".into(), exit_code: Some(3) }
        }
        "infrastructure" => failed(FailureClass::Infrastructure),
        "capacity" => failed(FailureClass::Capacity),
        _ => panic!("{text:?} is not a state"),
    }
}

pub(super) fn parse_report(text: &str) -> AttemptReport {
    let parts: Vec<&str> = text.split([':', '/']).collect();
    let mut report = report(parts[0], number(parts[1]), number(parts[2]), state_of(parts[3]));
    report.resized = parts.get(4).map(|resize| Resized {
        number: CommandNumber(number(resize)),
        settled: parts[5..].contains(&"settled"),
        missing: parts[5..].iter().filter_map(|part| missing(part)).collect(),
        leaving: vec![],
    });
    report
}

pub(super) fn missing(text: &str) -> Option<GroupPlacement> {
    let (group, share) = text.split_once('@')?;
    let (node, members) = share.split_once('*')?;
    let share = NodeShare { node: NodeName::new(node).unwrap(), members: number(members) };
    Some(GroupPlacement {
        group: GroupName::new(group).unwrap(),
        each: Default::default(),
        sku: None,
        nodes: vec![share],
    })
}

/// Parses `GROUP=COUNTxGPUSxSKU|SKU`, `GROUP=COUNTxMILLImxSKU|SKU` for shares of a GPU, or
/// `GROUP=COUNTxCPUcpu`.
pub(super) fn group_of(text: &str) -> Option<GroupSpec> {
    let (name, shape) = text.split_once('=')?;
    let (count, each) = shape.split_once('x')?;
    let (count, most) = count.split_once("..").unwrap_or((count, count));
    let grows = |group| match number::<u32>(most) - number::<u32>(count) {
        0 => group,
        more => elastic(group, more),
    };
    if let Some(cpu) = each.strip_suffix("cpu") {
        return Some(grows(group(name, number(count), number(cpu), 16, 0, &[])));
    }
    let (gpus, skus) = each.split_once('x').unwrap_or((each, ""));
    let skus: Vec<&str> = skus.split('|').filter(|s| !s.is_empty()).collect();
    if let Some(milli) = gpus.strip_suffix('m') {
        return Some(GroupSpec { gpus: Gpus(number(milli)), ..group(name, number(count), 1, 1, 0, &skus) });
    }
    let gpus: u64 = number(gpus);
    Some(grows(group(name, number(count), gpus * 8, gpus * 64, gpus, &skus)))
}

pub fn spec_of(words: &[&str]) -> WorkloadSpec {
    let groups: Vec<GroupSpec> = words.iter().filter_map(|w| group_of(w)).collect();
    let mut spec = if groups.iter().any(GroupSpec::is_elastic) { ray(1, groups) } else { batch(groups) };
    spec.priority = option(words, "priority").map_or(0, number);
    spec.pool = option(words, "pool").map(|p| p.parse().unwrap());
    spec.preemptible = (!words.contains(&"firm")).into();
    let secret = |name: &str| serde_json::json!({"name": name, "mountPath": format!("/secrets/{name}")});
    spec.secrets =
        option(words, "secret").map(|name| serde_json::from_value(secret(name)).unwrap()).into_iter().collect();
    let token = |audience: &str| serde_json::json!({"audience": audience, "mountPath": format!("/tokens/{audience}")});
    spec.tokens = option(words, "token").map(|name| serde_json::from_value(token(name)).unwrap()).into_iter().collect();
    if let Some(after) = option(words, "failover") {
        (spec.on_cluster_loss, spec.failover_after) = (OnClusterLoss::Failover, Some(Span(number(after))));
    }
    spec.expected_duration = option(words, "lasts").map(|ms| Span(number(ms)));
    spec.time_limit = option(words, "stops").map(|ms| Span(number(ms)));
    spec.retries.limit = option(words, "retries").map_or(0, number);
    let names = option(words, "after").into_iter().flat_map(|names| names.split(','));
    spec.depends_on = names.map(|n| Dependency::on_success(WorkloadName::new(n).unwrap())).collect();
    spec.placement.same_cluster_as = option(words, "beside").map(|n| WorkloadName::new(n).unwrap());
    spec.placement.spread = if words.contains(&"apart") { Spread::Nodes } else { Spread::None };
    spec.checkpoint_interval = option(words, "saves").map(|ms| Span(number(ms)));
    spec.grace_period = option(words, "grace").map(|ms| Span(number(ms)));
    spec.idle_timeout = option(words, "idle").map(|ms| Span(number(ms)));
    spec.placement.max_cost_per_hour = option(words, "most").map(|milli| Money(number(milli)));
    spec.ttl_after_finished = option(words, "ttl").map(|ms| Span(number(ms)));
    spec.placement.regions.require = option(words, "require").map(|r| Region::new(r).unwrap()).into_iter().collect();
    spec.placement.regions.prefer = option(words, "prefer").map(|r| Region::new(r).unwrap()).into_iter().collect();
    spec.placement.zones = ZoneSpec { require: zones(words, "zones"), prefer: zones(words, "prefer-zones") };
    let reads = option(words, "reads").into_iter().flat_map(|names| names.split(','));
    let need = |n: &str| DataNeed { data: data_key(n.trim_end_matches('!')), require: n.ends_with('!') };
    spec.data = reads.map(need).collect();
    spec
}

/// Parses `SIZE in=CLUSTER,... region=R,... uri=URI`.
pub fn data_of(words: &[&str]) -> DataSpec {
    let places = |name| option(words, name).into_iter().flat_map(|all| all.split(','));
    DataSpec {
        size: words[0].parse().unwrap(),
        clusters: places("in").map(cluster).collect(),
        regions: places("region").map(|r| Region::new(r).unwrap()).collect(),
        uri: option(words, "uri").map(|uri| DataUri::new(uri).unwrap()),
    }
}

pub(super) fn zones(words: &[&str], name: &str) -> Vec<Zone> {
    let all = option(words, name).into_iter().flat_map(|all| all.split(','));
    all.map(|zone| Zone::new(zone).unwrap()).collect()
}

/// Parses a name, or a URI with `SCHEME://`.
pub(super) fn data_key(text: &str) -> DataKey {
    DataUri::new(text).map_or_else(|_| DataKey::Name(DataName::new(text).unwrap()), DataKey::Uri)
}

pub fn pool(name: &str) -> PoolName {
    PoolName::new(name).unwrap()
}

/// Parses quotas like `gpu/H100=8/16/2/static`: reservation, limit (`-` for none), share, and
/// whether the reservation is never lent.
pub fn pool_of(words: &[&str]) -> PoolSpec {
    let quota = |word: &&str| {
        let (resource, parts) = word.split_once('=')?;
        let resource: Resource = resource.parse().ok()?;
        let parts: Vec<&str> = parts.split('/').collect();
        let amount = |at: usize| parts.get(at).filter(|p| **p != "-").map(|p| resource.parse(p).unwrap());
        let quota = Quota {
            reservation: amount(0).unwrap_or(0),
            limit: amount(1),
            share: parts.get(2).map_or(1, |p| number(p)),
            lending: if parts.contains(&"static") { Lending::Static } else { Lending::Elastic },
        };
        Some((resource, quota))
    };
    PoolSpec {
        parent: option(words, "parent").map(pool),
        resources: Quotas(words.iter().filter_map(quota).collect()),
        order: match option(words, "order") {
            Some(order) => serde_json::from_value(order.into()).unwrap(),
            None if words.contains(&"least") => QueueOrder::LeastServed,
            None => QueueOrder::Submitted,
        },
        preemption_within: if words.contains(&"within") { WithinPool::ByPriority } else { WithinPool::Never },
        max_grace_period: option(words, "grace").map(|ms| Span(number(ms))),
        min_run_time: option(words, "minrun").map(|ms| Span(number(ms))),
        priority_classes: Default::default(),
        budgets: vec![],
        reclaim_after: option(words, "reclaim-after").map(|ms| Span(number(ms))),
        balance_half_life: option(words, "half-life").map(|ms| Span(number(ms))),
        access: Access {
            submit: option(words, "allow").into_iter().flat_map(|all| all.split(',')).map(String::from).collect(),
            ..Access::default()
        },
    }
}

/// Parses `cordon`, `drain`, `uncordon` and `remove`. Words that are no options are the reason.
pub(super) fn cordoning(verb: &str, words: &[&str]) -> Command {
    let options = ["force", "for-good"];
    let reason_words: Vec<&str> =
        words[1..].iter().filter(|w| !options.contains(w) && !w.starts_with("most=")).copied().collect();
    let mut names = words[0].split('/');
    let cluster = cluster(names.next().unwrap());
    let reason = Some(reason_words.join(" ")).filter(|reason| !reason.is_empty());
    let to = match verb {
        "remove" => {
            let (reason, lost_for_good) = (reason.unwrap_or_default(), words.contains(&"for-good"));
            return Command::RemoveCluster { cluster, reason, lost_for_good };
        }
        "cordon" => Cordoning::Cordon { reason },
        "drain" => {
            let (force, max_at_once) = (words.contains(&"force"), option(words, "most").map(number));
            Cordoning::Drain { reason, force, max_at_once }
        }
        _ => Cordoning::Lift,
    };
    match names.next() {
        Some(node) => Command::CordonNode { cluster, node: node.parse().unwrap(), to },
        None => Command::Cordon { cluster, to },
    }
}
