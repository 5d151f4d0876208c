"""In a terminal, `fedward plan` shows one screen, which agrees with the YAML that programs get."""

import re
import sys

import pytest
import yaml
from tests.unit.cli.compare.factories import write_site
from tests.unit.node.factories import make_plan

from fedward_cli.local.plan import shown_plan
from fedward_cli.terminal.plan_screen import plan_screen
from fedward_protocol.pretrained import RESNET_18


@pytest.mark.torch
def test_a_terminal_gets_a_screen_and_a_pipe_gets_yaml(command, tmp_path, monkeypatch):
    write_site(tmp_path / "north", ["t1"])
    arguments = ("plan", f"--site=north={tmp_path / 'north'}", "--set=training.batchSize=3")
    piped = command(*arguments).out
    document = yaml.safe_load(piped)
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "120")

    screen = command(*arguments).out

    assert len(screen.splitlines()) <= 30
    assert re.search(rf"(?m)^rounds +{document['plan']['rounds']['count']} ", screen)
    assert re.search(r"(?m)^batch size +3 +set in the job$", screen)
    assert document["estimatedDuration"] in screen
    assert document["traffic"]["wholeJob"] in screen
    assert command(*arguments, "--yaml").out == piped


@pytest.mark.parametrize("field", ["aggregation", "aggregation.algorithm", "training.mirror"])
@pytest.mark.parametrize("start", ["", "it is usual; "])
def test_a_lost_part_of_the_recipe_is_shown_once_whichever_field_has_it(field, start):
    loss = "without momentum, because the job asks for a method that was published with a plain mean of the updates"
    choices = [
        {"field": field, "value": None, "reason": start + loss},
        {"field": "training.normalization", "value": None, "reason": "without a unit, each scan is scaled by itself"},
    ]

    lines = list(plan_screen({"plan": shown_plan(make_plan()), "choices": choices}, {}, 80))

    text = " ".join(" ".join(lines).split())
    assert loss in text
    assert text.count("without") == 1
    assert max(map(len, lines)) <= 80


@pytest.mark.parametrize(
    ("data", "test"), [({"testFraction": 0.1}, "10 %"), ({"fold": {"number": 2, "count": 5}}, "fold 2 of 5")]
)
def test_the_screen_has_the_split_and_the_terms_of_pretrained_weights(data, test):
    plan = shown_plan(make_plan())
    plan["model"] = {"network": {"pretrained": RESNET_18.name}}
    plan["data"] |= data

    text = " ".join(" ".join(plan_screen({"plan": plan}, {}, 80)).split())

    assert all(part in text for part in ("validation 20 %", f"test {test}", "non-commercial"))


@pytest.mark.parametrize(("weights", "rows"), [({"grade": {"low": 1.0, "high": 20.0}}, ["up to 20"]), ({}, [])])
def test_the_weights_of_a_decision_are_shown(weights, rows):
    plan = shown_plan(make_plan())
    plan["data"]["decisionWeights"] = weights

    screen = "\n".join(plan_screen({"plan": plan}, {}, 80))

    assert re.findall(r"(?m)^class weights +(.+?)  ", screen) == rows
