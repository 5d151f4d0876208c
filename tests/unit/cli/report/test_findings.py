"""A run has one list of findings, which terminal, report, model card and result.json all show."""

import shutil

import pytest
from tests.unit.cli import runs
from tests.unit.cli.report.shown_findings import MIRRORED, POOR, shown
from tests.unit.cli.report.summaries import achievements
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_cli import api
from fedward_cli.folders.run import Folder
from fedward_cli.local.insight import wrong_labels_learnt
from fedward_cli.local.outdated import outdated_sites, reading_data
from fedward_cli.records import (
    RESULT,
    WARNINGS,
    LabelVerdict,
    Mean,
    Network,
    PrivacyLoss,
    Problem,
    Release,
    Warnings,
    read_result,
    write_record,
)
from fedward_cli.records.rounds import UpdateMeasure
from fedward_cli.report.comparison import RunComparison
from fedward_cli.report.content import Report
from fedward_cli.report.score_caveats import limits
from fedward_cli.runs import Run
from fedward_cli.terminal.notebook import as_html
from fedward_cli.terminal.summary import problems
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Evaluation
from fedward_protocol.scores.overall import direction_warning


def test_a_site_whose_updates_were_refused_has_not_missed_these_rounds(tmp_path):
    sites = (*runs.site_results(("north", "east"), 6), *runs.site_results(("south",), 4))
    refused = Problem(reason="UpdateRefused", site="south", count=2, detail="Left out.", remedy="Ask.")
    found = shown(tmp_path, runs.result(sites=sites, problems=(refused,)))
    assert {code: each.sites for code, each in found.items()} == {"UpdateRefused": ("south",)}


def test_each_fact_is_shown_once_and_the_gravest_first(tmp_path):
    sites = (
        *runs.site_results(("north", "east"), 6, traits=("SlicesUndrawn",)),
        *runs.site_results(("south",), 2, label_check=MIRRORED),
    )
    stray = {"code": "StrayPixels", "message": "stray", "count": 2}
    warnings = [Finding(sites=(site.name,), **stray) for site in sites]
    warnings.append(Finding(code="MasksMisplaced", sites=("south",), message="misplaced"))
    write_record(tmp_path / WARNINGS, Warnings(warnings=warnings))
    changed = Problem(reason="DataChanged", site="south", detail="8 cases have other labels")

    found = shown(tmp_path, runs.result(sites=sites, problems=(changed,), failure=Problem(reason="QuorumLost")))

    assert list(found) == ["QuorumLost", "MasksMirrored", "DataChanged", "RoundClosed", "StrayPixels", "SlicesUndrawn"]
    assert (found["MasksMirrored"].message, found["MasksMirrored"].remedy) == ("They are mirrored.", "Ask.")
    assert (len(found["StrayPixels"].sites), found["StrayPixels"].message) == (3, "Stray; 6 cases affected.")
    assert "2 of 6 rounds" in found["RoundClosed"].message


def test_sites_that_need_the_same_remedy_share_a_warning_with_each_ones_details(tmp_path):
    sites, warnings = [], []
    for name, label in (("north", "liver"), ("south", "spleen")):
        verdict = LabelVerdict(reason="MasksWider", detail="", statement=f"Wider {label}.", remedy="Ask.")
        sites += runs.site_results((name,), 6, label_check=verdict)
        warnings.append(Finding(code="LabelOnBlank", sites=(name,), message=f"blank {label}", remedy="Look."))
    write_record(tmp_path / WARNINGS, Warnings(warnings=warnings))

    found = shown(tmp_path, runs.result(sites=sites))

    assert len(read_result(tmp_path).findings) == 2
    assert found["MasksWider"].message == "At north: Wider liver. At south: Wider spleen."
    assert found["LabelOnBlank"].message == "At north, blank liver; at south, blank spleen."


def test_a_poor_model_gets_one_warning_and_the_result_has_the_code_of_each_symptom(tmp_path):
    sites = runs.site_results(
        runs.SITES, 6, metrics=POOR | dict.fromkeys(("dice", "dice_liver"), Mean(sum=0.6, count=6))
    )

    found = shown(tmp_path, runs.result(sites=sites, segmentation={"regions": ["liver"]}))

    assert list(found) == ["LabelNotLearnt"]
    assert "50 %" in found["LabelNotLearnt"].message
    assert [each.code for each in read_result(tmp_path).findings] == ["LabelNotLearnt", "PredictionsTooLarge"]


def test_a_remedy_has_its_own_field_and_stays_in_the_released_detail(tmp_path):
    warning = direction_warning(Evaluation(metric="loss", direction="maximize"), None)

    found = shown(tmp_path, runs.result(problems=(Problem.of(warning),)))["WrongDirection"]

    assert found.remedy == "Set evaluation.direction to minimize."
    assert "minimize" not in found.message
    assert read_result(tmp_path).problems[0].detail.endswith("; set evaluation.direction to minimize")


def test_a_sound_run_of_13_sites_has_no_finding_and_a_short_summary(tmp_path):
    names = tuple(f"site-{number}" for number in range(13))
    result = runs.result(names, metric="dice")

    assert shown(tmp_path, result, runs.records(names, release=Release())) == {}
    assert len(list(achievements(result, tmp_path))) <= 20


@pytest.mark.parametrize(
    ("name", "epsilon", "claim"),
    [
        ("svt", 2e6, "no guarantee: ε is too large to protect anyone (ε = 2e+06"),
        ("percentile", None, "no guarantee"),
        ("gaussianNoise", 3, "differential privacy with ε = 3, δ = 1e-05"),
    ],
)
def test_a_filter_is_stated_with_its_epsilon_and_as_the_possible_cause_of_a_poor_model(tmp_path, name, epsilon, claim):
    loss = epsilon and PrivacyLoss(epsilon=epsilon, delta=1e-5)
    sites = runs.site_results(runs.SITES, 6, metrics=POOR, update_loss=loss, spent_epsilon=9)
    result = runs.result(sites=sites, segmentation={"regions": ["liver"]})

    found = shown(tmp_path, result, runs.records(release=Release(filters=(name,))))

    assert name in found["UpdatesFiltered"].message
    assert claim in found["UpdatesFiltered"].message
    assert name in found["PredictionsTooLarge"].remedy
    assert "foregroundFraction" not in found["PredictionsTooLarge"].remedy


@pytest.mark.parametrize(("is_at_bound", "claim"), [(True, "5 or more"), (False, "no sign"), (None, "gateways log")])
def test_the_note_on_clipping_says_whether_it_shortened_updates(tmp_path, is_at_bound, claim):
    signs = dict.fromkeys(runs.SITES, False) | {runs.SITES[0]: is_at_bound}
    records = [
        each.model_copy(update={"update": UpdateMeasure(norm=1, is_at_bound=signs[each.site])})
        for each in runs.records(release=Release(filters=("normClip",)))
    ]
    assert claim in shown(tmp_path, runs.result(), records)["UpdatesFiltered"].message


def test_the_noise_of_private_training_is_named_as_the_possible_cause_of_a_poor_model(tmp_path):
    sites = runs.site_results(runs.SITES, 6, metrics=POOR, patient_loss=PrivacyLoss(epsilon=8, delta=1e-5))
    network = Network(patient_privacy="ε = 8, δ = 1e-05")

    found = shown(tmp_path, runs.result(sites=sites, network=network, segmentation={"regions": ["liver"]}))

    assert "noise of training.differentialPrivacy" in found["PredictionsTooLarge"].remedy
    assert "foregroundFraction" not in found["PredictionsTooLarge"].remedy


@pytest.mark.parametrize(
    ("epsilon", "traits", "claim"),
    [
        (8, (), "each training patient differential privacy with ε = 8,"),
        (8, ("PatientsUndeclared",), "each training case differential"),
        (40, (), "no guarantee"),
        (None, (), "no guarantee"),
    ],
)
def test_a_private_run_states_the_largest_epsilon_of_its_sites(tmp_path, epsilon, traits, claim):
    sites = (
        *runs.site_results(("north",), 6, patient_loss=PrivacyLoss(epsilon=2, delta=1e-5)),
        *runs.site_results(("south",), 6, patient_loss=PrivacyLoss(epsilon=epsilon, delta=1e-5), traits=traits),
    )
    assert claim in shown(tmp_path, runs.result(sites=sites))["PrivateTraining"].message
    assert "PrivateTraining" not in shown(tmp_path, runs.result(sites=sites, network=Network(runs_foreign_code=True)))


def test_rounds_that_learnt_from_since_corrected_masks_are_recorded(tmp_path):
    before = runs.result(sites=runs.site_results(("south",), 6, label_check=MIRRORED))
    runs.write(tmp_path / "earlier/rounds-6", before)

    (problem,) = wrong_labels_learnt(runs.result(rounds=9), Folder(tmp_path))

    assert (problem.site, problem.round) == ("south", 6)
    assert not list(wrong_labels_learnt(before, Folder(tmp_path))), "its own verdict says that"


def test_a_model_without_its_local_layers_is_not_offered_for_prediction(tmp_path):
    result = runs.result(network=Network(has_local_tensors=True), segmentation={"regions": ["wt"]})
    assert "ModelIncomplete" in shown(tmp_path, result)
    assert "fedward predict" not in " ".join(achievements(result, tmp_path))
    assert "fedward predict RUN" not in (tmp_path / "report.html").read_text("utf-8")


@pytest.mark.parametrize("other", [0, 4])
def test_the_card_names_the_fold_and_a_comparison_warns_of_different_ones(tmp_path, other):
    for name, fold in (("a", 0), ("b", other)):
        shown(tmp_path / name, runs.result(sites=runs.site_results(("north",), 6, validation_fold=fold)))
        assert f"{fold} at north" in (tmp_path / name / "model-card.md").read_text("utf-8")
    assert ("validationFold" in " ".join(RunComparison([tmp_path / "a", tmp_path / "b"]).notes())) == bool(other)


def test_a_site_that_left_a_clusters_job_and_reported_no_check_is_named(tmp_path):
    unchecked = LabelVerdict(reason="LabelsNotReported", detail="No check.")
    sites = (*runs.site_results(("north",), 6), *runs.site_results(("south",), 2, label_check=unchecked))
    found = shown(tmp_path, runs.result(sites=sites, fetched=True))
    assert (found["RoundClosed"].sites, found["LabelsNotReported"].sites) == (("south",), ("south",))


@pytest.mark.parametrize(("training", "is_named"), [(2, True), (3, False), (0, False)])
def test_a_site_too_small_for_a_verdict_on_its_labels_gets_that_cause(tmp_path, training, is_named):
    unchecked = LabelVerdict(reason="LabelsNotReported", detail="No check.")
    sites = runs.site_results(("south",), 6, label_check=unchecked, training_cases=training, validation_cases=1)
    assert ("4 patients" in shown(tmp_path, runs.result(sites=sites))["LabelsNotReported"].message) == is_named


@pytest.mark.parametrize("has_gaps", [False, True])
def test_a_protection_is_stated_with_its_gaps(tmp_path, has_gaps):
    sites = runs.site_results(runs.SITES, 6, patient_loss=PrivacyLoss(epsilon=2, delta=1e-5))
    network = Network(is_secure=True, quorum=3 if has_gaps else 4, has_initial_weights=has_gaps)
    found = shown(tmp_path, runs.result(sites=sites, network=network))
    assert ("comparing sums" in found["UpdatesMasked"].message) == has_gaps
    assert ("model.initial" in found["PrivateTraining"].message) == has_gaps


@pytest.mark.parametrize(
    ("files", "is_outdated"), [({"a": "mask"}, False), ({"a": "ksam"}, True), ({"b": "mask"}, True), ({}, True)]
)
def test_a_result_is_outdated_by_other_data_but_not_by_a_restored_copy(tmp_path, files, is_outdated):
    folder, root = Folder(tmp_path / "out"), tmp_path / "north"
    root.mkdir()
    (root / "a").write_text("mask")
    with reading_data(folder, a_plan(), {"north": root}):
        pass
    shutil.rmtree(root)
    root.mkdir()
    for name, content in files.items():
        (root / name).write_text(content)

    assert bool(outdated_sites(runs.result(), folder, {"north": root})) == is_outdated


@pytest.mark.parametrize("once", [False, True])
def test_a_single_validation_is_not_said_to_have_chosen_the_model(tmp_path, once):
    result = runs.result(metric="dice", network=Network(is_validated_once=once), segmentation={"regions": ["wt"]})
    assert ("optimistic" in " ".join(achievements(result, tmp_path))) != once


@pytest.mark.parametrize(("privacy", "size"), [("", "20 cases"), ("ε = 8, δ = 1e-05", "20 patients")])
def test_a_private_segmentation_has_counted_its_training_patients(tmp_path, privacy, size):
    result = runs.result(network=Network(patient_privacy=privacy), segmentation={"regions": ["wt"]})
    assert size in " ".join(achievements(result, tmp_path))


@pytest.mark.parametrize(("suspected", "is_shown"), [(("north",), True), (("north", "south"), False)])
def test_undeclared_patients_get_no_note_if_all_their_sites_have_a_warning(tmp_path, suspected, is_shown):
    sites = runs.site_results(("north", "south"), 6, traits=("PatientsUndeclared",))
    warning = Finding(code="SamePatientSuspected", sites=suspected, message="cases may belong to one patient")
    write_record(tmp_path / WARNINGS, Warnings(warnings=(warning,)))
    assert ("PatientsUndeclared" in shown(tmp_path, runs.result(sites=sites))) == is_shown


@pytest.mark.parametrize(("state", "is_judged"), [("Completed", True), ("Stopped", False), ("Failed", False)])
def test_only_a_completed_run_is_warned_of_a_poor_model(tmp_path, state, is_judged):
    sites = runs.site_results(runs.SITES, 6, metrics=POOR)
    result = runs.result(sites=sites, segmentation={"regions": ["liver"]}, state=state)
    assert ("PredictionsTooLarge" in shown(tmp_path, result)) == is_judged


@pytest.mark.parametrize(
    ("code", "needs_action", "is_printed"),
    [("ClassTiny", False, False), ("NearCopies", False, False), ("NearCopies", True, True), ("New", False, True)],
)
def test_only_known_harmless_notes_are_left_to_the_report(tmp_path, code, needs_action, is_printed):
    warning = Finding(code=code, sites=("north",), message="some cases", severity="warning" if needs_action else "note")
    write_record(tmp_path / WARNINGS, Warnings(warnings=(warning,)))
    assert code in shown(tmp_path, runs.result())
    assert (code in " ".join(problems(Report.of(Run(tmp_path, runs.result()))))) == is_printed


@pytest.mark.parametrize(
    ("code", "earlier_site", "is_repeated"),
    [("StrayPixels", "north", False), ("StrayPixels", "south", True), ("SamePatientSuspected", "north", True)],
)
def test_an_earlier_warning_is_repeated_only_if_it_undermines_the_scores(tmp_path, code, earlier_site, is_repeated):
    warning = Finding(code=code, sites=("north",), message="some odd cases")
    write_record(tmp_path / WARNINGS, Warnings(warnings=(warning,)))
    printed = [warning.changed(sites=(earlier_site,))]

    (line,) = problems(Report.of(Run(tmp_path, runs.result())), printed)

    assert code in line
    assert ("odd cases" in line) == is_repeated


def test_a_notebook_shows_the_scores_with_the_cautions_about_them(tmp_path):
    metrics = {"dice": Mean(sum=4.5, count=6)}
    sites = runs.site_results(("north", "<b>"), 6, metrics=metrics, traits=("PatientsUndeclared", "SlicesUndrawn"))
    run = api.open_run(runs.write(tmp_path, runs.result(sites=sites, metric="dice")))

    cell = run._repr_html_()

    assert "<table" in cell
    assert "<b>" not in cell
    for expected in ("Dice 0.750", "PatientsUndeclared", "SlicesUndrawn"):
        assert expected in cell
        assert expected in str(run)
    comparison = api.Comparison(tmp_path, (), {("federated", 0): run, ("federated", 1): run})
    assert comparison._repr_html_().count("SlicesUndrawn") == 1


def test_a_notebook_collapses_only_the_cautions_that_were_printed():
    visible, collapsed = as_html(["warning: old", "warning: new"], printed=["warning: old"]).split("<details>")
    assert visible.strip() == "<div>warning: new</div>"
    assert "warning: old" in collapsed


def test_a_shortened_table_of_sites_keeps_the_worst_one(tmp_path):
    good = runs.site_results(tuple("abcdefg"), 6, metrics={"dice": Mean(sum=5.4, count=6)})
    poor = runs.site_results(("zurich",), 6, metrics={"dice": Mean(sum=3, count=6)})
    lines = achievements(runs.result(sites=(*good, *poor), metric="dice"), tmp_path)
    assert any(line.startswith("zurich") and "0.500" in line for line in lines)


def test_a_printed_warning_does_not_stand_for_another_with_its_code(tmp_path):
    printed = Finding(code="Continued", message="the schedule is old", remedy="start a new run")
    other = Finding(code="Continued", message="the test was scored before", remedy="report both")
    result = runs.result(problems=[Problem.of(printed), Problem.of(other)])

    shown, reminder = problems(Report.of(Run(tmp_path, result)), [printed])

    assert "Report both." in shown
    assert "1 earlier warning" in reminder


@pytest.mark.parametrize("is_old", [False, True])
def test_the_report_says_if_sound_labels_were_only_a_sample(tmp_path, is_old):
    detail = "No error. Only a sample of the cases was checked (evaluation.labelCheckCases)." if is_old else "No error."
    verdict = LabelVerdict(reason="NoCommonFault", detail=detail, is_compared=True, is_of_sample=not is_old)
    write_record(tmp_path / RESULT, runs.result(sites=runs.site_results(("north",), 6, label_check=verdict)))

    assert any("labelCheckCases" in sentence for sentence in limits([], read_result(tmp_path)))
