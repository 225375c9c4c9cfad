//! Seeded Jobs with random combinations of fields, and scripts for them. The scripts avoid the documented differences
//! in outcome, which have written cases.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::case::{Case, FAILS_INDEX, FAILS_JOB, IGNORED, Step, disruption_rule, exit_code_rule};
use super::model::{Model, Rules};

/// The most failures and evictions in a script. Tidewater's back-off between attempts takes real time.
const MAX_FAILURES: usize = 3;
const KUBERNETES_BACKOFF_LIMIT: u32 = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Indexed,
    Counted,
    WorkQueue,
    Ranks,
}

struct Generator {
    random: ChaCha8Rng,
    shape: Shape,
    spec: Value,
    /// The rules as Kubernetes applies them.
    rules: Rules,
    /// The codes with which its pods may fail.
    exit_codes: Vec<i32>,
    has_disruption_rule: bool,
}

/// Makes a case that depends only on the seed and its number.
pub fn case(seed: u64, number: u64) -> Case {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    random.set_stream(number);
    let shape = match random.random_range(0..12) {
        0 => Shape::WorkQueue,
        1 | 2 => Shape::Ranks,
        3 | 4 => Shape::Counted,
        _ => Shape::Indexed,
    };
    let rules = Rules { backoff_limit: KUBERNETES_BACKOFF_LIMIT, eviction: 1, ..Rules::default() };
    let mut generator =
        Generator { random, shape, spec: json!({}), rules, exit_codes: vec![1, 1], has_disruption_rule: false };
    let case = generator.sized(Case::new(&format!("random-{number}")));
    generator.retries();
    generator.failure_policy();
    generator.success_policy();
    generator.lifetime();
    generator.avoid_verdict_race();
    case.then(generator.script()).spec(generator.spec)
}

impl Generator {
    fn chance(&mut self, probability: f64) -> bool {
        self.random.random_bool(probability)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }

    /// Sets a field of the specification to a small number.
    fn limit(&mut self, field: &str, max: u32) -> u32 {
        let limit = self.random.random_range(0..=max);
        self.spec[field] = json!(limit);
        limit
    }

    fn sized(&mut self, case: Case) -> Case {
        let parallelism = self.random.random_range(1 + u32::from(self.shape == Shape::Ranks)..=3);
        let completions = match self.shape {
            Shape::Indexed | Shape::Counted => self.random.random_range(1..=5),
            Shape::WorkQueue | Shape::Ranks => parallelism,
        };
        self.rules.parallelism = parallelism;
        self.rules.completions = completions;
        if self.shape == Shape::Counted && self.chance(0.7) {
            self.spec["completionMode"] = json!("NonIndexed");
        }
        match self.shape {
            Shape::Indexed => case.indexed(completions, parallelism),
            Shape::Counted => case.spec(json!({"completions": completions, "parallelism": parallelism})),
            Shape::WorkQueue => case.spec(json!({"parallelism": parallelism})),
            Shape::Ranks => case.ranks(parallelism),
        }
    }

    fn retries(&mut self) {
        let is_per_index = self.shape == Shape::Indexed && self.chance(0.45);
        if is_per_index {
            self.rules.backoff_limit = u32::MAX;
            self.rules.backoff_limit_per_index = Some(self.limit("backoffLimitPerIndex", 1));
            self.rules.max_failed_indexes = self.chance(0.5).then(|| self.limit("maxFailedIndexes", 1));
        } else if (self.shape == Shape::Indexed || self.rules.parallelism == 1) && self.chance(0.25) {
            self.rules.restarts_in_place = true;
            self.spec["template"] = json!({"spec": {"restartPolicy": "OnFailure"}});
        }
        if self.chance(if is_per_index { 0.2 } else { 0.8 }) {
            self.rules.backoff_limit = self.limit("backoffLimit", 3);
        }
    }

    fn failure_policy(&mut self) {
        let mut rules = vec![];
        let is_wanted = !self.rules.restarts_in_place && self.chance(0.6);
        for (action, code) in [("Ignore", IGNORED), ("FailJob", FAILS_JOB), ("FailIndex", FAILS_INDEX), ("Count", 2)] {
            if is_wanted && (code != FAILS_INDEX || self.rules.backoff_limit_per_index.is_some()) && self.chance(0.5) {
                rules.push(exit_code_rule(action, code));
                self.exit_codes.push(code);
            }
        }
        self.has_disruption_rule = is_wanted && self.chance(0.5);
        if self.has_disruption_rule {
            let (action, code) = self.pick(&[("Ignore", IGNORED), ("Count", 1), ("FailJob", FAILS_JOB)]);
            rules.push(disruption_rule(action));
            self.rules.eviction = code;
        }
        if !rules.is_empty() {
            self.spec["podFailurePolicy"] = json!({"rules": rules});
        } else if self.chance(0.3) {
            self.spec["podReplacementPolicy"] = json!(self.pick(&["Failed", "TerminatingOrFailed"]));
        }
    }

    fn success_policy(&mut self) {
        if !matches!(self.shape, Shape::Indexed | Shape::Ranks) || self.chance(0.7) {
            return;
        }
        let all = 0..self.rules.completions;
        let first = self.random.random_range(all.clone());
        let some = first..self.random.random_range(first..all.end) + 1;
        let list = some.clone().map(|index| index.to_string()).collect::<Vec<_>>().join(",");
        let count = self.random.random_range(1..=some.len());
        let (rule, success) = match self.random.random_range(0..3) {
            0 => (json!({"succeededCount": count}), (all, count)),
            1 => (json!({"succeededIndexes": list}), (some.clone(), some.len())),
            _ => (json!({"succeededIndexes": list, "succeededCount": count}), (some, count)),
        };
        self.spec["successPolicy"] = json!({"rules": [rule]});
        self.rules.success = Some(success);
    }

    /// By default a terminating pod counts as failed. If the controller stops pods and has to judge again, Kubernetes'
    /// own result for these Jobs would therefore depend on timing.
    fn avoid_verdict_race(&mut self) {
        if self.rules.success.is_some() || self.rules.backoff_limit_per_index.is_some() {
            self.spec["podReplacementPolicy"] = json!("Failed");
        }
    }

    /// These times never pass, so they must change nothing.
    fn lifetime(&mut self) {
        let day = json!(86_400);
        for (field, value) in
            [("suspend", &json!(true)), ("activeDeadlineSeconds", &day), ("ttlSecondsAfterFinished", &day)]
        {
            if self.chance(0.2) {
                self.spec[field] = value.clone();
            }
        }
    }

    /// Returns the rules with Tidewater's documented differences.
    fn tidewater_rules(&self) -> Rules {
        let mut rules = self.rules.clone();
        let expects_retries = rules.restarts_in_place || self.spec["podFailurePolicy"].is_object();
        if rules.backoff_limit == KUBERNETES_BACKOFF_LIMIT && !expects_retries {
            rules.backoff_limit = 0;
        }
        if !self.has_disruption_rule {
            rules.eviction = IGNORED;
        }
        rules
    }

    fn script(&mut self) -> Vec<Step> {
        let mut script = vec![];
        if self.spec["suspend"] == true {
            script.extend([Step::Suspended, Step::SetSuspend(false)]);
        }
        let mut models = [self.rules.clone(), self.tidewater_rules()].map(Model::new);
        let mut stops = vec![Step::Preempt, Step::Hold, Step::Move];
        let mut failures = 0;
        let mut runs_as_tasks = false;
        while let running @ [_, ..] = &models[0].running()[..] {
            let succeeded = models[0].succeeded();
            let settle = Step::Settle { running: running.len() as u32, succeeded };
            let index = self.pick(running);
            // Ranks would all run again, and a work queue starts no more pods.
            let is_finishing = succeeded > 0 && matches!(self.shape, Shape::Ranks | Shape::WorkQueue);
            // Kubernetes has no count of restarts that outlives a pod.
            let has_restarts = self.rules.restarts_in_place && failures > 0;
            let may_stop = !is_finishing && !has_restarts && stops.len() > 1;
            if may_stop && self.chance(if succeeded > 0 { 0.35 } else { 0.15 }) {
                script.extend([settle, stops.swap_remove(self.random.random_range(0..stops.len()))]);
                runs_as_tasks |= succeeded > 0 && self.spec["completionMode"] != "NonIndexed";
                continue;
            }
            let must_succeed = is_finishing || (runs_as_tasks && self.rules.restarts_in_place);
            let fails = !must_succeed && failures < MAX_FAILURES && self.chance(0.4);
            let mut next = models.clone();
            let step = if fails && !self.rules.restarts_in_place && self.chance(0.35) {
                next.iter_mut().for_each(|model| model.evict(index));
                Step::Evict(index)
            } else {
                let code = if fails { self.pick(&self.exit_codes.clone()) } else { 0 };
                next.iter_mut().for_each(|model| model.exit(index, code));
                Step::Exit(index, code)
            };
            if next[0].agrees_with(&next[1]) {
                models = next;
                failures += usize::from(fails);
                script.extend([settle, step]);
            }
        }
        self.add_outage(&mut script);
        script
    }

    /// The agents restart when all other cases have ended, so only one of the last two exits waits for that.
    fn add_outage(&mut self, script: &mut [Step]) {
        if let Some(step) = script.iter_mut().rev().nth(self.pick(&[0, 2]))
            && let Step::Exit(index, code) = *step
            // The controller may delete a pod that has restarted too often, and with it the evidence.
            && (code == 0 || !self.rules.restarts_in_place)
            && self.chance(0.5)
        {
            *step = Step::ExitUnseen(index, code);
        }
    }
}
