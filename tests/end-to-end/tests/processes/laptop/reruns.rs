//! Stages and trials that fail, are fixed, and run again.

use super::Laptop;
use crate::TestResult;
use crate::dev::Dev;
use crate::environment::TestEnvironment;

const PIPELINE: &str = r#"
mkdir work && echo 'raise KeyError("DA" + "TA")' >work/prep.py
has "$(submit --name train --depends-on prep --label line=a -- true 2>&1)" 'prep does not exist'
submit --name report --depends-on train --label line=a -- echo reported
submit --name cleanup --after-any prep -- true
submit --name prep --code work --label line=a --follow -- python3 prep.py >said 2>&1 || true
same "$(grep -c Traceback said)" 1
has "$(tail -n 1 said)" "prep failed: KeyError: 'DATA'"
same "$(tidewater describe prep | grep -c Traceback)" 1
for command in wait 'wait --for running' 'logs --follow'; do
  fails 1 "report can't start, because its dependency prep failed: KeyError" tidewater $command report
done
has "$(tidewater why report)" 'tidewater rerun prep --replace'
tidewater wait cleanup
echo 'import os; print(os.environ["DATA"])' >work/prep.py
same "$(tidewater rerun prep --replace --code work --env DATA=fixed --memory 2Gi --follow | tail -n 1)" fixed
tidewater wait -l line=a
has "$(tidewater logs prep-run1)" KeyError
fails 2 'only a failed or cancelled' tidewater rerun prep --name prep
"#;

const SWEEP: &str = r#"
printf 'LR,NOTE\n1,"a b"\n0,$(LR); x\n' >trials.csv
echo 'import os, sys; print(1 / int(sys.argv[1]), os.environ["NOTE"])' >work/trial.py
fails 1 'task 1: ZeroDivisionError' submit --name sweep --parameters trials.csv --code work --wait -- python3 trial.py '$(LR)'
has "$(submit --name best --depends-on sweep -- true 2>&1)" 'sweep failed'
has "$(tidewater tasks sweep --state failed)" 'LR=0'
sed -i 's,1 /,1 +,' work/trial.py
same "$(tidewater rerun sweep --code work --env LR=5 --follow | grep '^\[')" '[1] 6 $(LR); x'
tidewater wait best
same "$(tidewater logs sweep)" $'[0] 1.0 a b\n[1] 6 $(LR); x'
has "$(tidewater logs "$(tidewater describe sweep --index 1 | grep -o 'sweep-[^ ]*-run1')")" ZeroDivisionError
[ "$(tidewater describe sweep --index 0 | grep Code:)" != "$(tidewater describe sweep --index 1 | grep Code:)" ]
has "$(tidewater rerun sweep --name copy --env LR=4 --follow)" '[1] 0.25'
"#;

/// A rerun with new code releases the later stages, and the failed run keeps its log.
pub fn survive_a_bug(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut dev = Dev::start(test_env)?;
    let laptop = Laptop::of(test_env, dev.api.places());
    laptop.run(PIPELINE)?;
    laptop.run(SWEEP)?;
    laptop.run(super::setup::BATCH)?;
    laptop.run(super::setup::PIP)?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}
