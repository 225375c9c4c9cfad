"""A Ray Train job that saves its work on SIGTERM, and resumes from it.

    python resume_ray.py FOLDER STEPS [SECONDS_PER_STEP [SECONDS_TO_SAVE]]

Ray Train runs the loop in a thread, which can't handle signals. So the driver handles SIGTERM, and tells
the workers. `TorchTrainer` works like the trainer here. All members must have access to FOLDER.
"""

import json
import random
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import ray
from ray import train
from ray.train.collective import broadcast_from_rank_zero
from ray.train.v2.api.data_parallel_trainer import DataParallelTrainer


# Tidewater sends no SIGTERM to actors whose names begin with an underscore.
@ray.remote(num_cpus=0)
class _Stop:
    def __init__(self) -> None:
        self.requested = False

    def request(self) -> None:
        self.requested = True

    def is_requested(self) -> bool:
        return self.requested


def loop(config: dict[str, Any]) -> None:
    done, weight = 0, 0.0
    if checkpoint := train.get_checkpoint():
        with checkpoint.as_directory() as folder:
            done, weight = json.loads(Path(folder, "state.json").read_text())
    is_first = train.get_context().get_world_rank() == 0
    if is_first:
        print(f"starting after step {done}")
    must_stop = False
    while done < config["steps"] and not must_stop:
        x = random.Random(done).random()
        weight -= 0.01 * (weight * x - 3 * x) * x
        time.sleep(config["step_s"])
        done += 1
        if is_first:
            print(f"finished step {done}")
        # All workers must stop after the same step.
        must_stop = broadcast_from_rank_zero(ray.get(config["stop"].is_requested.remote()))
    time.sleep(config["save_s"] if must_stop else 0)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "state.json").write_text(json.dumps([done, weight]))
        checkpoint = train.Checkpoint.from_directory(folder) if is_first else None
        train.report({"done": done, "weight": weight}, checkpoint=checkpoint)


def main(folder: str, steps: int, step_s: float = 0.1, save_s: float = 0.0) -> None:
    # This installs Ray's own handler, so ours comes after it.
    ray.init()
    stop = _Stop.remote()
    signal.signal(signal.SIGTERM, lambda *_: stop.request.remote())
    result = DataParallelTrainer(
        loop,
        train_loop_config={"steps": steps, "step_s": step_s, "save_s": save_s, "stop": stop},
        scaling_config=train.ScalingConfig(num_workers=2),
        # A run with the same name and folder resumes from its last checkpoint.
        run_config=train.RunConfig(name="resume", storage_path=str(Path(folder).resolve())),
    ).fit()
    if result.metrics["done"] < steps:
        sys.exit(128 + signal.SIGTERM)
    print(f"result {result.metrics['weight']!r}")


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), *map(float, sys.argv[3:]))
