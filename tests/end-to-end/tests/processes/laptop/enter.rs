//! Commands, copies, ports and shells on the process runtime, and who may use them.

use testbed::Tool;

use super::Laptop;
use crate::TestResult;
use crate::deploy::Kubectl;
use crate::dev::Dev;
use crate::environment::TestEnvironment;
use crate::federation::free_port;
use crate::planes::programs;
use crate::sign_in::secure_dev;

/// Needs a workload `job` with two members, the variable A=b, and a file `index.html`, which it serves on `$PORT`.
pub const INSIDE: &str = r#"
same "$(tidewater exec job -- sh -c 'echo $A $(cat index.html)')" 'b hello'
same "$(tidewater exec job --worker 1 -- sh -c 'echo $TIDEWATER_MEMBER')" workers-1
fails 7 oops tidewater exec job -- sh -c 'echo oops >&2; exit 7'
fails 1 nothing-like-it tidewater exec job -- nothing-like-it
fails 3 'no worker 2' tidewater exec job --worker 2 -- true
tidewater exec job -- true "$(printf %32000s | tr ' ' x)"
fails 2 'longer than 32 KiB' tidewater exec job -- true "$(printf %33000s | tr ' ' x)"
head -c 20000000 /dev/urandom >random
tidewater exec job -i -- cat <random | cmp - random
has "$(script -qec "stty cols 97 rows 31; tidewater exec job -it -- sh -c 'sleep 1; stty size'" /dev/null < <(sleep 5))" '31 97'

mkdir -p 'my files/sub' back
cp random 'my files/sub/-x'
tidewater cp 'my files' job:.
tidewater cp 'job:my files' back
tidewater cp 'job:my files/sub/-x' renamed
cmp 'back/my files/sub/-x' random
cmp renamed random
tidewater exec job -- ln -s 'my files/sub/-x' last
tidewater cp job:last renamed
[ ! -L renamed ]
cmp renamed random
tidewater cp job: everything
cmp everything/last random
ln -s renamed link && mkfifo pipe
tidewater cp job:index.html link
same "$(cat renamed)" hello
fails 2 'neither a file' tidewater cp job:index.html pipe
tidewater cp link job:index.html
tidewater cp 'my files/.' job:.
tidewater exec job -- test -f sub/-x
fails 1 missing tidewater cp job:missing .

tidewater port-forward job ":$PORT" >forwarded &
eventually grep -q -- '->' forwarded
eventually prints hello curl -sm 9 --noproxy '*' "http://$(cut -d' ' -f1 forwarded)/index.html"
kill $!
wait $!

same "$($KUBECTL exec job-1 -- sh -c 'echo $TIDEWATER_MEMBER')" workers-1
fails 5 'exit code 5' $KUBECTL exec job-0 -- sh -c 'exit 5'
$KUBECTL cp random job-0:by-kubectl
$KUBECTL cp job-0:by-kubectl from-kubectl
cmp from-kubectl random

tidewater exec job -- sh -c 'echo inside; exec sleep 600' >lasting 2>&1 &
eventually grep -q inside lasting
tidewater cancel job --now
wait $! && false
fails 1 cancelled tidewater wait job
fails 1 'has ended' tidewater exec job -- true
"#;

const SHELL: &str = r#"
said=$(printf 'echo $((6 * 7)) $CUDA_VISIBLE_DEVICES $(cat index.html)\nexit\n' |
  script -qec "tidewater shell --name terminal --gpus 1 --code site --env $MARKED" /dev/null)
[[ $said =~ 42\ [0-9A-Za-z-]+\ hello ]]
fails 1 cancelled tidewater wait terminal
fails 9 '' tidewater shell --env "$MARKED" -- sh -c 'exit 9' </dev/null
fails 124 'timed out' tidewater shell --name late --gpus 8 --count 999 --timeout 1s </dev/null
has "$(tidewater get late)" Cancelled
tidewater shell --name held --env "$MARKED" -- sh -c 'echo inside; exec sleep 600' </dev/null >held 2>&1 &
eventually grep -q inside held
tidewater hold held
wait $! && false
grep -Ei '^held: .*(hold|held)' held
tidewater shell --name waits --gpus 8 --count 999 </dev/null &
eventually prints Queued tidewater get waits
kill -HUP $!
wait $! && false
has "$(tidewater get waits)" Cancelled
"#;

/// The CLI and kubectl reach the members of a job.
pub fn processes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let binaries = programs(&[Tool::Kubectl])?;
    let mut dev = Dev::start(test_env)?;
    let kubectl = Kubectl::at(test_env, &binaries, &dev.url)?.command(&[]);
    let laptop = Laptop::of(test_env, dev.api.places()).with_kubectl(&kubectl).with("PORT", free_port()?);
    laptop.run(
        r#"
        mkdir site && echo hello >site/index.html
        serve="[ \$RANK = 1 ] && exec sleep 600; exec python3 -m http.server --bind 127.0.0.1 $PORT"
        submit --name job --count 2 --code site --env A=b -- sh -c "$serve"
        tidewater wait job --for running
        fails 1 'tidewater port-forward' $KUBECTL port-forward job-0 ":$PORT"
        # A command ends with its client.
        tidewater exec job -- sh -c 'echo $$; exec sleep 600' >pid &
        eventually test -s pid
        kill -KILL $!
        eventually test ! -e "/proc/$(cat pid)"
        "#,
    )?;
    laptop.run(INSIDE)?;
    laptop.run(SHELL)?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}

const RIGHTS: &str = r#"
token() { tidewater token create "$1" --group "$2" --expires 1d | tail -n 1; }
as() { TIDEWATER_TOKEN=$1 tidewater -n team-a "${@:2}"; }
owner=$(token owner team-a) colleague=$(token colleague team-a) stranger=$(token stranger team-b)
as "$owner" submit --name job --env "$MARKED" -- sleep 600
as "$colleague" submit --name theirs --hold -- true
as "$owner" wait job --for running
same "$(as "$owner" get --mine -o name)" job
as "$owner" exec job -- true
as "$owner" ssh job -- true
fails 255 'only its submitter' as "$colleague" ssh job -- true
fails 255 'only its submitter' as "$colleague" ssh job -- -W localhost:80
tidewater -n team-a exec job -- true
for command in 'exec job -- true' 'cp job:x .' 'port-forward job :80'; do
  fails 1 'only its submitter' as "$colleague" $command
  fails 1 'namespaces: [team-a]' as "$stranger" $command
done
cat >ray.yaml <<'END'
{apiVersion: tidewater.dev/v1, kind: Workload, metadata: {name: ray}, spec: {hold: true,
 tokens: [{audience: vault, mountPath: /run/vault}], ray: {entrypoint: 'true', head: {cpu: 1, memory: 2Gi}}}}
END
tidewater -n team-a submit -f ray.yaml
fails 1 'only its submitter' as "$colleague" dashboard ray
fails 1 'only its submitter' $KUBECTL -n team-a --token "$colleague" --user nobody exec job-0 -- true

as "$owner" exec job -- sh -c 'echo $$; exec sleep 600' >pid 2>error &
eventually test -s pid
tidewater token revoke owner
wait $! && false
has "$(cat error)" 'your access has ended'
eventually test ! -e "/proc/$(cat pid)"
tidewater audit --user owner | grep 'exec workloads.*team-a/job.*succeeded'
tidewater audit --user colleague | grep 'exec pods.*team-a/job-0.*refused'
same "$(as "$colleague" cancel --mine -o name)" theirs
tidewater -n team-a delete job --wait
"#;

/// Only the submitter and admins get in, each entry is recorded, and a revocation ends it.
pub fn needs_the_submitter(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let binaries = programs(&[Tool::Kubectl])?;
    let (mut dev, url, _) = secure_dev(test_env)?;
    let kubeconfig = test_env.path("dev/kubeconfig");
    let anonymous = test_env.path("anonymous");
    std::fs::copy(&kubeconfig, &anonymous)?;
    let kubectl = Kubectl::new(test_env, &binaries, anonymous)?;
    kubectl.run(&["config", "set-credentials", "nobody"])?;
    let laptop = Laptop::of(test_env, &[url]).with("TIDEWATER_KUBECONFIG", kubeconfig.display());
    laptop.with_kubectl(&kubectl.command(&[])).run(RIGHTS)?;
    dev.terminate()?;
    Ok(TestResult::Passed)
}
