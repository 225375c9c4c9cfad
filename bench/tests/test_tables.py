"""`bench/tables.py` refuses headline figures that don't belong together."""

import runpy
import unittest
from pathlib import Path

TABLES = runpy.run_path(str(Path(__file__).resolve().parents[1] / "tables.py"))


def conditions(name, **changes):
    command = f"cargo run --profile dist -p bench -- {name} --save"
    return {"commit": "a1", "machine": {"cpu": "x"}, "rustc": "1", "command": command, **changes}


def problem(**changes):
    return TABLES["headline_problem"]({"plan": conditions("plan"), "full": conditions("full", **changes)})


class HeadlineTest(unittest.TestCase):
    def test_one_run_is_accepted(self):
        self.assertIsNone(problem())

    def test_mixed_runs_are_refused(self):
        self.assertIn("another commit", problem(commit="b2"))
        self.assertIn("another machine", problem(machine={"cpu": "y"}))
        self.assertIn("uncommitted", problem(commit="a1-dirty"))
        self.assertIn("profile dist", problem(command="cargo run --profile release -p bench -- full --save"))
        self.assertIn("default settings", problem(command="cargo run --profile dist -p bench -- full --queued 9"))

    def test_large_jobs_weigh_more(self):
        run = {"by_gpus": {"1": {"jobs": 8, "mean_wait_s": 10}, "8": {"jobs": 1, "mean_wait_s": 30}}}
        self.assertEqual(TABLES["weighted_wait_s"](run), 20)


if __name__ == "__main__":
    unittest.main()
