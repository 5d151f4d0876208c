"""`fedward manual` and `fedward examples`."""

import shlex

import pytest
from tests import tutorials
from tests.process.in_process import fedward

from fedward_protocol.manual import manual_command

DOCS = tutorials.ROOT / "docs"


def test_every_page_is_found_by_its_name():
    for page in DOCS.rglob("*.md"):
        assert fedward("manual", page.stem) == page.read_text(encoding="utf-8")


def test_without_a_page_the_index_is_printed():
    assert fedward("manual") == (DOCS / "README.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("link", "headings"),
    [
        ("docs/how-to/data.md#patients", ["Patients"]),
        ("../how-to/train.md#train-on-a-gpu-or-the-cpu", ["Train on a GPU or the CPU", "CUDA out of memory"]),
        ("own-scans#next-step", ["Next step"]),
    ],
)
def test_the_command_in_a_message_prints_the_section_with_its_subsections(link, headings):
    _, *arguments = shlex.split(manual_command(link))
    assert list(tutorials.sections(fedward(*arguments))) == headings


def test_a_comment_in_a_block_of_code_does_not_end_a_section():
    heading = "Add dependencies with a custom Docker image"
    printed = fedward("manual", "cluster-job#add-dependencies-with-a-custom-docker-image")
    assert printed.strip() == tutorials.text("how-to/cluster-job.md", heading).strip()


def test_a_section_that_is_gone_gives_the_whole_page():
    assert fedward("manual", "own-scans#gone") == tutorials.text("own-scans.md")


def test_an_unknown_page_is_refused():
    assert "nowhere.md" in fedward("manual", "nowhere.md", code=2)


def test_the_examples_are_copied_without_overwriting_a_changed_one(tmp_path):
    changed = tmp_path / "classification/train.py"
    changed.parent.mkdir()
    changed.write_text("mine")

    fedward("examples", tmp_path)

    assert changed.read_text() == "mine"
    original = tutorials.ROOT / "examples/bundle/configs/train.yaml"
    assert (tmp_path / "bundle/configs/train.yaml").read_text() == original.read_text()
