"""What `JobSubmissionClient` sees, of Tidewater and of a real head: `ray_client.py ADDRESS [--without-pip]`."""

import asyncio
import sys
import time
import unittest
import zipfile
from pathlib import Path

from ray.job_submission import JobStatus, JobSubmissionClient

PATIENCE_S = 600
ADDRESS = sys.argv[1]
HAS_PIP = "--without-pip" not in sys.argv

JOB = """
import json, os, sys
import ray
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

@ray.remote(num_cpus=0)
def total():
    return sum(__import__(module).VALUE for module in sys_modules) + int(open("data.txt").read())

sys_modules = sys.argv[1:]
ray.init()
places = [NodeAffinitySchedulingStrategy(node["NodeID"], soft=False) for node in ray.nodes()]
print("totals", set(ray.get([total.options(scheduling_strategy=place).remote() for place in places])))
print("variable", os.environ["ODD"])
print("owner", json.loads(os.environ["RAY_JOB_CONFIG_JSON_ENV_VAR"])["metadata"]["owner"])
held = {name: amount - ray.available_resources().get(name, 0) for name, amount in ray.cluster_resources().items()}
print("held", held["CPU"], held["licence"], int(held["memory"]) >> 20)
"""


def write(path, text):
    Path(path).parent.mkdir(exist_ok=True)
    Path(path).write_text(text)


def wheel(folder, name, value):
    path = f"{folder}/{name}-1.0-py3-none-any.whl"
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr(f"{name}.py", f"VALUE = {value}")
        archive.writestr(f"{name}-1.0.dist-info/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n")
        archive.writestr(
            f"{name}-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        archive.writestr(f"{name}-1.0.dist-info/RECORD", "")
    return path


class Jobs(unittest.TestCase):
    def setUp(self):
        self.client = JobSubmissionClient(ADDRESS)

    def tail(self, job):
        async def read():
            return "".join([text async for text in self.client.tail_job_logs(job)])

        return asyncio.run(asyncio.wait_for(read(), PATIENCE_S))

    def until(self, is_true):
        deadline = time.monotonic() + PATIENCE_S
        while not is_true():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.5)

    def test_job_gets_its_packages_environment_and_resources(self):
        write("work/job.py", JOB)
        write("work/data.txt", "1")
        write("library/__init__.py", "VALUE = 20")
        odd = 'it\'s "$NOT_SET" `id` $(PWD) \N{SNOWMAN}'
        environment = {"working_dir": "work", "py_modules": ["library"], "env_vars": {"ODD": odd}}
        entrypoint = "python3 job.py library"
        if HAS_PIP:
            environment["py_modules"].append(wheel(".", "built", 300))
            required = Path(wheel("work", "required", 4000)).name
            environment["pip"] = ["--no-index", "${RAY_RUNTIME_ENV_CREATE_WORKING_DIR}/" + required]
            entrypoint += " built required"
        job = self.client.submit_job(
            entrypoint=entrypoint,
            submission_id="With_Options",
            runtime_env=environment,
            metadata={"owner": "ada"},
            entrypoint_num_cpus=0.5,
            entrypoint_memory=64 << 20,
            entrypoint_resources={"licence": 0.25},
        )
        log = self.tail(job)
        info = self.client.get_job_info(job)
        self.assertEqual((info.status, info.driver_exit_code), (JobStatus.SUCCEEDED, 0), info.message + log)
        for line in [f"totals {{{4321 if HAS_PIP else 21}}}", f"variable {odd}", "owner ada", "held 0.5 0.25 64"]:
            self.assertEqual(log.splitlines().count(line), 1, log)
            self.assertIn(line, self.client.get_job_logs(job))
        self.assertEqual((info.submission_id, info.entrypoint), ("With_Options", entrypoint))
        self.assertEqual((info.metadata, info.runtime_env["env_vars"]), ({"owner": "ada"}, {"ODD": odd}))
        self.assertLess(info.start_time, info.end_time)
        self.assertIn(job, [one.submission_id for one in self.client.list_jobs()])
        with self.assertRaisesRegex(RuntimeError, "already"):
            self.client.submit_job(entrypoint="true", submission_id=job)
        self.assertFalse(self.client.stop_job(job))
        self.assertTrue(self.client.delete_job(job))
        with self.assertRaisesRegex(RuntimeError, "404.*does not exist"):
            self.client.get_job_info(job)

    def test_stopped_job_ends_its_tail(self):
        job = self.client.submit_job(entrypoint="echo be$((1))gun; sleep 3600")
        self.until(lambda: "be1gun" in self.client.get_job_logs(job))
        self.until(lambda: self.client.get_job_status(job) == JobStatus.RUNNING)
        with self.assertRaises(RuntimeError):
            self.client.delete_job(job)
        self.assertTrue(self.client.stop_job(job))
        self.assertIn("be1gun", self.tail(job))
        self.assertEqual(self.client.get_job_status(job), JobStatus.STOPPED)

    def test_failure_with_a_binary_log_is_final(self):
        job = self.client.submit_job(entrypoint="printf '\\377'; exit 3", metadata={"tidewater.dev/workers": "0"})
        self.until(lambda: self.client.get_job_status(job).is_terminal())
        info = self.client.get_job_info(job)
        self.assertEqual(info.status, JobStatus.FAILED)
        self.assertRegex(info.message, "not UTF-8|UnicodeDecodeError")

    def test_broken_environment_fails_the_job(self):
        job = self.client.submit_job(entrypoint="true", runtime_env={"working_dir": "file:///missing.zip"})
        self.assertNotIn("starts again", self.tail(job))
        info = self.client.get_job_info(job)
        self.assertEqual((info.status, info.driver_exit_code), (JobStatus.FAILED, None))
        self.assertIn("runtime_env setup failed", info.message)


unittest.main(argv=sys.argv[:1])
