"""A training loop that saves its work on SIGTERM, and resumes from it.

    python resume_loop.py FOLDER STEPS [SECONDS_PER_STEP [SECONDS_TO_SAVE]]

It fits a line by gradient descent, and needs nothing but Python. The pauses stand for a real model's work.
"""

import json
import random
import signal
import sys
import time
from pathlib import Path


def train(checkpoint: Path, steps: int, step_s: float = 0.1, save_s: float = 0.0) -> None:
    signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))
    done, weight = json.loads(checkpoint.read_text()) if checkpoint.exists() else (0, 0.0)
    print(f"starting after step {done}")
    while done < steps:
        x = random.Random(done).random()
        weight -= 0.01 * (weight * x - 3 * x) * x
        time.sleep(step_s)
        done += 1
        print(f"finished step {done}")
        if signals:
            time.sleep(save_s)
            # A checkpoint that is killed halfway must not replace the last good one.
            partial = checkpoint.with_suffix(".partial")
            partial.write_text(json.dumps([done, weight]))
            partial.replace(checkpoint)
            sys.exit(128 + signal.SIGTERM)
    print(f"result {weight!r}")


if __name__ == "__main__":
    train(Path(sys.argv[1]) / "loop.json", int(sys.argv[2]), *map(float, sys.argv[3:]))
