"""Runs the job of an attempt in its Ray cluster, under the attempt's guard: `ray_driver.py JOB.json`.

It waits until every node of the gang has joined, submits the job once through Ray's job REST API with a fixed submission
ID, copies the job's log to stdout, and exits with 0 on success, or with 1 and the reason in the verdict file. It only uses
the standard library, so that it starts quickly. It runs under the guard instead of in the agent, so that a restart of the
agent neither loses the job nor submits it again.
"""

import json
import os
import sys
import time
import urllib.error
import urllib.request

POLL_S = 0.25
# Time for the head to start and the gang to join, and time that a running head may not respond.
START_TIMEOUT_S = float(os.environ.get("TIDEWATER_RAY_START_TIMEOUT", 180))
RESPONSE_TIMEOUT_S = 60
HEAD_CHECK_S = 2
TAIL_BYTES = 2048
TAIL_LINES = 12
# Ray's reasons for not starting a driver that come from the job's runtime environment or resources.
OF_OPTIONS = ("RUNTIME_ENV_SETUP_FAILURE", "JOB_SUPERVISOR_ACTOR_START_FAILURE", "JOB_SUPERVISOR_ACTOR_START_TIMEOUT")


class Unreachable(Exception):
    pass


class Refused(Unreachable):
    pass


class Job:
    def __init__(self, job):
        self.job = job
        self.token = os.environ.get("RAY_AUTH_TOKEN", "")
        # No proxy is used for loopback addresses.
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        self.log = None
        self.unread = b""

    def request(self, path, body=None, package=None):
        """Returns the JSON of the response, or None for 404."""
        request = urllib.request.Request(self.job["dashboard"] + path)
        request.add_header("Authorization", "Bearer " + self.token)
        if body is not None:
            request.data = json.dumps(body).encode()
            request.add_header("Content-Type", "application/json")
        if package is not None:
            request.method = "PUT"
            request.data = package
            request.add_header("Content-Length", str(os.fstat(package.fileno()).st_size))
        try:
            with self.opener.open(request, timeout=RESPONSE_TIMEOUT_S if package else 15) as response:
                return None if package else json.load(response)
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            kind = Refused if error.code == 400 else Unreachable
            raise kind(f"{path}: HTTP {error.code}: {error.read().decode(errors='replace')[-500:]}")
        except (OSError, ValueError) as error:
            raise Unreachable(f"{path}: {error}")

    def write_status(self, text):
        path = self.job["ready"]
        with open(path + ".new", "w") as file:
            file.write(text)
        os.rename(path + ".new", path)

    def wait_for_gang(self):
        wanted, reported = self.job["nodes"], None
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            try:
                joined = self.joined()
                problem = f"{joined} of {wanted} Ray nodes joined"
                if joined >= wanted:
                    return
            except Unreachable as error:
                problem = "Ray's head to start"
                last = error
            if time.monotonic() > deadline:
                detail = "" if problem.endswith("joined") else f" ({last})"
                self.fail("infrastructure", f"Ray did not start within {START_TIMEOUT_S:g} s: {problem}{detail}")
            if problem != reported:
                reported = problem
                self.write_status(problem)
            time.sleep(POLL_S)

    def raylets(self):
        nodes = self.request("/nodes?view=summary")
        if nodes is None:
            raise Unreachable("no list of nodes yet")
        return [node["raylet"] for node in nodes["data"]["summary"]]

    def joined(self):
        return sum(raylet.get("state") == "ALIVE" for raylet in self.raylets())

    def check_head(self, node_id):
        """The head's raylet supervises the job. If it gives up, `ray start` goes on, and the job's status never changes."""
        for raylet in self.raylets():
            # A dead node's record does not say that it was the head.
            if node_id and raylet.get("nodeId") == node_id and raylet.get("state") == "DEAD":
                self.fail("infrastructure", f"Ray's head has ended: {raylet.get('stateMessage')}")

    def submit(self):
        """Submits the job. A response may get lost, so it checks for the job before it submits it again."""
        deadline = time.monotonic() + RESPONSE_TIMEOUT_S * (1 + len(self.job["packages"]))
        body = {**self.job["options"], "entrypoint": self.job["entrypoint"], "submission_id": self.job["id"]}
        while True:
            try:
                if self.request("/api/jobs/" + self.job["id"]) is None:
                    self.upload_packages()
                    self.request("/api/jobs/", body)
                return
            except Unreachable as error:
                # Ray also refuses the repetition of a request that has arrived meanwhile.
                if isinstance(error, Refused) and "already exists" not in str(error):
                    self.fail("user", f"Ray refused the job: {error}")
                if time.monotonic() > deadline:
                    self.fail("infrastructure", f"Ray did not accept the job: {error}")
            time.sleep(1)

    def upload_packages(self):
        """Gives Ray the files of the workload's code, which is the current directory, that the runtime environment names."""
        for name in self.job["packages"]:
            if not os.path.isfile(name):
                self.fail("user", f"the runtime environment uses gcs://{name}, but spec.code has no such file")
            with open(name, "rb") as package:
                self.request("/api/packages/gcs/" + name, package=package)

    def follow(self):
        last_response = last_check = time.monotonic()
        while True:
            self.copy_log()
            try:
                info = self.request("/api/jobs/" + self.job["id"])
                last_response = time.monotonic()
                if info and not info.get("end_time") and last_response - last_check > HEAD_CHECK_S:
                    last_check = last_response
                    self.check_head(info.get("driver_node_id"))
            except Unreachable as error:
                if time.monotonic() - last_response > RESPONSE_TIMEOUT_S:
                    self.fail("infrastructure", f"Ray's head does not respond any more: {error}")
                info = {}
            if info is None:
                self.fail("infrastructure", "Ray's head lost the job")
            if info.get("status") in ("SUCCEEDED", "FAILED", "STOPPED"):
                # The program's last output may not be in the file yet.
                time.sleep(POLL_S)
                self.copy_log()
                return info
            time.sleep(POLL_S)

    def copy_log(self):
        try:
            self.log = self.log or open(self.job["log"], "rb")
        except FileNotFoundError:
            return
        while piece := self.log.read(1 << 16):
            sys.stdout.buffer.write(piece)
            self.unread = (self.unread + piece)[-TAIL_BYTES:]
        sys.stdout.buffer.flush()

    def conclude(self, info):
        if info["status"] == "SUCCEEDED":
            return
        code = info.get("driver_exit_code")
        if info["status"] == "STOPPED":
            self.fail("user", "the Ray job was stopped through Ray's own API")
        end = "\n".join(self.unread.decode(errors="replace").splitlines()[-TAIL_LINES:])
        if code is None and "UnicodeDecodeError" in str(info.get("message")):
            # Ray reads the log of a driver that has failed, before it records the exit code.
            what = "the Ray job failed, and Ray has lost its exit code because its log is not UTF-8"
            self.fail("user", f"{what}; the end of its log:\n{end}")
        if code is None:
            is_own = self.job["options"] and info.get("error_type") in OF_OPTIONS
            # The first line names the step, and the end of a traceback has the cause.
            first, _, rest = str(info.get("message")).partition("\n")
            said = f"{first[:TAIL_BYTES // 4]}\n{rest[-TAIL_BYTES // 2:]}".strip()
            self.fail("user" if is_own else "infrastructure", "Ray could not run the job: " + said)
        if code in (-9, 137):
            what = "the Ray job's driver was killed by SIGKILL: by the kernel because memory ran out, or by another process"
            self.fail("infrastructure", f"{what}; the end of its log:\n{end}", 137)
        code = code if code >= 0 else 128 - code
        self.fail("user", f"the Ray job ended with exit code {code}; the end of its log:\n{end}", code)

    def fail(self, reason_class, message, code=None):
        path = self.job["verdict"]
        with open(path + ".new", "w") as file:
            json.dump({"class": reason_class, "message": message, "exit_code": code}, file)
        os.rename(path + ".new", path)
        sys.exit(1)


def main():
    with open(sys.argv[1]) as file:
        job = Job(json.load(file))
    job.wait_for_gang()
    job.write_status("running")
    job.submit()
    job.conclude(job.follow())


main()
