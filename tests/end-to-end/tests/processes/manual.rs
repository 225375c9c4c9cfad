//! The README, the tutorial and the examples of the task pages work as they are written (`tests/manual/follow.py`).

use crate::TestResult;
use crate::environment::TestEnvironment;
use crate::laptop::Laptop;
use crate::laptop::python::FROM_WHEEL;

const FOLLOW: &str = r#"python3 -B "$REPOSITORY/tests/manual/follow.py""#;

pub fn tutorial_works_as_written(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    Laptop::of(test_env, &[]).run(&format!(r#"{FOLLOW} "$REPOSITORY/docs/tutorial.md""#))?;
    Ok(TestResult::Passed)
}

pub fn readme_and_task_pages_work_as_written(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let laptop = Laptop::of(test_env, &[]);
    laptop.run(FROM_WHEEL)?;
    let task_pages = laptop.run(r#"grep -lE '^ *(```console|import tidewater)' "$REPOSITORY"/docs/tasks/*.md"#)?;
    for page in ["$REPOSITORY/README.md"].into_iter().chain(task_pages.lines()) {
        laptop.run(&format!(r#"PATH=$PWD/venv/bin:$PATH {FOLLOW} "{page}""#))?;
    }
    Ok(TestResult::Passed)
}

/// A page whose output is wrong, or whose code fails, must not pass.
pub fn checker_detects_wrong_examples(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    test_env.write("output.md", "```console\n$ echo 48 free\n0 free\n```\n")?;
    test_env.write("code.md", "```python\nimport tidewater_that_is_missing\n```\n")?;
    Laptop::of(test_env, &[]).run(&format!(
        "fails 1 'lacks the line' {FOLLOW} output.md
        fails 1 ModuleNotFoundError {FOLLOW} code.md"
    ))?;
    Ok(TestResult::Passed)
}
