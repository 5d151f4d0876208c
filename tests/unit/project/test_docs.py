"""Every reason has a heading in the documentation, and every link a target."""

import ast
import functools
import re
from pathlib import Path

import pytest
import yaml
from tests.documented import documented_job
from tests.unit.operator.made_up_statistics import statistics

from fedward_operator import reasons as operator_reasons
from fedward_operator.api.job import FederatedJob
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.hub.planning import configured, resolve
from fedward_protocol.datasets.inspection import Obstacle, Problem
from fedward_protocol.reasons import Reason
from fedward_server.state import Phase

ROOT = Path(__file__).resolve().parents[3]
TROUBLESHOOTING = ROOT / "docs/reference/troubleshooting.md"
READMES = [ROOT / folder / "README.md" for folder in ("bench", "hack/kube", "tests")]
PAGES = sorted([*ROOT.glob("*.md"), *READMES, *(ROOT / "docs").rglob("*.md")])
OPERATOR = ROOT / "operator/fedward_operator"
SOURCES = [
    *(path for path in sorted(OPERATOR.rglob("*.py")) if path.name != "reasons.py"),
    *(
        ROOT / "cli/fedward_cli/cluster" / name
        for name in ("approvals.py", "firewall.py", "live_policy.py", "pod_security.py", "prometheus.py")
    ),
]
"""Modules that create conditions, refusals and findings."""
REASON_POSITIONS = {
    "ConditionState": 2,
    "NotAdmittedError": 0,
    "ObjectProblem": 2,
    "Pending": 0,
    "Place": 0,
    "Problem": 0,
    "Rejected": 0,
}
"""The classes that take a reason, and the position of that argument."""
OPERATOR_REASONS = {name: value for name, value in vars(operator_reasons).items() if name.isupper()}


def reasons():
    """Collect the reasons of conditions, refusals and findings."""
    return {*OPERATOR_REASONS.values(), *(each.value for table in (Reason, Problem, Obstacle, Phase) for each in table)}


def reasons_written_as_text(path):
    """Yield the literals that a module passes as a reason."""
    for call in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if not isinstance(call, ast.Call):
            continue
        position = REASON_POSITIONS.get(ast.unparse(call.func).rpartition(".")[2])
        given = [each.value for each in call.keywords if each.arg == "reason"]
        given += call.args[position : position + 1] if position is not None else []
        for node in (node for argument in given for node in ast.walk(argument)):
            if isinstance(node, ast.Constant) and isinstance(node.value, str) and node.value[:1].isupper():
                yield f"{path.relative_to(ROOT)}:{node.lineno}: {node.value}"


def headings(page, level="#{1,6}"):
    """List a page's headings, without those in blocks of code."""
    text = re.sub(r"^```.*?^```", "", page.read_text(encoding="utf-8"), flags=re.MULTILINE | re.DOTALL)
    return re.findall(rf"^{level} (.+?)\s*$", text, re.MULTILINE)


def documented_reasons():
    """List the problems of the troubleshooting page, and the normal states."""
    _, states = TROUBLESHOOTING.read_text(encoding="utf-8").split("\n## Normal states\n")
    first_cells = re.findall(r"^\|(.*?)\|", states, re.MULTILINE)
    return headings(TROUBLESHOOTING, "###") + re.findall(r"`(\w+)`", " ".join(first_cells))


@functools.cache
def anchors(page):
    """Return the anchors of a page's headings: lower case, no punctuation, a hyphen for a space."""
    given = set()
    for heading in headings(page):
        slug = re.sub(r"[^\w\- ]", "", heading.replace("`", "")).lower().replace(" ", "-")
        number = 0
        while (anchor := f"{slug}-{number}" if number else slug) in given:
            number += 1
        given.add(anchor)
    return given | set(re.findall(r'<a id="([^"]+)">', page.read_text(encoding="utf-8")))


def prose(page):
    """Return a page's text without its code."""
    return re.sub(r"^```.*?^```|`[^`\n]*`", "", page.read_text(encoding="utf-8"), flags=re.MULTILINE | re.DOTALL)


def links(page):
    """Yield what a page links to inside the project."""
    text = prose(page)
    targets = re.findall(r"\]\(([^)\s]+)\)", text) + re.findall(r'(?:src|href)="([^"]+)"', text)
    yield from (target for target in targets if "://" not in target and not target.startswith("mailto:"))


def has_target(link, page):
    path, _, anchor = link.partition("#")
    target = (page.parent / path).resolve() if path else page
    return target.exists() and not (anchor and target.suffix == ".md" and anchor not in anchors(target))


def links_in(tree, *patterns, lines_with=""):
    """Collect the links to the manual in some files of a source tree."""
    files = [path for pattern in patterns for path in tree.glob(pattern) if path.is_file()]
    lines = (line for path in files for line in path.read_text(encoding="utf-8", errors="replace").splitlines())
    return set(re.findall(r"docs/[\w/-]+\.md(?:#[\w-]+)?", "\n".join(line for line in lines if lines_with in line)))


def printed_links(tree):
    """Collect the links in the messages of a source tree's packages, charts and scripts."""
    return links_in(tree, "*/fedward*/**/*.py", "charts/**/*.*") | links_in(tree, "scripts/*.sh", lines_with='fail "')


def blocks(page):
    """Yield the documents in a page's blocks of YAML."""
    for text in re.findall(r"^```yaml\n(.*?)^```", page.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL):
        yield from yaml.safe_load_all(text)


def policies():
    """Yield every complete policy on a page: a SitePolicy's spec, or a value of the site's chart."""
    for page in PAGES:
        for block in blocks(page):
            if not isinstance(block, dict):
                continue
            spec = block.get("spec") if block.get("kind") == "SitePolicy" else block.get("policy")
            if spec is not None:
                yield page.name, spec


def test_every_reason_has_a_heading():
    missing = reasons() - set(documented_reasons())
    assert missing == set(), "give each a heading in docs/reference/troubleshooting.md"


def test_the_operator_takes_its_reasons_from_the_list():
    found = [each for path in SOURCES for each in reasons_written_as_text(path)]
    assert found == [], "add each to fedward_operator/reasons.py"


def test_every_listed_reason_is_used():
    code = "\n".join(path.read_text(encoding="utf-8") for path in SOURCES)
    assert OPERATOR_REASONS.keys() - set(re.findall(r"\breasons\.(\w+)", code)) == set()


def test_every_heading_is_a_reason_in_the_code():
    assert set(documented_reasons()) - reasons() == set()


def test_no_reason_has_two_headings():
    found = documented_reasons()
    assert sorted(found) == sorted(set(found))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_link_has_a_target(page):
    assert [link for link in links(page) if not has_target(link, page)] == []


def test_no_page_calls_secure_aggregation_masking():
    masking = re.compile(r"\b(?:masked|masking|unmask\w*|under masks)\b", re.IGNORECASE)
    found = [f"{page.relative_to(ROOT)}: {word}" for page in PAGES for word in masking.findall(prose(page))]
    assert found == [], 'a mask is a label map, so write "secure aggregation"'


def test_the_links_in_messages_and_charts_have_a_target():
    found = printed_links(ROOT) | links_in(ROOT, "examples/*.yaml", "scripts/*.sh", "*.md")
    assert {link for link in found if not has_target(link, ROOT / "README.md")} == set()


def test_a_message_names_a_page_by_the_command_that_prints_it():
    bare = []
    for path in ROOT.glob("*/fedward*/**/*.py"):
        source = path.read_text(encoding="utf-8")
        if "docs/" not in source:
            continue
        nodes = list(ast.walk(ast.parse(source)))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        calls = [node for node in nodes if isinstance(node, ast.Call) and ast.unparse(node.func) == "manual_command"]
        allowed = docstrings.union(*map(ast.walk, calls))
        texts = [str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in allowed]
        bare += [f"{path.name}: {text}" for text in texts if re.search(r"docs/[\w-]+/[\w-]+\.md", text)]
    assert bare == [], "use manual_command of fedward_protocol.manual"


def test_the_index_and_the_menu_list_every_page():
    docs = ROOT / "docs"
    pages = {str(page.relative_to(docs)) for page in docs.glob("*/*.md")}
    menu = (ROOT / "mkdocs.yml").read_text().partition("\nnav:")[2]

    assert pages - set(links(docs / "README.md")) == set()
    assert pages - set(menu.split()) == set()


def test_the_files_and_functions_of_the_tour_through_one_round_exist():
    _, _, rest = (ROOT / "CONTRIBUTING.md").read_text("utf-8").partition("### Read the source code")
    tour, _, _ = rest.partition("\n## ")
    paths = re.findall(r"`([\w/]+\.py)`", tour)
    assert [path for path in paths if not (ROOT / path).is_file()] == []

    functions = re.findall(r"^\| `(?:\w+\.)?(\w+)` \| `([\w/]+\.py)`", tour, re.MULTILINE)
    assert len(functions) == 3
    assert [name for name, path in functions if f"def {name}(" not in (ROOT / path).read_text("utf-8")] == []


def test_every_policy_in_the_documentation_is_valid():
    found = list(policies())
    assert {"hospital-first-job.md", "train.md"} <= {page for page, _ in found}
    for _, spec in found:
        SitePolicySpec.model_validate(spec)


def test_the_manuals_job_gets_a_plan_with_secure_aggregation():
    document = documented_job()
    document["metadata"]["uid"] = "0123456789"
    names = document["spec"]["sites"]["names"]
    job, _ = configured(FederatedJob.model_validate(document), dict.fromkeys(names, statistics()), has_gpu=True)
    assert resolve(job, {name: {} for name in names}, None, "example.org").aggregation.is_secure


@pytest.mark.parametrize(("call", "example"), [("lightning.fit", "lightning"), ("transformers.train", "hugging_face")])
def test_the_manuals_call_for_a_framework_is_that_of_the_tested_example(call, example):
    page = (ROOT / "docs/how-to/lightning-and-transformers.md").read_text()
    line = re.findall(rf"fedward\.{call}\(.*evaluate=evaluate\)", page)[0]
    assert line in (ROOT / f"examples/frameworks/with_{example}.py").read_text()


def test_the_advisories_first_table_leads_to_every_section_with_a_row_for_a_release():
    index, *sections = re.split(r"(?m)^## ", (ROOT / "ADVISORIES.md").read_text())
    rows = re.compile(r"(?m)^\| (0\.\d+) \|(.*)")
    linked = {(release, anchor) for release, row in rows.findall(index) for anchor in re.findall(r"\(#(.*?)\)", row)}
    present = set()
    for section in sections:
        anchor = "-".join(re.findall(r"\w+", section.splitlines()[0].lower()))
        present |= {(release, anchor) for release, _ in rows.findall(section)}
    assert linked == present
