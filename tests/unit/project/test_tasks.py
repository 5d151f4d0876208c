"""A task is a row: only the tables and a task's own modules ask which task a job has."""

import ast
import re
from importlib.util import find_spec

import pytest
from tests.releases import ROOT

from fedward_autoconfig.tasks import rules_of
from fedward_cli.records import Result
from fedward_cli.tasks import commands_for
from fedward_imaging.datasets import Snapshot
from fedward_imaging.datasets.finding.tasks import find_labelled
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tasks import TASKS

TABLES = {
    "protocol/fedward_protocol/tasks.py",
    "protocol/fedward_protocol/networks/row.py",
    "protocol/fedward_protocol/networks/table.py",
    "protocol/fedward_autoconfig/tasks.py",
    "node_image/fedward_imaging/datasets/finding/tasks.py",
    "cli/fedward_cli/tasks/__init__.py",
    "cli/fedward_cli/records/result.py",
}
NO_TASKS = {
    "cli/fedward_cli/folders/bundle_metadata.py",  # a format of tensors in MONAI's specification
    "node_image/fedward/__init__.py",  # exports the function `classification`
    "node_image/fedward_imaging/datasets/reading/named_masks.py",  # names of folders
    "cli/fedward_import/importing/annotations/coco.py",  # a field of COCO
    "cli/fedward_import/importing/annotations/qupath.py",  # a field of QuPath
    "cli/fedward_import/importing/vocabulary.py",  # words in the descriptions of series
}
"""These have a task's name as a word of another meaning."""


def sources(pattern):
    """Yield the text of each file but the tables, with the tasks that it does not belong to."""
    for path in sorted(ROOT.glob(f"[!.]*/fedward*/**/{pattern}")):
        name = path.relative_to(ROOT).as_posix()
        if name not in TABLES | NO_TASKS:
            others = {task for task in TASKS if task not in name}
            yield name, path.read_text(), others


def is_targets(node):
    match node:
        case ast.Attribute(ast.Name("data") | ast.Attribute(attr="data"), "targets" | "wanted_classes"):
            return True
        case ast.Call(args=[ast.Constant("data.targets")]):
            return True
    return False


def conditions(node):
    """Return the parts of a node whose truth is tested. The first in `targets or ()` only gets a default."""
    match node:
        case ast.If() | ast.IfExp() | ast.While():
            return [node.test]
        case ast.comprehension():
            return node.ifs
        case ast.UnaryOp(op=ast.Not()):
            return [node.operand]
        case ast.BoolOp(op=ast.Or(), values=[_, ast.Tuple() | ast.List() | ast.ListComp()]):
            return []
        case ast.BoolOp():
            return node.values
        case ast.Call(func=ast.Name("bool")):
            return node.args
        case ast.Compare(ops=[ast.Is() | ast.IsNot()]):
            return [node.left]
    return []


def questions(node, tasks):
    """Yield the expressions that ask for one of the tasks."""
    match node:
        case ast.Call(func=ast.Name("AppliesTo" | "task_of_job")):
            return
        case ast.Constant(str(name)) | ast.Attribute(attr=name) if name in tasks:
            yield node
        case ast.Name(name) | ast.Attribute(attr=name) if name in map(str.upper, tasks):
            yield node
        case ast.Call(func=ast.Name("isinstance"), args=[_, kinds]):
            yield from [node] if set(re.findall(r"\w+", ast.unparse(kinds).lower())) & tasks else []
    if tasks == TASKS.keys():
        yield from filter(is_targets, conditions(node))
    for child in ast.iter_child_nodes(node):
        yield from questions(child, tasks)


def test_only_the_tables_and_a_tasks_own_modules_ask_for_it():
    files = list(sources("*.py"))
    found = [
        f"{name}:{node.lineno}: {ast.unparse(node)}"
        for name, text, others in files
        if re.search("|".join([*others, "targets", "wanted_classes"]), text, re.IGNORECASE)
        for node in questions(ast.parse(text), others)
    ]

    assert len(files) > 300
    assert not found, "see the docstring of fedward_protocol/tasks.py:\n" + "\n".join(found)


@pytest.mark.parametrize(
    "code",
    [
        "task is SEGMENTATION",
        "task is tasks.CLASSIFICATION",
        "plan['model'].get('task') == 'classification'",
        "result.segmentation.regions",
        "isinstance(record, Classification)",
        "one if state.plan.data.targets else other",
        "is_private and spec.data.targets",
        "not draft.get('data.targets')",
        "data.targets is None",
    ],
)
def test_each_way_to_ask_for_a_task_is_found(code):
    assert list(questions(ast.parse(code), set(TASKS)))


def test_only_a_tasks_own_templates_ask_for_it():
    templates = list(sources("template/*"))
    found = [
        f"{name}: {statement}"
        for name, text, others in templates
        for statement in re.findall(r"\{[{%].*?[%}]\}", text, re.DOTALL)
        if re.search(rf"[.'\"]({'|'.join(others)})\b|data\.targets", statement)
    ]

    assert len(templates) > 10
    assert not found, "\n".join(found)


def used_names(node):
    """Return the attributes that code reads, the functions that it calls, and what it imports."""
    names = set()
    for each in ast.walk(node):
        match each:
            case ast.Attribute(attr=name) | ast.Call(func=ast.Name(name)) | ast.ImportFrom(name) | ast.alias(name):
                names.add(name)
    return names


def with_readers(names):
    """Add the protocol's functions and properties that use one of the names, also through each other."""
    functions = [
        (node.name, used_names(node))
        for path in ROOT.glob("protocol/fedward_protocol/**/*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    ]
    while readers := {name for name, used in functions if used & names} - names:
        names = names | readers
    return names


def test_the_aggregator_reads_task_and_targets_only_for_thresholds_counts_and_the_layout_of_the_summed_test():
    paths = ROOT.glob("server_image/fedward_server/**/*.py")
    used = {name for path in paths for name in used_names(ast.parse(path.read_text()))}

    assert used & with_readers({"task", "fedward_protocol.tasks"}) == {"layout_of_sum"}
    # It chooses and sends thresholds for any job with classes, also that of a training program.
    # The plan's classes also limit how many counts of patients a site can put into the journal.
    assert used & with_readers({"targets"}) == {"given_thresholds", "has_classes", "read_counts", "layout_of_sum"}


@pytest.mark.parametrize("task", TASKS.values(), ids=TASKS)
def test_every_task_has_a_row_in_every_table(task, tmp_path):
    assert rules_of(task)
    assert commands_for(task)
    assert task.name in Result.model_fields
    assert find_spec(task.program)
    assert find_spec(f"fedward_cli.prediction.{task.name}")
    with pytest.raises(RefusedError):
        find_labelled(Snapshot.take(tmp_path), {"diagnosis": ()} if task.has_targets else None, task)
