"""Sweeps and pipelines that fail, against the federation in TIDEWATER_SERVER."""

import tempfile
import unittest
from pathlib import Path

import tidewater as tw


class Reruns(unittest.TestCase):
    def setUp(self):
        self.client = tw.Client(namespace="reruns")

    def test_fixed_trial_releases_the_report(self):
        with tempfile.TemporaryDirectory() as code:
            script = Path(code, "trial.py")
            script.write_text("import os; print(1 / int(os.environ['N']))")
            sweep = self.client.submit(tw.batch("python3 trial.py"), code=code, parameters=[{"N": 2}, {"N": 0}])
            report = self.client.submit(tw.batch("echo $WORD"), setup="export WORD=done", after=sweep)
            self.client.submit(tw.batch("true"), after_any=sweep).wait(90)
            for wait in (lambda: report.wait(90), lambda: list(report.logs(follow=True))):
                self.assertRaisesRegex(tw.DependencyFailed, "task 1: ZeroDivisionError", wait)
            self.assertEqual([task.parameters for task in sweep.tasks("failed")], [{"N": "0"}])
            script.write_text("print('fixed')")
            self.assertEqual(list(sweep.rerun(code=code).logs(follow=True)), ["[0] 0.5", "[1] fixed"])
        self.assertEqual(list(report.logs(follow=True)), ["done"])

    def test_rerun_replaces_a_failure_and_copies_a_success(self):
        job = self.client.submit(tw.batch("exit $CODE"), env={"CODE": 3}).wait(90, check=False)
        self.assertIs(job.rerun(env={"CODE": 0}).wait(90), job)
        self.assertIn(f"{job.name}-run1", [one.name for one in self.client.workloads(phase="failed")])
        self.assertNotEqual(job.rerun().wait(90).name, job.name)

    def test_indexes_are_written_as_for_the_cli(self):
        for array, indexes in [([9, 1, 5], "1,5,9"), ("0-9%2", "0-9"), ("0-20:10", "0,10,20")]:
            job = self.client.submit({**tw.batch("true"), "hold": True}, array=array)
            self.assertEqual(job.manifest["spec"]["array"]["indexes"], indexes)
            self.assertIn("not needed", job.cancel(reason="not needed").status["message"])

    def test_invalid_arguments_name_a_remedy(self):
        for arguments, remedy in [
            ({"name": "lr_0.1_BS32"}, "try 'lr-0.1-bs32'"),
            ({"array": [0.1]}, "parameters"),
            ({"array": 10**12}, "split it"),
            ({"parameters": {"LR": [1, 2]}}, "a dict for each task"),
            ({"after": 3}, "a submitted workload"),
        ]:
            self.assertRaisesRegex(ValueError, remedy, self.client.submit, tw.batch("true"), **arguments)
