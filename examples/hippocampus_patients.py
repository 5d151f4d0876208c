"""Declare the patients of the Decathlon's hippocampus data: `python hippocampus_patients.py DIR`.

Cases 2k - 1 and 2k appear to be the two sides of one person. This adds the map `patients` to dataset.json.
"""

import json
import re
import sys
from pathlib import Path

path = Path(sys.argv[1], "dataset.json")
description = json.loads(path.read_text())
cases = [Path(each["image"]).name.removesuffix(".nii.gz") for each in description["training"]]
numbers = {case: int(re.findall(r"\d+", case)[-1]) for case in cases}
description["patients"] = {case: f"person-{(number + 1) // 2}" for case, number in numbers.items()}
path.write_text(json.dumps(description, indent=1))
