"""What the stages share: a straight line to learn, and their files."""

import json
import os
from pathlib import Path
from typing import Any

Point = tuple[float, float]


def sample(number: int) -> Point:
    x = number % 100 / 50 - 1
    return x, 3 * x + 2


def predict(slope: float, offset: float, x: float) -> float:
    return slope * x + offset


def save(name: str, value: Any) -> None:
    Path(os.environ["DATA"], name).write_text(json.dumps(value))


def load(name: str) -> Any:
    return json.loads(Path(os.environ["DATA"], name).read_text())
