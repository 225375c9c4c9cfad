"""Results that print well in terminals, and as tables in notebooks."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from html import escape
from typing import TYPE_CHECKING, Any

from . import types

if TYPE_CHECKING:
    from .workload import Workload  # noqa: F401

Row = Sequence[object]
WORKLOAD_COLUMNS = ("Name", "Phase", "Cluster", "Attempts", "Message")


def html_table(columns: Sequence[str], rows: Iterable[Row]) -> str:
    def line(tag: str, cells: Row) -> str:
        return "".join(f'<{tag} style="text-align: left">{escape(str(cell))}</{tag}>' for cell in cells)

    body = "".join(f"<tr>{line('td', row)}</tr>" for row in rows)
    # Without the classes, a notebook takes the text between two dollar signs for a formula.
    head = f'<table class="tex2jax_ignore mathjax_ignore"><thead><tr>{line("th", columns)}</tr></thead>'
    return f"{head}<tbody>{body}</tbody></table>"


def text_table(columns: Sequence[str], rows: Iterable[Row]) -> str:
    lines = [[column.upper() for column in columns], *([printable(str(cell)) for cell in row] for row in rows)]
    widths = [max(map(len, cells)) for cells in zip(*lines, strict=True)]
    return "\n".join("   ".join(map(str.ljust, line, widths)).rstrip() for line in lines)


def printable(text: str) -> str:
    """Replaces the characters that a terminal would execute."""
    return "".join(character if character.isprintable() else " " for character in text)


class Workloads(list["Workload"]):
    """A list of workloads."""

    def __repr__(self) -> str:
        return text_table(WORKLOAD_COLUMNS, (workload._row() for workload in self))

    def _repr_html_(self) -> str:
        return html_table(WORKLOAD_COLUMNS, (workload._row() for workload in self))


@dataclass(frozen=True, repr=False)
class Explanation:
    """Why a workload waits, or why it runs where it does. `details` has the fields of `tidewater why -o json`."""

    text: str
    details: dict[str, Any]

    def __repr__(self) -> str:
        return "\n".join(map(printable, self.text.rstrip().split("\n")))

    def _repr_html_(self) -> str:
        return f"<pre>{escape(self.text)}</pre>"


@dataclass(frozen=True, repr=False)
class Capacity:
    """The GPUs of each cluster and model."""

    answer: types.Capacity

    COLUMNS = ("Cluster", "Region", "Model", "Nodes", "GPUs", "Free")

    @property
    def free_gpus(self) -> int:
        return sum(row["gpus"]["free"] for row in self.answer["rows"])

    def _rows(self) -> Iterable[Row]:
        for row in self.answer["rows"]:
            gpus = row["gpus"]
            yield row["cluster"], row["region"], row.get("sku") or "-", row["nodes"], gpus["total"], gpus["free"]

    def _gangs(self) -> str:
        gang = self.answer.get("gang")
        return f"\nGangs of this shape that fit now: {sum(gang['fits'].values())}" if gang else ""

    def __repr__(self) -> str:
        return text_table(self.COLUMNS, self._rows()) + self._gangs()

    def _repr_html_(self) -> str:
        return html_table(self.COLUMNS, self._rows()) + self._gangs()
