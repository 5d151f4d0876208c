"""Compare the files that a job leaves with the manual's table of what is stored."""

from fnmatch import fnmatch
from pathlib import Path

from tests.process.patient_traces import files_naming

MANUAL = Path(__file__).parents[2] / "docs/reference/stored-data.md"
PATTERNS = {
    "trainer": {
        "preprocessed cases": ["cases/*", "program/features.db*"],
        "results of cases": [
            "scores/*",
            "cases.csv",
            "*program/scores.json",
            "*program/round.pt",
            "*label-check*",
            "labels.html",
        ],
        "cohort": ["cohort/*"],
        "unsent scores": ["*/evaluations/*", "*/tests/*", "*/updates/*.pb"],
        "models": ["*.safetensors", "*/models/*", "*/alone/*"],
        "program": ["program/*", "scores.json", "grid.json"],
    },
    "gateway": {
        "results of cases": ["models/*/cases.csv", "models/*/label*"],
        "models": ["models/*"],
        "checksums": ["cohorts/*.members.json"],
        "cohort": ["cohorts/*"],
        "last update": ["releases/*", "plans/*"],
        "ledger": [
            "ledger.db*",
            "noise.key",
            "quota/*",
            "tested/*",
            "scored/*",
            "subgroups/*",
            "plan-digests/*",
            "masking/sums.db*",
        ],
        "bookkeeping": [
            "operator-events/*",
            "pending-records/*",
            "erasures/*",
            "retention.json",
            "policy.json",
            "maintenance.lock",
        ],
    },
    "audit log": {"records": ["*.jsonl", ".lock"]},
    "aggregator": {
        "updates": ["spool/*"],
        "models": ["initial.safetensors", "models/*", "models-patches/*"],
        "journal": ["journal.db*"],
    },
}
"""The files of each place and kind in the manual's table. A file belongs to the first pattern that it matches."""


def undocumented(place, root, names):
    """Return the files that the table lacks for a place, or that match `names` although their row has no names."""
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in MANUAL.read_text("utf-8").splitlines()]
    content_of = {row[1]: row[2] for row in rows if row[:1] == [place]}
    listed = {pattern: content_of[kind] for kind, patterns in PATTERNS[place].items() for pattern in patterns}
    named = files_naming(root, names)
    files = [path for path in root.rglob("*") if path.is_file()]
    assert files, f"{root} is empty"
    found = []
    for path in files:
        contents = [text for pattern, text in listed.items() if fnmatch(str(path.relative_to(root)), pattern)]
        if not contents or (path in named and "**names**" not in contents[0]):
            found.append(path)
    return found


def undocumented_in_run(run, site, names):
    """Return these files for one site and the aggregator of a local run."""
    roots = {
        "trainer": run.trainer(site),
        "gateway": run.gateway(site),
        "audit log": run.audit(site),
        "aggregator": run.aggregator,
    }
    return [path for place, root in roots.items() for path in undocumented(place, root, names)]
