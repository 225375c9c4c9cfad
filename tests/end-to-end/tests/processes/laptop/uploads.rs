//! The files that `--code` and the Python package choose in a real git repository.

use super::Laptop;
use crate::TestResult;
use crate::dev::Dev;
use crate::environment::TestEnvironment;

const REPOSITORY: &str = r#"
git init --quiet project && cd project
long=$(printf 'ü%.0s' {1..70})
mkdir -p src/data src/__pycache__ myenv node_modules private "$long"
touch src/data/{loader.py,dump.bin} src/__pycache__/a.pyc myenv/pyvenv.cfg node_modules/x private/key .env a.tmp "$long/f" src.txt
head -c 3000000 /dev/urandom >large
ln -s "./$long//f" link
printf 'data/\n*.{tmp,bak}\n' >.gitignore
printf 'private/\n!node_modules\n' >.tidewaterignore
git add --force .gitignore .tidewaterignore .env src/data/loader.py private large link "$long" src.txt
git -c user.name=test -c user.email=test@localhost commit --quiet --message 'Add the code'

listed=$(submit --dry-run --code . -- true 2>&1)
has "$listed" 'skipped environments and caches: __pycache__, myenv'
same "$(sed -n 's/^  //p' <<<"$listed" | xargs)" ".gitignore .tidewaterignore large link node_modules/x src/data/loader.py src.txt $long/f"
compare() {
  submit --name "cli-$1" --code "$2" --hold -- true
  PYTHONPATH=$REPOSITORY/client/python python3 -B -c \
    "import tidewater as tw; tw.Client().submit({**tw.batch('true'), 'hold': True}, name='python-$1', code='$2')"
  same "$(tidewater describe "python-$1" | grep -E '^(Code|Commit):')" "$(tidewater describe "cli-$1" | grep -E '^(Code|Commit):')"
  same "$(tidewater describe "cli-$1" | sed -n 's/^Commit: *//p')" "$(git rev-parse HEAD)$3"
}
compare all . ' with uncommitted changes'
compare part src ''
# As in a submodule, .git is a file here.
git init --quiet --separate-git-dir ../module.git module
echo secret >../module.git/info/exclude && touch module/{public,secret}
compare module . ' with uncommitted changes'
same "$(submit --dry-run --code module -- true 2>&1 | sed -n 's/^  //p')" public
git init --quiet vendor/clone && mkdir vendor/clone/data && echo data >vendor/clone/.gitignore
touch vendor/clone/data/{model.py,dump.bin} && git -C vendor/clone add --force data/model.py
compare clone . ' with uncommitted changes'
submit --code . --wait -- cat link src/data/loader.py vendor/clone/data/model.py
"#;

/// Both upload tracked files, skip environments, and get the same digest and commit.
pub fn are_the_same(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut dev = Dev::start(test_env)?;
    let laptop = Laptop::of(test_env, dev.api.places());
    laptop.run(REPOSITORY)?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}
