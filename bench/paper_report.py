"""The table and the figure of the paper's experiment."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import matplotlib
import numpy as np
from matplotlib.figure import Figure
from scipy import stats


@dataclass(frozen=True)
class Outcome:
    """A finished run: its CPU time, and the Dice of each test patient."""

    seconds: float
    dice: dict[str, float]


def by_patient(runs: Sequence[Outcome]) -> dict[str, float]:
    """Average over seeds."""
    patients = sorted({patient for run in runs for patient in run.dice})
    return {name: float(np.mean([run.dice[name] for run in runs if name in run.dice])) for name in patients}


def mean_dice(runs: Sequence[Outcome]) -> float:
    return float(np.mean(list(by_patient(runs).values())))


def write_table(outcomes: Mapping[str, Sequence[Outcome]], reference: str, path: Path) -> None:
    """Write Markdown. The interval is Student's, over the paired differences of the test patients."""
    lines = [f"| training | CPU minutes | Dice | each seed | minus {reference} (95 % interval) |", "|---" * 5 + "|"]
    baseline = by_patient(outcomes.get(reference, ()))
    for title, runs in outcomes.items():
        seeds = ", ".join(f"{mean_dice([run]):.3f}" for run in runs) if len(runs) > 1 else ""
        difference = ""
        if baseline and title != reference:
            pairs = [dice - baseline[name] for name, dice in by_patient(runs).items() if name in baseline]
            low, high = stats.ttest_1samp(pairs, 0).confidence_interval()
            difference = f"{np.mean(pairs):+.3f} ({low:+.3f} to {high:+.3f})"
        minutes = np.mean([run.seconds for run in runs]) / 60
        cells = (title, f"{minutes:.0f}", f"{mean_dice(runs):.3f}", seeds, difference)
        lines.append(f"| {' | '.join(cells)} |")
    path.write_text("\n".join(lines) + "\n", encoding="utf-8")


def write_figure(outcomes: Mapping[str, Sequence[Outcome]], path: Path) -> None:
    """Draw a dot for each test patient and a bar for their mean."""
    figure = Figure(figsize=(8, 0.8 + 0.4 * len(outcomes)), layout="constrained")
    axes = figure.subplots()
    for row, runs in enumerate(outcomes.values()):
        values = list(by_patient(runs).values())
        axes.plot(values, row + np.linspace(-0.2, 0.2, len(values)), ".", color="#0072b2", alpha=0.5)
        axes.vlines(mean_dice(runs), row - 0.35, row + 0.35, color="black")
        axes.text(1.02, row, f"{mean_dice(runs):.3f}", va="center", transform=axes.get_yaxis_transform())
    axes.set_yticks(range(len(outcomes)), list(outcomes))
    axes.invert_yaxis()
    axes.set_xlabel("Dice of each test patient, and the mean")
    axes.grid(axis="x", alpha=0.3)
    axes.spines[["top", "right"]].set_visible(False)
    with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": "fedward"}):
        figure.savefig(path, metadata={"Date": None, "Creator": None})
