"""After a damage or a restore, a gateway sends nothing until `fedward audit` has put it right."""

import json
import shutil
import sqlite3
from contextlib import closing
from datetime import UTC, datetime

import pytest
from tests.unit.node.factories import DAY, FEDERATION, SITE, refusal_of
from tests.unit.node.gateway.calls.deliveries import WEIGHTS, files
from tests.unit.node.gateway.integrity.pods import ANN, BUDGET, Pod
from tests.unit.node.gateway.storage.cohorts import KEY, have_fingerprints, keep_cohort, store_job

from fedward_cli.study.audit_summary import Summary
from fedward_cli.study.patients import Answer
from fedward_node.gateway import maintenance
from fedward_node.gateway.audit_log.audit import AuditLog, read_records, verify
from fedward_node.gateway.audit_log.log_copies import digest_log
from fedward_node.gateway.integrity.guarded_log import paused_gateway
from fedward_node.gateway.integrity.policies import Policies
from fedward_node.gateway.records import copies_of, uses_of
from fedward_protocol.datasets.cohort import pseudonym
from fedward_protocol.job_token import Budget
from fedward_protocol.pki import Authority, Identity
from fedward_protocol.plan import GaussianNoise
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.site_events import COHORT_KEY_ID, LOG_BEGUN, RESTORED, SiteEvent


@pytest.fixture
def pod(tmp_path):
    now = datetime.now(UTC)
    if not (tmp_path / "tls").exists():
        Authority.create(FEDERATION, now).issue(Identity(FEDERATION, "site", SITE), [], now, DAY).write(
            tmp_path / "tls"
        )
    pod = Pod(tmp_path)
    assert pod.restart() is None
    yield pod
    pod.log.close()


@pytest.mark.parametrize("damaged", [b"genesis", b"first"])
def test_a_damaged_log_takes_nothing_until_a_new_chain_names_it(pod, damaged):
    backup = pod.copy("state", "backup")
    pod.spend("first", 1)
    pod.spend("second", 2)
    pod.damage(b'"' + damaged, b'"x' + damaged)
    assert "fedward audit archive" in pod.restart()
    with pytest.raises(RefusedError, match="altered"):
        pod.log.append("update", {})
    with pytest.raises(ValueError, match="altered"):
        pod.settle()
    with pytest.raises(ValueError, match="copy differs"):
        maintenance.begin_chain(pod.paths, digest_log(backup), ANN)

    archive = pod.archive("archive")

    assert (pod.log.obstacle, maintenance.find_problems(pod.paths), pod.spent()) == (None, [], 3)
    facts = next(read_records(pod.paths.audit))["facts"]
    assert (facts["by"], facts["follows"]["head"]) == ("ann", verify(archive).head)
    assert "altered" in facts["follows"]["broken"]
    assert verify(pod.paths.audit).is_intact


def test_a_volume_that_cannot_be_written_has_its_remedy(pod):
    shutil.rmtree(pod.paths.audit)
    assert "enlarge its volume, or run fedward audit archive" in maintenance.find_problems(pod.paths)[0]


def test_archiving_charges_the_records_behind_a_damage(pod):
    backup = pod.copy("state", "backup")
    pod.spend("first", 7)
    pod.damage(b"genesis", b"genesiz")
    pod.put_back("state", backup)
    pod.archive("archive")
    assert (pod.log.obstacle, pod.spent()) == (None, 7)


def test_a_command_closes_the_log_only_while_it_runs(pod):
    pod.log.close()
    with paused_gateway(pod.paths):
        pod.log.refresh()
        with pytest.raises(RefusedError, match="is working on"):
            pod.log.append("update", {})
    pod.log.refresh()
    assert pod.log.obstacle is None


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_restored_ledger_cannot_spend_the_budget_twice(pod, is_lost):
    backup = pod.copy("state", "backup")
    pod.spend("first", 7)
    pod.put_back("state", None if is_lost else backup)
    assert "lacks 1 rounds" in pod.restart()

    assert pod.settle()["charged"] == {"liver": 1}

    assert (pod.log.obstacle, pod.settle()["charged"]) == (None, {})
    with pytest.raises(RefusedError, match="budget is 8"):
        pod.spend("second", 7)


@pytest.mark.parametrize("is_rebuilt", [False, True])
def test_an_upgrade_charges_what_the_ledger_lost_under_an_earlier_release_and_goes_on(pod, is_rebuilt):
    pod.put_back("audit")
    pod.log = AuditLog(pod.paths.audit, {"site": SITE})  # as 0.5 begins it
    pod.spend("first", 7)
    pod.put_back("state")
    if is_rebuilt:
        (pod.folder / RESTORED).touch()
        assert "was restored" in pod.restart()
        assert pod.spent() == 0
        return

    assert (pod.restart(), pod.restart(), pod.spent()) == (None, None, 7)

    records = list(read_records(pod.paths.audit))
    assert [each["facts"]["charged"] for each in records if each["event"] == "settled"] == [{"liver": 1}]
    assert any("The gateway settled" in text for _, text in Summary(records).history)
    pod.spend("within the budget", 1)
    with pytest.raises(RefusedError, match="budget is 8"):
        pod.spend("beyond it", 1)
    pod.put_back("state")
    assert "lacks 2 rounds" in pod.restart(), "a later loss waits for a person"


def test_what_an_upgrade_has_charged_is_recorded_although_the_log_could_not_be_written_at_first(pod):
    pod.put_back("audit")
    pod.log = AuditLog(pod.paths.audit, {"site": SITE})
    pod.spend("first", 7)
    pod.put_back("state")
    with AuditLog(pod.paths.audit, is_start=False):
        assert "another process writes" in pod.restart()

    assert (pod.restart(), pod.spent()) == (None, 7)

    records = read_records(pod.paths.audit)
    assert [each["facts"]["charged"] for each in records if each["event"] == "settled"] == [{"liver": 1}]


def test_a_charge_that_has_failed_is_not_recorded(pod):
    pod.put_back("audit")
    pod.log = AuditLog(pod.paths.audit, {"site": SITE})
    pod.spend("first", 7)
    pod.put_back("state")
    pod.paths.ledger().datasets()
    with closing(sqlite3.connect(pod.paths.state / "ledger.db", isolation_level=None)) as ledger:
        ledger.execute("CREATE TRIGGER fault BEFORE INSERT ON release BEGIN SELECT RAISE(FAIL, 'disk fault'); END")
        assert ["disk fault" in pod.restart() for _ in range(2)] == [True, True]
        ledger.execute("DROP TRIGGER fault")

    pod.settle()

    assert [each["facts"]["by"] for each in read_records(pod.paths.audit) if each["event"] == "settled"] == ["ann"]


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_site_in_a_new_cluster_waits_for_its_export_and_continues_it(pod, is_lost):
    backups = {volume: pod.copy(volume, f"old {volume}") for volume in ("state", "audit")}
    pod.spend("first", 7)
    export = pod.copy("audit", "export")
    for volume, backup in backups.items():
        pod.put_back(volume, None if is_lost else backup)
    pod.paths.operator_key.write_text("another key")
    if is_lost:
        (pod.folder / RESTORED).touch()
    assert ("both empty" if is_lost else "was restored") in pod.restart()
    if is_lost:
        with pytest.raises(ValueError, match="spent budget is unknown"):
            pod.settle()

    pod.settle(export)

    assert (pod.log.obstacle, pod.spent()) == (None, 7)
    assert verify(pod.paths.audit, verify(export).head).is_intact


@pytest.mark.parametrize(("remedy", "spent"), [("volumes", 5), ("export", 5), ("accepted loss", 0)])
def test_a_gateway_on_two_empty_volumes_stays_closed_until_a_person_acts(pod, remedy, spent):
    head = verify(pod.paths.audit).head
    (pod.folder / LOG_BEGUN).touch()
    pod.log.refresh()
    assert verify(pod.paths.audit).head == head, "the mark does not restart an open log"
    pod.spend("first", 5)
    volumes = {volume: pod.copy(volume, f"old {volume}") for volume in ("state", "audit")}
    for volume in volumes:
        pod.put_back(volume)

    assert "existingClaim" in pod.restart()
    with pytest.raises(ValueError, match="both empty"):
        pod.archive("nothing")
    with pytest.raises(ValueError, match="spent budget is unknown"):
        pod.settle()
    assert maintenance.find_problems(pod.paths) == [pod.restart()]

    if remedy == "volumes":
        for volume, kept in volumes.items():
            pod.put_back(volume, kept)
    elif remedy == "export":
        pod.settle(volumes["audit"])
    else:
        pod.settle(accept_loss=True)
    assert (pod.restart(), pod.spent()) == (None, spent)


def test_a_lost_log_does_not_begin_again_by_itself(pod):
    pod.spend("first", 7)
    pod.put_back("audit")
    assert "audit log is missing" in pod.restart()
    with pytest.raises(ValueError, match="is missing"):
        pod.settle(accept_loss=True)
    pod.archive("nothing")
    assert (pod.log.obstacle, pod.spent()) == (None, 7)


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_ledger_from_before_an_archive_needs_every_archive_since(pod, is_lost):
    backup = pod.copy("state", "backup")
    archives = []
    for job in ("first", "second"):
        pod.spend(job, 3)
        archives.append(pod.archive(job))
    pod.spend("third", 1)
    (period,) = Summary(read_records(pod.paths.audit)).periods
    assert period.spent_delta_of_patients == pytest.approx(3e-5)
    pod.put_back("state", None if is_lost else backup)
    assert "not kept with this chain" in pod.restart()
    archives.append(pod.archive("third"))
    assert "not kept with this chain" in pod.log.obstacle
    for missing in archives:
        with pytest.raises(ValueError, match="no copy of the archive"):
            pod.settle(*(each for each in archives if each != missing))

    assert pod.settle(*archives)["lost"] == []
    assert (pod.log.obstacle, pod.spent()) == (None, 7)


def test_another_sites_export_is_refused(pod):
    AuditLog(pod.folder / "south", {"site": "south"}).close()
    with pytest.raises(ValueError, match="that of south"):
        pod.settle(pod.folder / "south")


def test_a_new_cohort_key_closes_a_running_gateway_until_the_old_one_is_back_or_given_up(pod):
    for key, is_open in (("new", False), ("the first cohort key", True), ("new", False)):
        (pod.folder / COHORT_KEY_ID).write_text(key)
        pod.log.refresh()
        assert (pod.log.obstacle is None) == is_open
    with pytest.raises(ValueError, match="--accept-loss"):
        pod.settle()
    assert len(pod.settle(accept_loss=True)["lost"]) == 1
    assert pod.log.obstacle is None


def policy(*names):
    spec = {"datasets": [{"name": name} for name in names]}
    return {"policies": [{"name": "north", "spec": spec}], "accepted_network_policies": []}


@pytest.mark.parametrize(
    ("history", "suspects"),
    [
        ([["liver"], ["new"]], ["new"]),
        ([["liver"], ["liver", "new"], ["new"]], ["new"]),
        ([["liver"], [], ["new"]], ["new"]),
        ([["liver", "brain"], ["brain"]], None),
        ([["liver"], ["new"], ["liver", "new"]], None),
        ([["unused"], ["new"]], None),  # it had left the policy before the upgrade
    ],
)
def test_a_removed_data_set_may_be_any_that_came_later(pod, history, suspects):
    pod.spend("first", 7)
    policies = Policies(pod.paths.state)
    for names in history:
        policies.record(policy(*names), pod.log.append)
    assert policies.removed().get("liver") == suspects


def test_what_was_spent_follows_each_change_of_name(pod):
    policies = Policies(pod.paths.state)
    policies.record(policy("liver"), pod.log.append)
    pod.spend("first", 7)
    for old, new in (("liver", "new"), ("new", "liver")):
        policies.record(policy(new), pod.log.append)
        assert f"--renamed {old}=" in maintenance.find_problems(pod.paths)[0]
        for wrong in ({old: "misspelt"}, {"misspelt": new}, {new: None}):
            with pytest.raises(ValueError, match="dataset"):
                pod.settle(**wrong)
        pod.settle(**{old: new})
        assert (pod.spent(old), pod.spent(new), maintenance.find_problems(pod.paths)) == (0, 7, [])


async def test_only_jobs_under_a_budget_wait_for_a_renamed_data_set(site, pod):
    async def record(*names):
        await site.stub().Record(SiteEvent(id="0" * 64, event="policy", facts=policy(*names)).sign(site.operator))

    pod.spend("first", 7)
    await record("liver")
    assert await refusal_of(site.connect(patient_budget=BUDGET)) is Reason.AUDIT_FAILED, "ahead of its policy"
    await record("brats")
    await record("brats")
    assert await refusal_of(site.connect(patient_budget=BUDGET)) is Reason.AUDIT_FAILED
    (await site.connect()).cancel()
    pod.settle(liver=None)
    (await site.connect(patient_budget=BUDGET)).cancel()
    assert site.audit.of("policy") == [policy("liver"), policy("brats")]


async def test_settling_gives_the_epsilon_that_real_updates_were_charged(make_site, make_update, tmp_path):
    noise = GaussianNoise(name="gaussianNoise", max_norm=1.0, multiplier=5.0)
    site = await make_site(filters=(noise,), budget=Budget(epsilon=10, delta=1e-7))
    pod = Pod(tmp_path)
    pod.restart()
    (await site.connect()).cancel()
    for seed in (1, 2):  # two versions of one round
        update = make_update(seed)
        update.header.epsilon, update.header.delta = 2.0, 1e-5
        assert (await site.submit(update)).HasField("receipt")
        pod.log.append(*site.audit.records[-1])
        if seed == 1:
            backup = pod.copy("state", "backup")
    expected = pod.paths.ledger().spent("brats", 1e-7)
    pod.put_back("state", backup)

    pod.settle()

    assert expected <= pod.paths.ledger().spent("brats", 1e-7) < expected * 1.0001
    assert pod.spent("brats") == 4
    pod.log.close()


def test_the_summary_says_what_has_changed_in_the_policy():
    first = policy("liver")
    second = json.loads(json.dumps(first)) | {"accepted_network_policies": ["dns@1"]}
    first["policies"][0]["spec"]["approval"] = "manual"
    second["policies"][0]["spec"]["datasets"][0]["privacy"] = {"budget": {"epsilon": 9}}
    summary = Summary({"time": "2026-03-04T12:00", "event": "policy", "facts": each} for each in (first, second))
    assert summary.history[1][1] == (
        "The policy changed: networkPolicy.accepted = dns@1; "
        "datasets.liver.privacy.budget.epsilon = 9; approval removed."
    )


def record_cohorts(site, pod):
    for facts in site.audit.of("cohort"):
        pod.log.append("cohort", facts)


@pytest.mark.parametrize("remedy", ["settle", "settle from an export", "archive"])
async def test_a_restore_brings_no_erased_patient_back(site, pod, remedy):
    await store_job(site, "1,'007,0.5\r\n3,9,0.5\r\n")
    state, patient = pod.paths.state, pseudonym(KEY, "007")
    snapshots = {volume: pod.copy(volume, f"{volume}-snapshot") for volume in ("state", "audit")}
    copies_of(state, KEY, patient, erase=True)
    assert (pod.restart(), pod.restart(), pod.settle()["erased_again"]) == (None, None, [])
    assert "cases.csv" in files(site), "without a restore, the other patients' scores stay"
    export = pod.copy("audit", "export")

    pod.put_back("state", snapshots["state"])
    assert copies_of(state, KEY, patient)["copies"]
    assert "before an erasure" in pod.restart()
    assert maintenance.find_problems(pod.paths) == [pod.log.obstacle]
    if remedy == "archive":
        pod.archive("archive")
    elif remedy == "settle":
        pod.settle()
    else:
        pod.put_back("audit", snapshots["audit"])
        pod.settle(export)

    assert (pod.log.obstacle, copies_of(state, KEY, patient)["copies"]) == (None, [])
    assert (files(site)["model.safetensors"], len(uses_of(state, patient)["uses"])) == (WEIGHTS, 1)
    assert any("erasure was repeated" in text for _, text in Summary(read_records(pod.paths.audit)).history)


async def test_a_restore_brings_back_no_fingerprint_of_a_patient_who_has_opted_out(site, pod):
    await keep_cohort(site)
    snapshot = pod.copy("state", "snapshot")
    await keep_cohort(site, left=0)
    record_cohorts(site, pod)
    pod.settle()
    assert have_fingerprints(site) == [False, True, True]
    pod.put_back("state", snapshot)
    pod.settle()
    assert not any(have_fingerprints(site))


async def test_a_job_whose_cohort_is_lost_is_named_and_goes_on_only_with_the_same_patients(site, pod):
    def doubts():
        answer = Answer()
        answer.add_uses(uses_of(pod.paths.state, pseudonym(KEY, "007")), KEY)
        return [line for line in answer.lines if "may have used" in line]

    snapshot = pod.copy("state", "snapshot")
    await keep_cohort(site)
    record_cohorts(site, pod)
    pod.put_back("state", snapshot)

    (job,) = pod.settle()["lost_cohorts"]

    pod.archive("archive")
    assert [line.split()[0] for line in doubts()] == [job]
    assert await refusal_of(keep_cohort(site, left=0)) is Reason.PLAN_MISMATCH
    await keep_cohort(site)
    assert doubts() == []
