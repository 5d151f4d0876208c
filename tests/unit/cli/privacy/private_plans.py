"""Build plans with differential privacy, and read the guarantees that are stated for them."""

from datetime import UTC, datetime

from tests.unit.operator.site.conftest import plan_for

from fedward_cli.folders.run import Attempt
from fedward_cli.observation.observe import History
from fedward_cli.observation.outcome import Ending, result_of
from fedward_cli.records import RESULT, write_record
from fedward_cli.report import write_report
from fedward_protocol.plan import Plan

FIVE = ["east", "mid", "north", "south", "west"]


def private(epsilon):
    return head({"targetEpsilon": epsilon}, evaluation={"noise": {"epsilon": epsilon}, "metric": "auc", "every": 20})


def changed(plan, **sections):
    document = plan.model_dump(mode="json", by_alias=True)
    for name, value in sections.items():
        document[name] = document[name] | value if isinstance(value, dict) else value
    return Plan.model_validate(document)


def head(private=None, **sections):
    """Return the plan of a linear head with 40 rounds at five sites."""
    training = {"differentialPrivacy": private} if private else {"penalties": [1.0]}
    plan = changed(
        plan_for(),
        sites=FIVE,
        model={"task": "classification", "network": {"name": "DINOv2", "pretrained": "facebook/dinov2-small"}},
        data={"modalities": ["image"], "targets": [{"name": "diagnosis", "classes": ["benign", "malignant"]}]},
        training={"patch": [112, 112], **training},
        rounds={"count": 40},
    )
    return changed(plan, **sections)


def loss_of(found):
    return dict(found.facts)["Privacy loss"]


def card_of(folder, plan, image=None):
    result = result_of(Attempt(plan, 1), History(folder), datetime.now(UTC), Ending("Failed"), image)
    sites = tuple(site.model_copy(update={"nbytes_up": 1}) for site in result.sites)
    write_record(folder / RESULT, result.model_copy(update={"sites": sites}))
    write_report(folder)
    return " ".join((folder / "model-card.md").read_text().replace("\\", "").split())
