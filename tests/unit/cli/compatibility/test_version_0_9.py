"""The lesion models that 0.9 and later releases stored. `test_stored_formats.py` has their folds and statistics."""

import json

import pytest
from tests import releases

from fedward_cli import api

pytestmark = [pytest.mark.torch, pytest.mark.extended]

DELIVER_AND_PREDICT = """
import json, sys
from pathlib import Path
from fedward_cli import api
from tests.unit.cli.models.test_lesion_masks import odd_cases, untrained_bundle, write_site

out = Path(sys.argv[1])
(out / "model").mkdir()
bundle = untrained_bundle(("image",), [28, 28, 3], 1, out / "model", lesion="tumour")
site = write_site(out / "site", odd_cases())
(scan,) = api.predict(bundle, site / "scans/plain.nii", masks=site / "masks", out=out / "then").scans
(out / "then.json").write_text(json.dumps([str(bundle), dict(scan.classes["shape"].probabilities)]))
"""


@pytest.mark.parametrize("version", releases.each_since("0.9.0"))
def test_a_lesion_model_gives_the_same_probabilities(kept, version):
    kept.once(releases.run_python, version, DELIVER_AND_PREDICT, kept.path)
    bundle, then = json.loads((kept.path / "then.json").read_text())
    site = kept.path / "site"

    (scan,) = api.predict(bundle, site / "scans/plain.nii", masks=site / "masks", out=kept.path / "today").scans

    assert scan.classes["shape"].probabilities == pytest.approx(then, abs=1e-4)
