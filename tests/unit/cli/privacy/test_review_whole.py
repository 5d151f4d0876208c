"""A review shows everything that is approved, however long it is."""

import html
import json
import re
import shlex

import pytest
from tests.unit.cli.privacy.review_subjects import subject
from tests.unit.operator.site.conftest import plan_for

from fedward_cli.study.pages import as_html, as_text
from fedward_cli.study.review import review
from fedward_protocol.plan import Model, Script

ARGUMENTS = (*(f"--option-{number}={'x' * 40}" for number in range(60)), "two words", "--last")


def program(*arguments):
    script = Script(files={"train.py": "import fedward\n"}, args=arguments)
    return plan_for().model_copy(update={"model": Model(script=script)})


@pytest.mark.parametrize("is_short", [False, True])
def test_the_terminal_shows_the_whole_command_line(is_short):
    text = " ".join(as_text(review(subject(program(*ARGUMENTS))), is_short=is_short).split())
    assert shlex.join(["train.py", *ARGUMENTS]) in text


def test_a_line_break_in_an_argument_is_visible():
    assert r"'# harmless\nimport os'" in dict(review(subject(program("# harmless\nimport os"))).facts)["Program"]


def test_long_lists_and_patterns_are_whole():
    plan = plan_for()
    pattern = f"^({'a' * 100}[0-9]+)_"
    regions = {f"organ{number}": (number,) for number in range(1, 30)}
    data = plan.data.model_copy(update={"patient_pattern": pattern, "regions": regions})
    sites = ("north", *(f"site-{number}" for number in range(30)))

    found = review(subject(plan.model_copy(update={"data": data, "sites": sites})))

    assert dict(found.facts)["Other sites"].split(", ") == list(sites[1:])
    assert ", ".join(regions) in dict(found.facts)["Data"]
    assert any(pattern in warning for warning in found.warnings)


def test_the_page_has_every_setting():
    plan = program("two  spaces", "</pre><script>")
    page = as_html([review(subject(plan, image="example.org/own:1"))])

    shown = json.loads(html.unescape(re.search(r"<pre>(\{.*?)</pre>", page, re.DOTALL)[1]))

    assert shown["model"]["script"]["args"] == ["two  spaces", "</pre><script>"]
    assert shown["image"] == "example.org/own:1"
    assert shown["training"] == plan.training.model_dump(mode="json", by_alias=True)
