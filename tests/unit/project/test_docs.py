"""Every reason has a heading in the documentation, and every link a target."""

import ast
import re
from pathlib import Path

import pytest
import yaml

from fedward_operator.api.policy import SitePolicySpec
from fedward_protocol.datasets.inspection import Obstacle, Problem
from fedward_protocol.reasons import Reason
from fedward_server.state import Phase

ROOT = Path(__file__).resolve().parents[3]
TROUBLESHOOTING = ROOT / "docs/troubleshooting.md"
PAGES = sorted([ROOT / "README.md", ROOT / "hack/kube/README.md", *(ROOT / "docs").rglob("*.md")])
SOURCES = [
    *(
        path
        for folder in ("hub", "site", "conditions")
        for path in sorted((ROOT / "operator/fedward_operator" / folder).glob("*.py"))
    ),
    *(ROOT / "operator/fedward_operator" / name for name in ("diagnosis.py", "pods.py")),
    *(ROOT / "cli/fedward_cli/cluster" / name for name in ("approvals.py", "live_policy.py")),
]
"""Modules that create conditions, refusals and findings."""

WORD = re.compile(r"[A-Z][a-z]+(?:[A-Z][a-z]+)*")

COMPLETED = {
    "Site": ("SiteRefused", "SiteFailed", "SiteLost", "SiteOffline"),
}
"""Prefixes that the code completes, and the resulting reasons."""

OTHER_WORDS = frozenset(
    re.findall(
        r"\w+",
        """
        Absent Admitted Approved BearerToken Complete ContainerCreating CrashLoopBackOff
        CreateContainerConfigError CreateContainerError CreateContainerNamespaceError DatasetsValid Degraded
        Denied Deployment Directory DisruptionTarget Egress ErrImageNeverPull ErrImagePull FailJob
        FailureTarget FallbackToLogsOnError False FederatedJob FederatedSite File Fri Ignore ImageInspectError
        ImagePullBackOff In Ingress InvalidImageName Lost Memory Mon Never None Normal Not Offline OnFailure
        Opaque OwnedView PodInitializing PodScheduled PodSecurity PostStartHookError PreCreateHookError
        PreStartHookError Progressing QuorumMet ReadWriteOnce Ready Refused RegistryUnavailable ReplicaFailure
        RunContainerError Running RuntimeDefault Sat SignatureValidationFailed SiteJob SitePolicy Succeeded
        SuccessCriteriaMet Sun Thu Tracked True Tue Unknown User ValidatingAdmissionPolicy Warning Wed
        ContainerStatusUnknown ContainersReady Equal Exists NoSchedule UnexpectedAdmissionError SettingsChecked
        OptOutsMatched
        """,
    )
)
"""Strings that look like reasons: condition types, sites' states, kinds, and Kubernetes' own terms."""


def words():
    """Collect every string in the code that is formatted as a reason."""
    found = set()
    for path in SOURCES:
        code = re.sub(r"^__all__ = \[[^]]*]", "", path.read_text(encoding="utf-8"), flags=re.MULTILINE)
        for node in ast.walk(ast.parse(code)):
            if isinstance(node, ast.Constant) and isinstance(node.value, str) and WORD.fullmatch(node.value):
                found.add(node.value)
    return found


def reasons():
    """Collect the reasons of conditions, refusals and findings."""
    made = words() - OTHER_WORDS - set(COMPLETED)
    completed = {reason for all_of_them in COMPLETED.values() for reason in all_of_them}
    listed = {each.value for table in (Reason, Problem, Obstacle, Phase) for each in table}
    return made | completed | listed


def headings(page, level="#{1,6}"):
    """List a page's headings, without those in blocks of code."""
    text = re.sub(r"^```.*?^```", "", page.read_text(encoding="utf-8"), flags=re.MULTILINE | re.DOTALL)
    return re.findall(rf"^{level} (.+?)\s*$", text, re.MULTILINE)


def documented_reasons():
    """List the problems of the troubleshooting page, and the normal states."""
    _, states = TROUBLESHOOTING.read_text(encoding="utf-8").split("\n## Normal states\n")
    first_cells = re.findall(r"^\|(.*?)\|", states, re.MULTILINE)
    return headings(TROUBLESHOOTING, "###") + re.findall(r"`(\w+)`", " ".join(first_cells))


def anchors(page):
    """Return the anchors of a page's headings: lower case, no punctuation, a hyphen for a space."""
    given = set()
    for heading in headings(page):
        slug = re.sub(r"[^\w\- ]", "", heading.replace("`", "")).lower().replace(" ", "-")
        number = 0
        while (anchor := f"{slug}-{number}" if number else slug) in given:
            number += 1
        given.add(anchor)
    return given


def links(page):
    """Yield what a page links to inside the project."""
    text = re.sub(r"^```.*?^```|`[^`\n]*`", "", page.read_text(encoding="utf-8"), flags=re.MULTILINE | re.DOTALL)
    targets = re.findall(r"\]\(([^)\s]+)\)", text) + re.findall(r'(?:src|href)="([^"]+)"', text)
    yield from (target for target in targets if "://" not in target and not target.startswith("mailto:"))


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
    assert missing == set(), (
        "give each a heading in docs/troubleshooting.md, or name it in OTHER_WORDS if it is no reason"
    )


def test_every_heading_is_a_reason_in_the_code():
    assert set(documented_reasons()) - reasons() == set()


def test_no_reason_has_two_headings():
    found = documented_reasons()
    assert sorted(found) == sorted(set(found))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_link_has_a_target(page):
    broken = []
    for link in links(page):
        path, _, anchor = link.partition("#")
        target = (page.parent / path).resolve() if path else page
        if not target.exists() or (anchor and target.suffix == ".md" and anchor not in anchors(target)):
            broken.append(link)
    assert broken == []


def test_every_policy_in_the_documentation_is_valid():
    found = list(policies())
    assert {"hospital-admin.md", "researcher.md"} <= {page for page, _ in found}
    for _, spec in found:
        SitePolicySpec.model_validate(spec)
