//! The commands of a normal day.

use super::Laptop;
use crate::TestResult;
use crate::dev::Dev;
use crate::environment::TestEnvironment;

const SUBMISSIONS: &str = r#"
name=$(submit -o name --label team=a -- sh -c 'echo try; exit 3')
[[ $name =~ ^sh-[a-z0-9]{5}$ ]]
fails 1 'exit code 3' tidewater wait "$name"
fails 1 "tidewater rerun $name" tidewater resume "$name"
copy=$(tidewater rerun "$name" -o name)
[[ $copy =~ ^$name-[a-z0-9]{5}$ ]]
fails 1 failed tidewater wait "$copy"
same "$(tidewater logs "$copy")" try
fails 3 nobody tidewater wait nobody

cat >job.yaml <<'END'
{apiVersion: tidewater.dev/v1, kind: Workload, metadata: {name: job},
 spec: {env: {A: old, B: kept}, batch: {command: [sh, -c, 'echo $A $B'], groups: [{cpu: 1, memory: 1Gi}]}}}
END
same "$(submit -f job.yaml --dry-run)" 'workload/job created (dry run)'
has "$(submit -f job.yaml --dry-run --code . -o yaml 2>&1)" 'not uploaded'
fails 3 job tidewater get job
submit -f job.yaml --name other --env A=new --label team=b --wait
same "$(tidewater logs other)" 'new kept'
fails 1 other submit -f job.yaml --name other --dry-run
fails 2 'the files have 2' submit -f job.yaml -f <(sed 's/name: job/name: second/' job.yaml) --name one
has "$(submit --timeout 10m -- true 2>&1)" --time-limit

submit --name long --label team=b -- sleep 600
fails 124 --time-limit tidewater wait long --timeout 1s
tidewater wait long --for running
fails 1 'has not ended' tidewater rerun long
same "$(tidewater get -l team=a -o name | sort | xargs)" "$name $copy"
same "$(tidewater cancel -l 'team in (a,b)' -o name)" long
fails 2 'KEY=VALUE' tidewater delete -l 'team in a'
fails 2 'cannot be used' tidewater delete other -l team=a
tidewater delete -l team --wait
same "$(tidewater get -l team -o name)" ''
"#;

const LOGS: &str = r#"
submit --name talks --count 2 -- sh -c "seq 5; until [ -e $PWD/go ]; do sleep 0.1; done; echo late; while printf '\r%s%%' \$((n += 1)); do sleep 0.2; done"
eventually prints 'workers-0 | 5' tidewater logs talks
eventually prints 'workers-1 | 5' tidewater logs talks
same "$(tidewater logs talks --tail 1 | sort | xargs)" 'workers-0 | 5 workers-1 | 5'
same "$(tidewater logs talks --tail 2 --worker 1 | xargs)" '4 5'
[[ $(tidewater logs talks --timestamps --tail 1 --worker 0) =~ ^20..-..-..T..:..:..\.[0-9]{9}Z\ 5$ ]]
eventually eval 'same "$(tidewater logs talks --since 3s)" "" 2>/dev/null'
tidewater logs talks --follow --tail 1 >followed &
eventually grep -q 5 followed
touch go
eventually grep -q 'workers-0 | 3%' followed
eventually grep -q 'workers-1 | 3%' followed
tidewater cancel talks --now
wait $!
same "$(grep -c '| [1-4]$' followed)" 0
same "$(tidewater logs talks --since 1h --worker 0 | head -n 6 | xargs)" '1 2 3 4 5 late'
"#;

const FLAGS: &str = r#"
printf 'export A=file\nB="two words"\n' >settings.env
A=mine submit -f job.yaml --name mixed --gpus 4 --memory 2GiB --priority 3 --image mine:1 --env-file settings.env --env A --label k=v --wait
same "$(tidewater logs mixed)" 'mine two words'
for text in '1 cpu, 2Gi, 4 gpu' 'Priority:    3' "sh -c 'echo \$A \$B'" mine:1 'B=two words' k=v; do has "$(tidewater describe mixed)" "$text"; done
fails 2 'no such variable' submit --env UNSET_HERE -- true
fails 2 'tip: --time-limit' submit --time 1h -- true
has "$(submit --dry-run --env HF_TOKEN=abc -- true 2>&1)" 'HF_TOKEN looks like a key'
same "$(submit --dry-run --env MAX_TOKEN=5 --env 'PAD_TOKEN=<pad>' -- true 2>&1 >/dev/null)" ''
has "$(submit --dry-run --array 0-1 -- echo '$TIDEWATER_ARRAY_INDEX' 2>&1)" 'write $(TIDEWATER_ARRAY_INDEX)'
printf '#!/bin/bash\n#SBATCH --gres=gpu:4\n#SBATCH --array=0-3\n' >job.sbatch
has "$(submit --dry-run -- bash job.sbatch 2>&1)" 'submit it with --gpus 4 --array 0-3'
has "$(submit -f job.sbatch 2>&1)" 'job.sbatch is a Slurm script'
fails 3 'only pods have events' tidewater logs mixed --events

has "$(submit --name huge --gpus 16 -- true 2>&1)" 'has 8: try --count 2 --gpus 8'
has "$(tidewater why huge | head -n 3 | xargs)" '--count 2 --gpus 8 What you can do:'
same "$(tidewater get --phase queued -o name)" huge
same "$(tidewater get --sort age --chunk-size 1 -o name | tail -n 2 | xargs)" 'mixed huge'
fails 2 'one line' tidewater cancel huge --reason "$(seq -s ' ' 1000)"
tidewater cancel huge --reason 'wrong size'
has "$(tidewater get huge -o wide)" 'wrong size'
tidewater pool apply -f - <<<'{apiVersion: tidewater.dev/v1, kind: ResourcePool, metadata: {name: models, annotations: null},
  spec: {resources: {gpu/H100: {reservation: 7}}}}'
has "$(tidewater pools)" '7 H100'
"#;

/// On a terminal, nothing may come between the two parts of a line.
const TERMINAL: &str = r#"
TERM=xterm python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])' tidewater submit --env "$MARKED" --follow -- \
  sh -c "printf 'epoch 1: '; until [ -e $PWD/seen ]; do sleep 0.1; done; sleep 0.5; echo loss" </dev/null >screen &
eventually grep -q 'epoch 1: ' screen
touch seen
wait $!
has "$(cat screen)" 'epoch 1: loss'
"#;

/// Names, dry runs, reruns, selectors, waits, and parts of logs.
pub fn commands(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut dev = Dev::start(test_env)?;
    let laptop = Laptop::of(test_env, dev.api.places());
    laptop.run(SUBMISSIONS)?;
    laptop.run(FLAGS)?;
    laptop.run(TERMINAL)?;
    laptop.run(LOGS)?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}
