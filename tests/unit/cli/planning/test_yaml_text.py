"""YAML of job files: its meaning, its limits, and what `--save` writes."""

import json
import os
import shutil
import subprocess

import pytest
import yaml
from hack.kube.build import binaries
from hypothesis import given
from hypothesis import strategies as st

from fedward_cli.jobs.loading import load_job
from fedward_protocol.parsing.yaml_text import YamlError, dump_all, load_all

AMBIGUOUS = ["1e-3", "no", "y", "N", "False", "010", "0o17", "0X1F", "1_000", "12:30", "2024-01-01", "~", "=", ".5", ""]
ALIASES = "a0: &a0 [x]\n" + "".join(f"a{n}: &a{n} [{f'*a{n - 1}, ' * 10}]\n" for n in range(1, 11))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_scalars_are_those_of_yaml_1_2(encoding):
    text = "[False, FALSE, True, Null, 1e-4, 0x10, no, 12:30, 2024-01-01, é]".encode(encoding)
    assert load_all(text) == [[False, False, True, None, 0.0001, 16, "no", "12:30", "2024-01-01", "é"]]


def test_a_key_may_replace_a_merged_one():
    assert load_all("- &a {x: 1, z: 2}\n- {<<: *a, x: 3}")[0][1] == {"x": 3, "z": 2}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("training: {a: 1}\ntraining: {b: 2}", 'line 2, column 1: the key "training" is repeated'),
        ("- &a {x: 1}\n- {<<: *a, b: 1, b: 2}", '"b" is repeated'),
        ("{1: a, '1': b}", '"1" is repeated'),
        ("[" * 2000 + "]" * 2000, "nested more than 32 deep"),
        ("- &a0 x\n" + "".join(f"- &a{n} [*a{n - 1}]\n" for n in range(1, 50)), "nested more than 32 deep"),
        (ALIASES, "more than 100,000 values"),
        (f"- &a {'x' * 10_000}\n" + "- *a\n" * 500, "4 MiB"),
        ("#" * 5_000_000, "larger than 4 MiB"),
        ("&a [*a]", "no complete anchor"),
        ("count: 010", "octal"),
        ("lr: .nan", "finite numbers"),
        ("a: !!binary aGk=", "only text"),
        ("a:\n\tb: 1", "line 2, column 1"),
    ],
    ids=lambda text: text[:20],
)
def test_ambiguous_and_oversized_text_is_refused(text, message):
    with pytest.raises(YamlError, match=message):
        load_all(text)


@given(st.lists(st.text() | st.sampled_from(AMBIGUOUS) | st.floats(allow_nan=False, allow_infinity=False)))
def test_written_values_are_the_same_in_both_versions_of_yaml(values):
    text = dump_all([values])
    assert load_all(text) == list(yaml.safe_load_all(text)) == [values]


@pytest.fixture
def saved(tmp_path, command):
    program = tmp_path / "fit.py"
    program.write_text("import fedward\nfedward.connect({})\n")
    options = (f"--site=no={tmp_path}", "--set=training.amp=False", "--set=training.optimizer.lr=1e-5")
    command("run", program, *options, "--save", tmp_path / "job.yaml", "--", *AMBIGUOUS)
    return tmp_path / "job.yaml"


def test_a_saved_job_keeps_its_values(saved):
    plan = load_job(saved).plan()
    assert list(plan.model.script.args) == AMBIGUOUS
    assert (plan.sites, plan.training.amp, plan.training.optimizer.lr) == (("no",), False, 1e-5)


def test_kubectl_reads_a_saved_job_alike(saved):
    kubectl = shutil.which("kubectl", path=binaries())
    if kubectl is None:
        pytest.skip("needs kubectl: run `make kube`")
    arguments = [kubectl, "label", "--local", "-f", saved, "a=b", "-o", "jsonpath={.spec}"]
    read = subprocess.check_output(arguments, env=os.environ | {"KUBECONFIG": os.devnull})
    assert json.loads(read) == load_all(saved.read_text())[1]["spec"]


def test_an_old_boolean_among_the_arguments_of_a_network_is_refused(documents, command):
    output = command("plan", documents.path, "--set=model.network.args.bias=no", code=2)
    assert 'args.bias: write true or false, not "no"' in output.err
