"""The factors of a study, and the studies that meet every pair of their values.

`python -m tests.studies.factors` brings `studies.csv` up to date after a change of `FACTORS` or `REFUSED`.
"""

import csv
import itertools
from dataclasses import asdict, dataclass
from pathlib import Path

import covertable

FACTORS = {
    "task": ("pictures", "ct", "head", "finetuned", "program", "lightning", "bundle"),
    "findings": ("all", "tenth", "three", "healthy"),
    "hospitals": ("equal", "small", "renumbered"),
    "protection": ("policy", "open", "secure", "partial", "noise", "private"),
    "rule": ("fedavg", "fedadam", "median", "clipping", "fedprox", "local", "int8"),
    "attendance": ("present", "late", "outages", "departure"),
    "start": ("new", "initial", "resumed", "extended", "compared"),
}
UNBOUNDED = frozenset({"tenth", "noise", "private"})
"""With these values, a study can get no useful bound on its quality. So all other pairs also meet without them."""
ARRAY = Path(__file__).with_name("studies.csv")


@dataclass(frozen=True)
class Study:
    """One value of each factor. The defaults make the plain study of a task."""

    task: str
    findings: str = "all"
    hospitals: str = "equal"
    protection: str = "policy"
    rule: str = "fedavg"
    attendance: str = "present"
    start: str = "new"
    seed: int = 0

    def __str__(self):
        plain = asdict(Study(""))
        return "-".join(str(value) for factor, value in asdict(self).items() if value != plain[factor])

    @property
    def values(self):
        return frozenset(getattr(self, factor) for factor in FACTORS)

    @property
    def classifies(self):
        return self.task in ("head", "finetuned", "lightning")

    @property
    def is_built_in(self):
        return self.task in ("pictures", "ct", "head", "finetuned")

    @property
    def has_policies(self):
        """Whether the hospitals have default policies. Otherwise their folders are given with `--site`."""
        return self.protection not in ("open", "opensecure")

    @property
    def has_noise(self):
        """Whether noise reaches the model. Fedward adds that of differential privacy only to its own tasks."""
        return self.protection == "noise" or (self.protection == "private" and self.is_built_in)

    @property
    def plain(self):
        """The study that this one is compared with. A tenth of the findings is less to learn from, so that stays."""
        return Study(self.task, findings="tenth" if self.findings == "tenth" else "all")


PLAIN = tuple(Study(task, findings) for task in FACTORS["task"] for findings in ("all", "tenth"))
FIXED = (
    Study("ct", findings="three"),
    Study("program", protection="noise"),
    Study("program", rule="fedadam", start="compared"),
    Study("program", attendance="turbulent"),
)
"""Studies that gave a wrong model in release 0.11."""

REFUSED = {
    ("secure", "median"): "remove secure, or use FedAvg",
    ("secure", "clipping"): "remove secure, or use FedAvg",
    ("head", "fedadam"): "use FedAvg",
    ("head", "initial"): "or remove model.initial",
    ("head", "noise"): "protect the patients with training.differentialPrivacy",
    ("head", "fedprox"): "remove it, or fine-tune",
    ("head", "local"): "set model.network.name to MobileNetV3",
    ("finetuned", "private"): "set model.network.name to DINOv2",
    ("lightning", "private"): "remove it from the job, or write the loop yourself",
    ("lightning", "fedprox"): "remove it from the job, or write the loop yourself",
    ("bundle", "private"): "use model.network or model.script",
    ("bundle", "renumbered"): "give each label the same value in the masks of all sites",
    ("bundle", "compared"): "test it with evaluation.externalSites instead",
    ("private", "extended"): "train again with another --out",
}
"""The values that Fedward refuses together, each with words of the remedy that its error must give."""


def study_of(values):
    """Return the study that has these values, and is plain otherwise."""
    chosen = {"task": "program"}
    for factor, offered in FACTORS.items():
        for value in set(values) & set(offered):
            chosen[factor] = value
    return Study(**chosen)


def is_refused(values):
    return any(set(refused) <= set(values) for refused in REFUSED)


def allowed_pairs():
    pairs = []
    for first, second in itertools.combinations(FACTORS.values(), 2):
        pairs += [pair for pair in itertools.product(first, second) if not is_refused(pair)]
    return pairs


def read_array():
    with ARRAY.open(newline="") as file:
        return [Study(**row) for row in csv.DictReader(file)]


def _excluding(refused):
    conditions = []
    for factor, offered in FACTORS.items():
        conditions += [{"operator": "ne", "left": factor, "value": value} for value in refused if value in offered]
    return {"operator": "or", "conditions": conditions}


def _completed(studies, without):
    """Return the studies, and as few more as some tries find, so that all pairs meet `without` these values."""
    factors = {factor: [value for value in values if value not in without] for factor, values in FACTORS.items()}
    constraints = [_excluding(refused) for refused in REFUSED if without.isdisjoint(refused)]
    kept = []
    for study in studies:
        if without.isdisjoint(study.values):
            kept.append({factor: getattr(study, factor) for factor in FACTORS})
    arrays = [covertable.make(factors, constraints=constraints, presets=kept, salt=str(salt)) for salt in range(10)]
    return {*studies, *(Study(**row) for row in min(arrays, key=len))}


def write_array():
    """Complete the stored array. The studies that are still allowed stay."""
    offered = set().union(*FACTORS.values())
    studies = [study for study in read_array() if study.values <= offered and not is_refused(study.values)]
    for without in (UNBOUNDED, frozenset()):
        studies = _completed(sorted(studies, key=str), without)
    with ARRAY.open("w", newline="") as file:
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(FACTORS)
        writer.writerows(sorted([getattr(study, factor) for factor in FACTORS] for study in studies))


if __name__ == "__main__":
    write_array()
