"""The charts pull the images that were pushed, and name those that the values hold back."""

import json
import os
import re
import shlex
import shutil

import pytest
import yaml
from hack.federation.helm import CHARTS, VALUES, of_kind, run
from tests import tutorials

pytestmark = pytest.mark.charts

VERSION = yaml.safe_load((CHARTS["hub"] / "Chart.yaml").read_text())["appVersion"]
PUSHED, OTHER = (f"sha256:{digit * 64}" for digit in "ab")


@pytest.fixture(scope="module")
def charts(tmp_path_factory):
    """Both charts after a push to the registry `ours`."""
    folder = tmp_path_factory.mktemp("pushed")
    for part, chart in CHARTS.items():
        lines = f"ours/fedward-operator:0.0.9@{OTHER}\nours/fedward-operator:{VERSION}@{PUSHED}\n"
        (shutil.copytree(chart, folder / part) / "charts/common/files/digests.txt").write_text(lines)
    return folder


@pytest.mark.parametrize(
    ("part", "registry", "image", "ending", "is_pinned"),
    [
        ("hub", "ours/", {}, f":{VERSION}@{PUSHED}", False),
        ("site", "ours", {"tag": VERSION}, f":{VERSION}@{PUSHED}", False),
        ("site", "ours", {"tag": f"{VERSION}@{OTHER}"}, f":{VERSION}@{OTHER}", True),
        ("site", "mirror", {}, f":{VERSION}", False),
        ("site", "mirror", {"tag": f"{VERSION}@{OTHER}"}, f":{VERSION}@{OTHER}", False),
        ("site", "mirror", {"tag": f"0.0.9@{OTHER}"}, f":0.0.9@{OTHER}", True),
    ],
)
def test_an_image_has_the_pushed_digest_unless_the_values_pin_another(charts, part, registry, image, ending, is_pinned):
    values = json.dumps({"imageRegistry": registry, "images": {"operator": image}})
    command = ("install", part, charts / part, "--dry-run=client", "--values", VALUES / part / "defaults.yaml")

    release = json.loads(run(*command, "--values", "-", "--output", "json", given=values))

    manifests = [each for each in yaml.load_all(release["manifest"], yaml.CSafeLoader) if each]
    operator = of_kind(manifests, "Deployment")[f"fedward-{part}-operator"]
    used = operator["spec"]["template"]["spec"]["containers"][0]["image"]
    assert used == f"{registry.rstrip('/')}/fedward-operator{ending}"
    assert (used in release["info"]["notes"]) == is_pinned
    assert (used in operator["metadata"]["annotations"].get("fedward.io/pinned-images", "")) == is_pinned


def test_the_manuals_package_works_alone_and_has_the_pushed_digests(charts, tmp_path, monkeypatch):
    (command,) = tutorials.commands("how-to/operate-a-hub.md", "Send the chart")
    clone = tmp_path / "clone"
    shutil.copytree(CHARTS["site"].parent, clone / "charts", symlinks=True)
    shutil.copy(charts / "site/charts/common/files/digests.txt", clone / "charts/common/files")
    monkeypatch.chdir(clone)
    run(*shlex.split(command)[1:])
    package = shutil.move(f"fedward-site-{VERSION}.tgz", tmp_path)
    monkeypatch.chdir(tmp_path)
    shutil.rmtree(clone)

    rendered = run("template", package, "--values", VALUES / "site/defaults.yaml", "--set=imageRegistry=ours")

    assert f"ours/fedward-operator:{VERSION}@{PUSHED}" in rendered


BUILDAH = """#!/bin/bash
if [ "$1" = push ]; then tar -cf "$(cut -d: -f2 <<<"${!#}")" index.json; fi
"""
SKOPEO = f"""#!/bin/bash
echo {PUSHED} >"$4"
"""
"""Stand-ins for the builder and the registry. `make tutorial` runs the same command with real ones."""


def test_the_tutorials_hub_pulls_what_its_first_step_has_pushed(tmp_path):
    page = "tutorials/hub-first-hospital.md"
    for name in ("charts", "scripts"):
        shutil.copytree(tutorials.ROOT / name, tmp_path / name, symlinks=True)
    for name in ("Makefile", "pyproject.toml"):
        shutil.copy(tutorials.ROOT / name, tmp_path)
    (tmp_path / "index.json").write_text(PUSHED)
    for name, text in (("buildah", BUILDAH), ("skopeo", SKOPEO)):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "XDG_CACHE_HOME": str(tmp_path), "MAKEFLAGS": ""}

    printed = tutorials.run(tutorials.commands(page, "1. Build the images"), tmp_path, **variables)

    (values,) = tutorials.yaml_blocks(page, "2. Install the hub")
    rendered = run("template", tmp_path / "charts/fedward-hub", "--values", "-", given=values)
    used = set(re.findall(r"registry\.example\.org/fedward/[\w:.@-]+", rendered))
    assert f"registry.example.org/fedward/fedward-operator:{VERSION}@{PUSHED}" in used
    assert used <= set(printed.split())
