"""Turns the arguments of `submit` and `rerun` into fields of the API, and says what is wrong with them."""

import json
import operator
import re
import warnings
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, SupportsIndex

Indexes = int | str | Iterable[int]
MAX_TASKS = 100_000
# Directives come first in a script.
SCRIPT_BYTES = 64 * 1024


def check_name(name: str) -> None:
    if re.search(r"[^a-z0-9.-]", name):
        similar = re.sub(r"[^a-z0-9.-]+", "-", name.lower()).lstrip("-.") or "job"
        raise ValueError(f"the name {name!r} may have only a-z, 0-9, '-' and '.': try {similar!r}")


def variables(values: Mapping[str, object]) -> dict[str, str]:
    """Writes each value as the CLI reads it from JSON Lines."""
    if not isinstance(values, Mapping):
        raise ValueError(f'{values!r} is no set of variables: write a dict, such as {{"LR": 0.1}}')
    return {name: _text(value) for name, value in values.items()}


def _text(value: object) -> str:
    if isinstance(value, bool | list | tuple | dict):
        return json.dumps(value, default=str)
    return "" if value is None else str(value)


def indexes(selected: Indexes) -> str:
    """Returns one index or several as the API writes them, such as "1,3,10-19"."""
    if isinstance(selected, str):
        return re.sub(r"(\d+)-(\d+):([1-9]\d*)", _with_step, selected)
    if isinstance(selected, range) and len(selected) > MAX_TASKS:
        raise ValueError(f"an array has at most {MAX_TASKS:,} tasks: split it into several")
    numbers = list(selected) if isinstance(selected, Iterable) else [selected]
    if not numbers:
        raise ValueError("an array needs at least one index")
    if not all(isinstance(number, SupportsIndex) and number >= 0 for number in numbers):
        raise ValueError("indexes are whole numbers from 0: give other values as `parameters`")
    ordered = sorted(set(map(operator.index, numbers)))
    is_contiguous = ordered[-1] - ordered[0] + 1 == len(ordered)
    return f"{ordered[0]}-{ordered[-1]}" if is_contiguous else ",".join(map(str, ordered))


def _with_step(match: re.Match[str]) -> str:
    first, last, step = map(int, match.groups())
    return indexes(range(first, last + 1, step))


def array(tasks: Indexes) -> dict[str, Any]:
    """Returns `spec.array` for a number of tasks, or for their indexes."""
    if isinstance(tasks, str) and (limited := re.fullmatch(r"(.*)%(\d+)", tasks)):
        return {"indexes": indexes(limited[1]), "parallelism": int(limited[2])}
    if not isinstance(tasks, Iterable) and isinstance(tasks, SupportsIndex):
        return {"indexes": indexes(range(tasks))}
    return {"indexes": indexes(tasks)}


def parameters(rows: Iterable[Mapping[str, object]]) -> list[dict[str, str]]:
    if isinstance(rows, str | Mapping) or not isinstance(rows, Iterable):
        raise ValueError('parameters is a list with a dict for each task, such as [{"LR": 0.1}, {"LR": 0.01}]')
    tasks = [variables(row) for row in rows]
    if not tasks:
        raise ValueError("parameters is empty: give a dict for each task")
    for index, task in enumerate(tasks):
        if task.keys() != tasks[0].keys():
            raise ValueError(f"parameters[{index}] has other names than the first: give all tasks the same")
    return tasks


def warn_of_sbatch(command: Sequence[str], folder: Path) -> None:
    """To a shell, `#SBATCH` lines are comments, so such a script would succeed without the resources it requests."""
    for word in " ".join(map(str, command)).split():
        try:
            if not (folder / word).is_file():
                continue
            with open(folder / word, "rb") as script:
                start = script.read(SCRIPT_BYTES)
        except OSError:
            continue
        if re.search(rb"(?m)^#SBATCH", start):
            remedy = f"`tidewater submit --dry-run -- bash {word}` prints the equivalent settings"
            warnings.warn(f"the #SBATCH lines of {word} have no effect: {remedy}", stacklevel=3)
