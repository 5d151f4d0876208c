"""Every field that leaves is chosen by the gateway, bounded, or audited."""

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.unit.node.factories import refusal_of

from fedward_node.gateway.limits.disclosure import PROGRESS_BURST, RULES, Audited
from fedward_protocol.reasons import Reason
from fedward_protocol.releases import SOFTWARE
from fedward_protocol.site_events import SiteEvent
from fedward_protocol.wire import federation_pb2 as pb

SENT_TO_THE_HUB = (pb.SiteMessage, pb.FetchModelRequest, pb.UpdatePart)
COVERED_AS_A_WHOLE = {
    "JobRef": {"uid", "attempt"},
    "VersionRange": {"lowest", "highest"},
    "MeanMetric": {"sum", "count"},
    "CrashPlace": {"exception", "file", "line"},
    "PatientCounts": {"patients", "by_row", "unscored"},
    "Summaries": {
        "moments",
        "histograms",
        "gains",
        "noisy_means",
        "noisy_classes",
        "cases",
        "subgroups",
        "label_check",
        "group_sizes",
        "unsuitable_scans",
        "rounded",
        "lesion_definition",
        "presence",
        "validation_revision",
        "marked_sizes",
        "small_gains",
    },
    "MainScore": {"metric", "label", "is_gain", "value", "low", "high"},
    "MarkedSizes": {"histogram", "smallest", "unmarked_positive", "unmarked_negative"},
    # This never leaves; see tests/attacks/test_false_alarms.py.
    "GroupSize": {"patients", "beyond_regions", "smallest_difference", "unscored_cases", "unscored_patients"},
    "LabelCheck": {
        "is_complete",
        "agreement",
        "confident_agreement",
        "sizes",
        "cause",
        "cause_patients",
        "swapped",
        "is_of_classes",
        "by_label",
    },
    "Estimate": {"mean", "error", "patients"},
    "SubgroupSums": {"column", "value", "name", "moments", "positive", "negative", "auc", "noisy"},
    "Decisions": {"patients", "cases", "correct"},
    "RoundedSum": {"patients", "cases", "sum", "step"},
    "NoisySums": {"values", "deviation"},
    # These never leave; see test_noisy_scores.py and test_subgroups.py.
    "SingleCases": {"patients", "metrics", "probabilities", "labels", "subgroups", "ranks", "decisions", "described"},
    "Column": {"values"},
    "Moments": {"patients", "cases", "sum", "squares", "cubes"},
    "Histogram": {"positive", "negative", "auc", "threshold", "is_most_probable", "mistakes"},
    "DatasetPatients": {"patients", "cases", "most_cases"},
    "Mistake": {"called", "cases", "patients"},
    "Group": {"cells", "correct", "design_effect"},
    "Cell": {"cases", "patients", "sum", "squares"},
}
"""Messages that fall under the rule of the field that holds them."""


def fields_of(message, ruled, parts, *, has_rule=False):
    for field in message.fields:
        name = f"{message.name}.{field.name}"
        if has_rule and not message.GetOptions().map_entry:
            parts.setdefault(message.name, set()).add(field.name)
        elif not has_rule and (name in RULES or field.message_type is None):
            ruled.add(name)
        if field.message_type is not None:
            fields_of(field.message_type, ruled, parts, has_rule=has_rule or name in RULES)


def test_every_field_that_a_site_can_send_has_a_rule():
    ruled, parts = set(), {}
    for message in SENT_TO_THE_HUB:
        fields_of(message.DESCRIPTOR, ruled, parts)
    assert ruled == set(RULES)
    assert parts == COVERED_AS_A_WHOLE


async def test_the_audit_log_has_the_facts_that_the_rules_promise(site, hub, make_update):
    call = await site.connect(site.hello(skipped_cases=7, traits=["SlicesUndrawn", "Jane Doe", "SlicesUndrawn"]))
    update = make_update()
    update.header.report.train_seconds = 19610302
    await site.submit(update)
    async for _ in site.stub().FetchModel(
        pb.FetchModelRequest(job=update.header.job, digest=update.header.model_digest), metadata=site.metadata()
    ):
        pass
    hub.send(pb.HubMessage(evaluate=pb.Evaluate(model=pb.ModelRef(digest=bytes(32)))))
    await call.read()
    await call.write(pb.SiteMessage(evaluation=pb.Evaluation(model_digest=bytes(32), evaluate_seconds=3)))
    await call.write(pb.SiteMessage(failure=pb.Refusal(reason="TrainingFailed")))
    await hub.receive("failure")
    call.cancel()
    empty = {
        "moments",
        "gains",
        "histograms",
        "marked_sizes",
        "noisy",
        "subgroups",
        "label_check",
        "crash",
        "patients",
        "unsuitable_scans",
        "rounded",
        "lesion_definition",
        "presence",
        "validation_revision",
        "is_summed",
        "main_scores",
    }  # recorded if there are any
    for rule in RULES.values():
        if isinstance(rule, Audited) and rule.event != "ready":  # test_masked_rounds.py has that event
            assert set(rule.facts) - empty <= site.audit.of(rule.event)[0].keys()
    (record,) = site.audit.of("update")
    assert (record["seconds"], record["steps"], record["loss"]) == ([0, 0, 19610302], 40, 0.5)
    assert site.audit.of("attend")[0]["skipped_cases"] == 7
    assert site.audit.of("attend")[0]["traits"] == ["SlicesUndrawn"]


async def test_the_gateway_chooses_the_software_and_the_round(site, hub):
    call = await site.connect(site.hello(software=f"{SOFTWARE} Erika Mustermann 1961-03-02"))
    assert (await hub.receive("hello")).software == SOFTWARE
    hub.send(pb.HubMessage(train=pb.Train(round=2)))
    await call.read()
    await call.write(pb.SiteMessage(progress=pb.Progress(round=19610302, stage="train")))
    assert (await hub.receive("progress")).round == 2
    call.cancel()


async def test_a_flood_of_progress_leaves_as_heartbeats(site, hub):
    call = await site.connect()
    await hub.receive("hello")
    kinds = []
    while "heartbeat" not in kinds:
        await call.write(pb.SiteMessage(progress=pb.Progress(stage="train", fraction=0.5)))
        kinds.append((await hub.received.get()).WhichOneof("body"))
        assert len(kinds) < 100 * PROGRESS_BURST
    assert kinds[:PROGRESS_BURST] == ["progress"] * PROGRESS_BURST
    call.cancel()


async def test_only_the_operator_can_add_a_decision_and_a_repeated_one_counts_once(site):
    event = SiteEvent(id="0" * 64, event="approved", facts={"by": "ann"})
    assert await refusal_of(site.stub().Record(event.sign(Ed25519PrivateKey.generate()))) is Reason.JOB_TOKEN_FORGED
    for _ in range(2):
        await site.stub().Record(event.sign(site.operator))
        await site.restart()
    assert site.audit.records == [("approved", {"by": "ann"})]
