"""Stands in for a training loop: it saves a checkpoint on SIGTERM, and resumes from that checkpoint."""

import os
import signal
import sys
import threading
from pathlib import Path

STEPS = 3600
SECONDS_PER_STEP = 1
CHECKPOINT = Path("checkpoint.txt")

stop_requested = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stop_requested.set())

start = int(CHECKPOINT.read_text()) if CHECKPOINT.exists() else 0
print(f"resuming at step {start}" if start else "starting from scratch", flush=True)

for step in range(start, STEPS):
    if stop_requested.wait(SECONDS_PER_STEP):
        # Every member runs this script, but only the first one writes the checkpoint.
        if os.environ["RANK"] == "0":
            CHECKPOINT.write_text(str(step))
            print(f"saved a checkpoint at step {step}")
        sys.exit(128 + signal.SIGTERM)

print(f"finished {STEPS} steps")
