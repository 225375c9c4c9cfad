//! The real OpenSSH client and rsync, against jobs without an SSH server.

use super::Laptop;
use crate::TestResult;
use crate::dev::Dev;
use crate::environment::TestEnvironment;

const START: &str = r#"
mkdir site && echo hello >site/index.html
submit --name job --count 2 --code site -- sleep 600
tidewater wait job --for running
"#;

/// Needs the running workload `job`, with two members and the file `index.html`.
pub const SESSIONS: &str = r#"
tidewater ssh --config >ssh.conf
ssh() { command ssh -F ssh.conf "$@"; }
same "$(tidewater ssh job -- cat index.html </dev/null)" hello
same "$(ssh -n worker1@job.default.tidewater 'echo $RANK')" 1
fails 7 problem ssh -n job.tidewater 'echo problem >&2; exit 7'
has "$(ssh -tt job.tidewater <<<'tty; exit')" /dev/pts/
# VS Code sends its installer to a shell without a terminal.
same "$(ssh -T job.tidewater <<<'echo $((6 * 7))')" 42
# More than all buffers hold, in both directions at once.
head -c 30000000 /dev/urandom >noise
ssh job.tidewater cat <noise | cmp - noise
fails 255 'own ports' ssh -n -W other.invalid:80 job.tidewater
fails 255 nobody ssh -n nobody.tidewater true
"#;

/// Needs a web server for `index.html` on `PORT`.
pub const FORWARDING: &str = r#"
socks=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
ssh -F ssh.conf -N -L "./web.sock:localhost:$PORT" -D "127.0.0.1:$socks" job.tidewater &
eventually prints hello curl -sm 30 --noproxy '*' --unix-socket web.sock http://localhost/index.html
same "$(curl -sm 30 --noproxy '' --socks5 "127.0.0.1:$socks" "http://127.0.0.1:$PORT/index.html")" hello
kill $!
"#;

const WEB_SERVER: &str = r#"
ssh -nF ssh.conf job.tidewater 'python3 -m http.server --bind 127.0.0.1 0 >served 2>&1 &'
eventually prints 'Serving HTTP' tidewater exec job -- cat served
PORT=$(tidewater exec job -- sed -n 's/.* port \([0-9]*\) .*/\1/p' served)
"#;

const RSYNC: &str = r#"
rsync -a -e 'ssh -F ssh.conf' noise job.tidewater:copied/
rsync -a -e 'ssh -F ssh.conf' job.tidewater:copied/noise returned
cmp noise returned
tidewater cancel job --now
fails 1 cancelled tidewater wait job
fails 255 'is Cancelled' tidewater ssh job
"#;

/// Commands, terminals, forwarded ports and rsync work.
pub fn processes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut dev = Dev::start(test_env)?;
    let laptop = Laptop::of(test_env, dev.api.places());
    laptop.run(START)?;
    laptop.run(SESSIONS)?;
    laptop.run(&[WEB_SERVER, FORWARDING].concat())?;
    laptop.run(RSYNC)?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}
