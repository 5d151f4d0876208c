"""Record the scores of the plain studies: python -m tests.studies.record FOLDER. It resumes from that folder."""

import json
import sys
from dataclasses import replace
from pathlib import Path

from tests.studies.factors import PLAIN
from tests.studies.judge import Run
from tests.studies.running import runner_in
from tests.studies.tolerances import RECORD, SEEDS


def record(root):
    lines = []
    with runner_in(root) as runner:
        for plain in PLAIN:
            studies = [replace(plain, seed=seed) for seed in SEEDS]
            scores = [round(Run(study, runner.run(study) / "out").quality(), 3) for study in studies]
            lines.append(f'  "{plain}": {json.dumps(scores)}')
            sys.stdout.write(f"{lines[-1]}\n")
    RECORD.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    record(Path(sys.argv[1]).resolve())
