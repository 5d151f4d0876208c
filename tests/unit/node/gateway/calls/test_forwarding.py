"""Each field of the wire passes a real gateway, or is listed here with the reason why it does not.

The messages are filled from their descriptors, so a new field is tested without a change to this file. It needs an
example only if the gateway refuses an arbitrary value, or if it is a part of the summaries of scores.
"""

import math
from dataclasses import replace

import pytest
from google.protobuf.descriptor import FieldDescriptor
from tests.unit.node.scoring import (
    as_external,
    classified,
    clinically_scored,
    divided_job,
    grouped,
    new_job,
    released,
    segmented,
    trainers_evaluation,
)

import fedward
from fedward_node.gateway.limits.disclosure import RULES, Rule
from fedward_protocol.job_token import EvaluationLimits
from fedward_protocol.plan import Model, Script
from fedward_protocol.wire import federation_pb2 as pb

NOT_TO_THE_TRAINER = {
    "HubMessage.sum": "The gateway masks the updates, because the trainer is not trusted.",
    "Welcome.filtered": "Only the gateway has the hospital's filters.",
    "Finish.kept_files": "The hospital's policy decides which files are stored.",
}
NOT_TO_THE_HUB = {
    "Hello.plan": "The hub has written it.",
    "Hello.planned_epsilon": "The gateway reserves it in the hospital's ledger.",
    "Hello.dataset_patients": "It counts single patients' cases, so that the gateway can apply minCases.",
    "PatientCounts.unscored": "It counts a small group, so that the gateway can apply minCases.",
    "Progress.loss": "The loss of one step describes a few patients.",
    "Throughput.data_wait_ratio": "It serves the hospital's own monitoring.",
    "Throughput.gpu_memory_used": "It serves the hospital's own monitoring.",
    "Throughput.gpu_memory_size": "It serves the hospital's own monitoring.",
    "Throughput.amp_scale": "It serves the hospital's own monitoring.",
    "Throughput.cases": "It would count the training cases.",
    "SiteMessage.cases_chunk": "It holds the scores of single cases.",
    "UpdatePart.cases_chunk": "It holds the scores of single cases.",
    "Summaries.cases": "It holds the scores of single cases.",
    "Summaries.small_gains": "They describe a small group, and leave only inside the sum of the tests.",
    "Summaries.group_sizes": "It counts small groups, so that the gateway can apply minCases.",
    "LabelCheck.cause_patients": "It counts a small group, so that the gateway can apply minCases.",
    "Estimate.patients": "It counts a small group, so that the gateway can apply minCases.",
    "Mistake.patients": "It counts a small group, so that the gateway can apply minCases.",
    "UpdateHeader.epsilon": "The gateway charges it to the hospital's ledger.",
    "UpdateHeader.rejections": "The trainer stores it with the update, and the hub has sent it.",
    "UpdateHeader.cohort": "The trainer stores it with the update, to notice that its cases have changed.",
    "UpdateHeader.delta": "The gateway charges it to the hospital's ledger.",
}
REPLACED_FOR_THE_HUB = {
    "Summaries.validation_revision": "The gateway counts the changes of the job's cohort.",
    "SiteMessage.sum": "The gateway masks the updates.",
    "Evaluation.is_summed": "Only the gateway has the record of how a test has left.",
    "Evaluation.main_scores": "The gateway computes them from the test's summaries.",
    "Evaluation.patients": "The gateway takes them from the hello and the job's cohort.",
    "Chunk.digest": "Only the gateway has the digest of a masked update.",
    "UpdateHeader.release": "It describes what the gateway has done to the update.",
    "FetchModelRequest.header_only": "Only the gateway asks for a header, to check the size of an update.",
}
EXAMPLES = {
    FieldDescriptor.TYPE_BOOL: True,
    FieldDescriptor.TYPE_BYTES: bytes(range(32)),
    FieldDescriptor.TYPE_DOUBLE: 0.25,
    FieldDescriptor.TYPE_STRING: "malignant",
}


def name_of(field):
    return f"{field.containing_type.name}.{field.name}"


def is_map(field):
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def element_of(field):
    return field.message_type.fields_by_name["value"] if is_map(field) else field


def declared_fields(descriptor, without=()):
    """Return the fields of a type of message and of all its parts."""
    found = set()
    for field in descriptor.fields:
        if name_of(field) in without:
            continue
        found.add(name_of(field))
        if part := element_of(field).message_type:
            found |= declared_fields(part, without)
    return found


def present_fields(message):
    """Return the fields that have a value in a message or in any of its parts."""
    found = set()
    for field, value in message.ListFields():
        if isinstance(value, float) and math.isnan(value):
            continue
        found.add(name_of(field))
        if element_of(field).message_type is None:
            continue
        if is_map(field):
            found.update(*map(present_fields, value.values()))
        elif field.is_repeated:
            found.update(*map(present_fields, value))
        else:
            found |= present_fields(value)
    return found


def example_of(field):
    element = element_of(field)
    value = EXAMPLES.get(element.type, 1)
    if element.message_type is not None:
        value = {each.name: example_of(each) for each in element.message_type.fields}
    if is_map(field):
        key = field.message_type.fields_by_name["key"]
        return {EXAMPLES.get(key.type, 1): value}
    return [value] if field.is_repeated else value


def filled(message, without=()):
    """Give each empty field of a message a value."""
    given = {field.name for field, _ in message.ListFields()}
    for field in message.DESCRIPTOR.fields:
        if field.name not in {*given, *without}:
            message.MergeFrom(type(message)(**{field.name: example_of(field)}))
    return message


def instructions():
    return [field for field in pb.HubMessage.DESCRIPTOR.fields if name_of(field) not in NOT_TO_THE_TRAINER]


@pytest.mark.parametrize("body", instructions(), ids=name_of)
async def test_each_field_of_an_instruction_reaches_the_trainer(site, hub, body):
    new_job(site)
    sent = pb.HubMessage(**{body.name: example_of(body)})
    call = await site.connect(keep_models=0)
    hub.send(sent)
    received = await call.read()
    call.cancel()

    expected = getattr(sent, body.name)
    for field in body.message_type.fields:
        if name_of(field) in NOT_TO_THE_TRAINER:
            expected.ClearField(field.name)
    assert received == sent


async def test_each_field_of_a_transfers_answer_reaches_the_trainer(site, hub, make_update):
    # The gateway tells the trainer itself from where to resume.
    bodies = [field for field in pb.UpdateReply.DESCRIPTOR.fields if field.name != "resume_from"]
    replies = [pb.UpdateReply(**{body.name: example_of(body)}) for body in bodies]
    unsent = iter(replies)
    update = make_update()
    (await site.connect()).cancel()
    await site.submit(update)  # the gateway reads the model's layout once

    async def answer_update(parts, context):
        await anext(parts)
        yield next(unsent)

    async def answer_fetch(request, context):
        yield filled(pb.Chunk())

    await hub.stop()
    hub.SubmitUpdate = answer_update
    hub.FetchModel = answer_fetch
    await hub.start()

    request = pb.FetchModelRequest(job=update.header.job, digest=update.header.model_digest)
    assert [each async for each in site.stub().FetchModel(request, metadata=site.metadata())] == [filled(pb.Chunk())]
    assert [await site.submit(update) for _ in replies] == replies


async def through_a_session(site, hub):
    """Yield what the hub receives of each kind of message in a session."""
    new_job(site)
    sampled = site.plan.evaluation.model_copy(update={"sample_fraction": 0.5})
    site.plan = site.plan.model_copy(update={"evaluation": sampled})
    hello = site.hello(traits=["SlicesUndrawn"], patients={"test": pb.PatientCounts(patients=9, by_row={0: 9})})
    filled(hello.hello)
    preparing = await site.connect(hello)
    yield pb.SiteMessage(hello=await hub.receive("hello"))
    preparing.cancel()
    hello.hello.is_preparing = False  # or the trainer would get no instruction
    call = await site.connect(hello, exports=("casesPerSecond", "gpuUtilisation"))
    yield pb.SiteMessage(hello=await hub.receive("hello"))
    hub.send(pb.HubMessage(evaluate=filled(pb.Evaluate(), without=["test"])))
    await call.read()
    bodies = {
        "heartbeat": filled(pb.Heartbeat()),
        "progress": filled(pb.Progress(stage="train")),
        "evaluation": filled(pb.Evaluation(), without=["test", "summaries"]),
    }
    for kind, body in bodies.items():
        await call.write(pb.SiteMessage(**{kind: body}))
        yield await hub.received.get()
    call.cancel()

    new_job(site, classifies=False)
    site.plan = site.plan.model_copy(update={"model": Model(script=Script(files={"train.py": "pass\n"}))})
    call = await site.connect(crash_place=True)
    crash = filled(pb.CrashPlace(exception="KeyError", file="train.py"))
    await call.write(pb.SiteMessage(failure=filled(pb.Refusal(reason="TrainingFailed", crash=crash))))
    yield pb.SiteMessage(failure=await hub.receive("failure"))
    call.cancel()


async def through_transfers(site, hub, update):
    """Return what the hub receives of a request for a model, and of an update."""
    received = []

    async def record_update(parts, context):
        received.append(await anext(parts))
        yield pb.UpdateReply(resume_from=0)
        received.extend([part async for part in parts])
        yield pb.UpdateReply(receipt=pb.Receipt())

    await hub.stop()
    hub.SubmitUpdate = record_update
    await hub.start()
    (await site.connect()).cancel()
    await hub.receive("hello")
    header = filled(update.header)
    header.report.summaries.moments["dice"].CopyFrom(filled(pb.Moments()))
    filled(header.report)
    await site.submit(update, compression="zstd")
    request = filled(pb.FetchModelRequest(job=header.job, digest=header.model_digest, accept_compression=["zstd"]))
    async for _ in site.stub().FetchModel(request, metadata=site.metadata()):
        pass
    return [*received, hub.requests[-1]]


async def through_tests(site):
    """Yield what the hub receives of the tests of both tasks, with exact and with noisy scores."""
    sexes = {"sex": ("female", "male")}
    limits = EvaluationLimits(subgroups=("sex",))
    for epsilon in (None, 8):
        for scores in (segmented([0.2, 0.9] * 4), classified([0.2, 0.9] * 4, [0, 1] * 4)):
            divided_job(site, sexes, epsilon, classifies="auc" in scores)
            by_sex = grouped(scores, sex=["female"] * 4 + ["male"] * 4)
            sent = trainers_evaluation(site, by_sex, test=True, thresholds={"malignant": 0.3})
            yield await released(site, sent, evaluation=limits)

    new_job(site, classifies=False)
    sent = trainers_evaluation(site, clinically_scored(false_lesions=[0, 0, 0, 1, 4]), test=True)
    yield await released(site, sent, min_cases=5)

    new_job(site, classifies=False, regions={"tumour": ("tumour",)})
    yield await released(site, trainers_evaluation(site, clinically_scored(false_lesions=[0, 1]), test=True))

    new_job(site, classifies=False, regions={"tumour": ("tumour",)})
    screened = replace(segmented([0.8] * 4).single, drawn={"tumour": [True, False] * 2}, sizes={"tumour": [0, 0, 9, 3]})
    sent = trainers_evaluation(site, fedward.Scores(screened), test=True, thresholds={"tumour": 5})
    yield await released(site, sent, min_cases=2)

    new_job(site)
    alone = site.plan.evaluation.model_copy(update={"train_alone": True})
    site.plan = site.plan.model_copy(update={"evaluation": alone})
    grades = fedward.classification([[0.6, 0.3, 0.1]] * 3, [0, 1, 2], cases=range(3), patients=range(3))
    sent = trainers_evaluation(site, fedward.Scores(replace(grades.single, thresholds={"0": None})), test=True)
    sent.summaries.gains["accuracy"].CopyFrom(filled(pb.Moments()))
    sent.summaries.small_gains["auc"].CopyFrom(filled(pb.Moments()))
    sent.summaries.label_check.CopyFrom(filled(pb.LabelCheck(cause="LabelsSwapped")))
    yield await released(site, sent)

    new_job(site, classifies=False)
    as_external(site)
    sent = trainers_evaluation(site, segmented([0.2, 0.9]), test=True)
    sent.summaries.unsuitable_scans["GeometryMissing"] = 2
    yield await released(site, sent)


async def test_each_field_that_a_trainer_can_send_reaches_the_hub_unless_it_is_listed(make_site, hub, make_update):
    site = await make_site(compression="zstd")
    received = await through_transfers(site, hub, make_update())
    received += [message async for message in through_tests(site)]
    received += [message async for message in through_a_session(site, hub)]

    arrived = set().union(*map(present_fields, received))
    for kind in (pb.SiteMessage, pb.FetchModelRequest, pb.UpdatePart):
        assert declared_fields(kind.DESCRIPTOR, without=NOT_TO_THE_HUB | REPLACED_FOR_THE_HUB) - arrived == set()
    assert arrived & NOT_TO_THE_HUB.keys() == set()
    assert arrived & {"Evaluation.is_summed", "Evaluation.main_scores", "Evaluation.patients"} == set()


def test_the_listed_fields_exist_and_agree_with_the_rules_of_disclosure():
    existing = set().union(*map(declared_fields, pb.DESCRIPTOR.message_types_by_name.values()))
    assert {*NOT_TO_THE_TRAINER, *NOT_TO_THE_HUB, *REPLACED_FOR_THE_HUB} <= existing
    assert {name for name, rule in RULES.items() if rule is Rule.DROPPED} == NOT_TO_THE_HUB.keys() & RULES.keys()
