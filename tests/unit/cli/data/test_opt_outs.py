"""An opt-out takes its patient out, or is reported before anything is trained."""

import zipfile
from contextlib import nullcontext

import numpy as np
import openpyxl
import pytest
from PIL import Image
from tests.unit.imaging.datasets import classified_sites
from tests.unit.operator.site import inspections as operator

from fedward_cli.data.split import split_dataset
from fedward_cli.errors import InputError
from fedward_cli.jobs.findings import with_details
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.site_data import opt_out_findings, survey_sites
from fedward_cli.local.plan import caveats
from fedward_cli.local.request import Request
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.views import inspect
from fedward_imaging.survey import survey
from fedward_node.trainer.inspection import write_report
from fedward_node.trainer.opt_outs import OptOutWatcher
from fedward_operator.site.inspection import decide
from fedward_operator.site.policy_status import opt_outs_condition
from fedward_protocol.datasets.inspection import MIN_CASES_VARIABLE
from fedward_protocol.datasets.name_index import Named
from fedward_protocol.datasets.opt_out_files import may_be_opt_out_list
from fedward_protocol.datasets.opt_out_forms import check_numbering
from fedward_protocol.datasets.opt_out_matching import match_lines
from fedward_protocol.datasets.opt_outs import read_opt_outs
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError

EVERYBODY = range(1, 25)


def judged(root, text, patient, file="scans/{kind}/IMG{case}.png"):
    """Return the numbers of the patients who leave and of those who are held back, and the doubts."""
    (root / "opt-out.txt").write_text(text)
    cases, numbers = [], {}
    for number in EVERYBODY:
        for side in (0, 1):
            case = 100 + 2 * number + side
            path = file.format(kind=("benign", "malignant")[number % 2], case=case, number=number, side=side)
            name = patient.format(number) if patient else path
            cases.append(Named([f"IMG{case}"], [name], [path]))
            numbers[name] = number
    matches = match_lines(read_opt_outs(root).lines, cases)
    leaving = {numbers[name] for name in matches.leaving}
    held = {numbers[name] for name in matches.excluded} - leaving
    return leaving, held, [each.doubt.name for each in matches.objections()]


@pytest.mark.parametrize(
    ("patient", "text"),
    [
        ("{:07}", "17"),
        ("{}", "17.0"),
        ("{}", "17,00"),
        ("{:07}", '="0000017"'),
        ("{:07}", "'0000017;2026-03-04;by letter"),
        ("{}", "patient;scans\n17;2"),
        ("{}", "sep=;\nNr;Datum;Patienten-ID\n3;04.03.2026;17\n;;"),
        ("P{:03}", "p017 # P018 stays\n#P019"),
        ("P{:03}", "IMG134"),
        ("P{:03}", "C:\\export\\scans\\malignant\\img135.PNG"),
        ("P{:03}", "IMG134.png,P017,malignant"),
        ("P{:03}", "P017\tletter of 3 March"),
        ("P{:03}", "patient,consent\nP017,no\nP017,no"),
        ("Doe, J{}", "Doe, J17"),
        ("Doe, J{}", '"Doe, J17",2026-03-04'),
    ],
)
def test_a_line_that_fits_one_patient_takes_only_that_one_out(tmp_path, patient, text):
    assert judged(tmp_path, text, patient) == ({17}, set(), [])


@pytest.mark.parametrize(
    ("patient", "text"),
    [
        ("{:07}", "0000017 withdrew on 3 March"),
        ("{:07}", "Patient 17"),
        ("{:07}", "P17"),
        ("{:07}", "04.03.2026;17"),
        ("P{:03}", "P-017"),
        ("P{:03}", "PO17"),
        ("P{:03}", "17"),
        ("P{:03}", "- \u201cP017\u201d"),
        ("P{:03}", "P017_visit3"),
        ("P{:03}", "Doe, P017"),
        ("P{:03}", "D:\\old\\IMG_134.jpg"),
        ("sub-{:02}", "017"),
        ("Müller{}", "Mueller17"),
        ("BraTS2021_{:05}", "17"),
        ("BraTS2021_{:05}", "BrTS2021_00017"),
        ("liver_{}", "livre_17"),
        ("Schmidt{}", "Schmitt17"),
        ("patient{:03}", "pattient17"),
    ],
)
def test_a_line_that_nearly_fits_holds_its_patient_back(tmp_path, patient, text):
    assert judged(tmp_path, text, patient) == (set(), {17}, ["NEARLY"])


@pytest.mark.parametrize(
    ("patient", "text"),
    [
        ("P{:03}", "P071"),
        ("P{:03}", "Q017"),
        ("P{:03}", "png"),
        ("BraTS2021_{:05}", "BraTS2021_00099"),
        ("48151623{:04}", "481516230117"),
        ("A48151623{:04}", "A481516230117"),
        ("2019A{:07}", "2019A0000117"),
        ("{:011}B", "00000000117B"),
        ("liver_{}", "livre_71"),
        ("liver_{}", "lung_17"),
        ("STUDY-A-{:03}", "STUDY-B-017"),
    ],
)
def test_a_line_that_fits_nobody_is_reported(tmp_path, patient, text):
    assert judged(tmp_path, text, patient) == (set(), set(), ["NOBODY"])


@pytest.mark.parametrize(
    ("text", "held"),
    [
        ("p3fa90c47b2e8", {"p3fa90c47b2e1"}),
        ("p3fa9c47b2e1", {"p3fa90c47b2e1"}),
        ("p3fa90c74b2e1", {"p3fa90c47b2e1"}),
        ("p3fa90c477b2e1", {"p3fa90c47b2e1"}),
        ("p3fa90c11b2e8", set()),
        ("Meier_Anna", {"Maier_Anna"}),
        ("Meier_Hanna", set()),
    ],
)
def test_one_typing_error_in_a_pseudonym_or_a_name_holds_its_patient_back(tmp_path, text, held):
    (tmp_path / "opt-out.txt").write_text(text)
    cases = [Named([name], [name], []) for name in ("p3fa90c47b2e1", "p71c2d05e9a64", "Maier_Anna", "Maier_Otto")]
    matches = match_lines(read_opt_outs(tmp_path).lines, cases)
    assert (matches.leaving, matches.excluded) == (set(), held)


@pytest.mark.parametrize("others", [[], ["Phantom"]])
def test_a_letter_that_numbers_the_patients_is_no_typing_error(tmp_path, others):
    """The files of PatientA have been deleted since the opt-out."""
    (tmp_path / "opt-out.txt").write_text("PatientA")
    names = [*(f"Patient{letter}" for letter in ("BCDEFGHIJKLM" if others else "BCD")), *others]
    matches = match_lines(read_opt_outs(tmp_path).lines, [Named([name], [name], []) for name in names])
    assert not matches.excluded


@pytest.mark.parametrize(
    ("patient", "file", "text", "expected"),
    [
        ("{}", "IMG{case}.png", "17;3;12;2025", ({17}, {3, 12}, ["NUMBERS"])),
        ("{}", "IMG{case}.png", "17, 3\n3", ({3, 17}, set(), [])),
        ("{}", "IMG{case}.png", "patient;scans\n;2\nDoe;3", (set(), set(), ["NOBODY"])),
        ("{}", "IMG{case}.png", "pseudonym;scans\n17;2", ({17}, {2}, ["NOBODY", "NUMBERS"])),
        ("P{:03}", "IMG{case}.png", "P017, P018", (set(), {17, 18}, ["SEVERAL"])),
        ("P{:03}", "IMG{case}.png", "P017, P018\nP018", ({17, 18}, set(), [])),
        ("P{:03}", "IMG{case}.png", "P017 P018", (set(), {17, 18}, ["NEARLY"])),
        ("P{:03}", "{kind}/{case}.png", "benign", (set(), set(EVERYBODY[1::2]), ["SEVERAL"])),
        # Patient 117 has the files 134 and 135, and patient 108 the file 117.
        ("1{:02}", "{case}.png", "117", (set(), {8, 17}, ["SEVERAL"])),
        ("1{:02}", "{case}.png", "patient\n117", ({17}, set(), [])),
        ("1{:02}", "{case}.png", "117.png", ({8}, set(), [])),
        ("P1{:02}", "{case}.png", "117", (set(), {8, 17}, ["SEVERAL"])),
        ("{}", "{number}/{side}.png", "1", ({1}, set(), [])),
        (None, "train/patient9{number:04}/study{side}/frontal.png", "patient90017", (set(), {17}, ["NEARLY"])),
        (None, "P{number:03}_visit{side}.png", "P017", (set(), {17}, ["NEARLY"])),
    ],
)
def test_nobody_leaves_for_good_by_a_line_that_can_be_read_in_two_ways(tmp_path, patient, file, text, expected):
    assert judged(tmp_path, text, patient, file) == expected


HASHES = ("p3fa90c47b2e1", "p71c2d05e9a64", "p0b5e77d1c3a9")


@pytest.mark.parametrize(
    ("patient", "text", "foreign"),
    [
        ("sub-{:03}", "MRN7730412\nMRN6108855", "lines 1, 2"),
        ("sub-{:03}", "sub-007\nMRN7730412", "line 2"),
        ("sub-{:03}", "sub-099\n7730412;2026-03-04;2", "line 2"),
        ("sub-{:03}", "Doe, Jane", "line 1"),
        ("sub-{:03}", "patient\nDoe\nsub-007", "line 2"),
        ("{:03}", "4711", "line 1"),
        ("P{:03}", "H099", "line 1"),
        ("77304{:02}", "S17", "line 1"),
        ("STUDY-A-{:03}", "STUDY-B-099", "line 1"),
        (HASHES, "ZQ-007", "line 1"),
        ((*HASHES, "p3a4077158c2e"), "7730412", "line 1"),
        ((*HASHES, "pab4077158312"), "MRN7730412655", "line 1"),
        ("1.2.840.113619.2.{}.4077158", "7730412", "line 1"),
        ("{:02}f0c6a1-9d2e-4b7a-8c15-3e6b0a9d47f2", "77304125", "line 1"),
        ("P{:03}_20190304", "77304125", "line 1"),
        ("P{:03}", "H-2019-00412\n943 476 5919", "lines 1, 2"),
        ("sub-{:03}", "Jane Doe\nsub-007", "line 1"),
        ("sub-{:03}", "Jane Doe, opted out\nsub-007", "line 1"),
        ("sub-{:03}", "Opt-outs 2026\nsub-099", ""),
        ("sub-{:03}", "Pseudonym;Datum\nsub-099;2026-03-04", ""),
        ("P{:03}_20190304", "P099\n99\nP099_20200101", ""),
        ("1.2.840.113619.2.{}.4077158", "1.2.840.113619.2.77.31", ""),
        ("{:02}f0c6a1-9d2e-4b7a-8c15-3e6b0a9d47f2_L", "d41c8f03-77aa-4e19-b2c6-091f5e3a8b64", ""),
        ("sub-{:03}", "sub-099\nsub-1000\n99\nSUB099, letter of 4 March\nDoe, sub-098\nsub-097_ses-2", ""),
        ("sub-{:03}", "Withdrawals as of 2026-03-04\nsub-099", ""),
        ("sub-{:03}", "C:\\export\\IMG900.png\nscans/IMG901.png\nIMG902", ""),
        ("sub-{:03}", "MRN7730412, absent", ""),
        ("P{:03}_left", "P099", ""),
        ("{}", "100", ""),
        ("FG59{:02}", "FGA60K", ""),
        (HASHES, "p99aa01f3be22\np123456789012\npabcdefabcdef", ""),
        (("Meier_Anna", "Doe_Jane", "Roe_Richard"), "Smith_John", ""),
        (("TCGA-DU-5849", "TCGA-HT-7473", "TCGA-FG-6688"), "TCGA-CS-4941", ""),
    ],
)
def test_a_line_that_fits_nobody_must_have_the_form_of_the_datasets_names(tmp_path, patient, text, foreign):
    (tmp_path / "opt-out.txt").write_text(text)
    names = map(patient.format, EVERYBODY) if isinstance(patient, str) else patient
    cases = [Named([f"IMG{at}"], [name], [f"scans/IMG{at}.png"]) for at, name in enumerate(names, 200)]
    lines = read_opt_outs(tmp_path).lines
    with pytest.raises(RefusedError, match=f"opt-out.txt, {foreign}: ") if foreign else nullcontext():
        check_numbering(match_lines(lines, cases), cases, lines)


def test_a_patient_who_is_spelt_in_two_ways_is_held_back_under_both(tmp_path):
    (tmp_path / "opt-out.txt").write_text("P017")
    cases = [Named([name], [name], []) for name in ("P017", "P-17", "P018")]
    assert match_lines(read_opt_outs(tmp_path).lines, cases).excluded == {"P017", "P-17"}


@pytest.mark.parametrize(
    "name",
    [
        *("opt-out-list.txt", "opt-out.tsv", "opt-out_2026.txt", "scans/opt-out.txt", "OptOutList", ".opt-out.txt"),
        *("Patients who opted out.CSV", "opt-outs/march.txt", "opt-out (1).txt", "opt\u2013out.txt"),
    ],
)
def test_every_text_that_is_named_like_a_list_is_read(tmp_path, name):
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).write_text("P017")
    assert [line.name for line in read_opt_outs(tmp_path).lines] == ["P017"]


@pytest.mark.parametrize(
    "name", ["~$opt-out.xlsx", ".opt-out.txt.swp", "._opt-out.txt", "opt_output.txt", "withdrawn_17.png", "labels.csv"]
)
def test_other_files_are_no_lists(name):
    assert not may_be_opt_out_list(name)


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("Opt-Out.xlsx", b"PK\x03\x04\x00", "Opt-Out.xlsx may hold opt-outs in a form that is not read"),
        ("notes/opt-out Doe.json", b'["Doe"]', "*/opt-out*.json may hold"),
        ("opted-out/Doe.png", b"\x89PNG\x00", "*opted-out*/* may hold"),
        ("Doe withdrawn.csv", b"Doe", "*withdrawn.csv may list opt-outs"),
        ("opt-out.csv", b"patient;opted out\nDoe;yes\nRoe;no", "in column 2 that only some"),
        ("opt-out.csv", b"Doe\n1,2E+11;x", "line 2 that a spreadsheet has rounded"),
    ],
)
def test_a_file_that_may_be_a_list_and_cannot_be_read_stops_the_site(tmp_path, name, content, cause):
    (tmp_path / "opt-out.txt").write_text("P017")
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).write_bytes(content)
    with pytest.raises(RefusedError) as refused:
        read_opt_outs(tmp_path)
    assert cause in refused.value.detail
    assert "Doe" not in refused.value.detail, "the detail can leave the site"


@pytest.fixture
def north(tmp_path):
    """Eight patients, of whom 1 has opted out and 2 is held back. The third line fits nobody."""
    root = tmp_path / "north"
    (root / "scans").mkdir(parents=True)
    rows = ["image,patient,diagnosis"]
    for number in range(1, 9):
        pixels = np.random.default_rng(number).integers(0, 255, (8, 8), np.uint8)
        Image.fromarray(pixels).save(root / f"scans/img{number}x.png")
        rows.append(f"scans/img{number}x.png,{number:07},{'ab'[number % 2]}")
    (root / "labels.csv").write_text("\n".join(rows))
    (root / "scans/opt-out-list.txt").write_text("1\n0000002 withdrew\n99\n")
    return root


def test_the_check_reports_each_doubt_with_its_line(north):
    found = survey(north, any_task=True)
    assert (found.inspection.cases, found.opted_out) == (6, 2)
    assert found.inspection == inspect(north)
    unknown, unclear, *_ = found.notices
    assert (unknown.code, unclear.code, unclear.cases) == ("OptOutUnknown", "OptOutUnclear", ("img2x",))
    assert unknown.message.startswith("*/opt-out*.txt, line 3: no patient")
    assert unclear.message.startswith("*/opt-out*.txt, line 2: the name only nearly fits")


def test_a_split_copies_neither_those_patients_nor_the_list(north, tmp_path):
    result = split_dataset(north, tmp_path / "out", sites=1)
    copied = [path for path in (tmp_path / "out").rglob("*") if path.is_file()]
    assert {path.name for path in copied if path.suffix == ".png"} == {f"img{number}x.png" for number in range(3, 9)}
    assert not [path for path in copied if b"0000001" in path.read_bytes() or b"0000002" in path.read_bytes()]
    assert {"OptOutUnknown", "OptOutUnclear"} <= {notice.code for notice in result.notices}


@pytest.fixture
def visits(tmp_path):
    """Twelve undeclared patients with two scans each, of which one has opted out."""
    root = tmp_path / "visits"
    names = [f"{'ab'[patient % 2]}/P{patient:02}_{visit}.png" for patient in range(12) for visit in (1, 2)]
    classified_sites.pictures(root, names)
    (root / "opt-out.txt").write_text("P07_1")
    return root


def test_an_opt_out_holds_back_a_suspected_visit_until_the_patients_are_declared(visits, tmp_path, monkeypatch):
    found = survey(visits, any_task=True)
    assert (found.inspection.cases, found.notices[0].code, found.notices[0].cases) == (22, "OptOutUnclear", ("P07_2",))
    split_dataset(visits, tmp_path / "out", sites=1)
    assert not list((tmp_path / "out").rglob("P07*"))
    monkeypatch.setenv(MIN_CASES_VARIABLE, "1")
    assert opt_outs_condition([inspected(visits, "auto", tmp_path / "report")]).reason == "OptOutUnclear"
    (visits / "dataset.json").write_text('{"oneCasePerPatient": true}')
    assert survey(visits, any_task=True).inspection.cases == 23


def test_a_jobs_pattern_does_not_release_a_suspected_visit(visits):
    found = survey(visits, Selection(Data(dataset="data", patient_pattern="(.+)")), any_task=True)
    assert found.inspection.cases == 22


def test_opt_outs_in_another_numbering_stop_the_check_the_split_and_the_inspection(north, tmp_path, monkeypatch):
    (north / "scans/opt-out-list.txt").write_text("MRN7730412")
    with pytest.raises(RefusedError, match="line 1"):
        survey(north, any_task=True)
    with pytest.raises(InputError, match="line 1"):
        split_dataset(north, tmp_path / "out", sites=1)
    monkeypatch.setenv(MIN_CASES_VARIABLE, "1")
    result = inspected(north, "auto", tmp_path / "report")
    assert result.reason == "OptOutsUnreadable"
    assert "7730412" not in result.model_dump_json()


def test_plan_and_run_warn_of_the_same_lines_whether_or_not_they_read_the_scans(north):
    data = {"dataset": "data", "targets": [{"name": "diagnosis"}]}
    job = load_job(None, (), {"north": north}, spec={"model": {"auto": {}}, "data": data})
    findings = list(opt_out_findings(job))
    assert [each.code for each in findings] == ["OptOutUnknown", "OptOutUnclear"]
    assert survey_sites(job, print).findings[:2] == findings
    assert next(caveats(job)) == f"warning: {with_details(findings[0])}"


def test_for_a_script_the_lines_that_fit_no_file_are_reported(north, tmp_path):
    (north / "scans/opt-out-list.txt").write_text("img1x\nDoe\n")
    (tmp_path / "train.py").write_text("import fedward\nfedward.connect({})")
    (finding,) = opt_out_findings(Request(tmp_path / "train.py", [f"north={north}"]).job())
    assert finding.message == "*/opt-out*.txt, line 2: no file or folder has that name"


def inspected(root, layout, report):
    """Return what the site's operator makes of an inspection."""
    write_report(root, layout, report)
    ended = operator.job(ended=operator.at(seconds=1))
    (result,) = decide(operator.seen(jobs=[ended], pods=[operator.pod(report.read_text())])).results
    return result


@pytest.mark.parametrize(
    ("text", "layout", "status", "reason", "message"),
    [
        ("", "auto", True, "EveryLineFits", "no opt-outs"),
        ("patient\n1\n2", "auto", True, "EveryLineFits", "2 lines, 2 patients left out"),
        ("1\n99", "auto", False, "OptOutUnknown", "line 2: no patient or case has that name"),
        ("0000002 withdrew\n99", "auto", False, "OptOutUnclear", "line 1: the name only nearly fits"),
        ("1", "files", None, "OptOutsNotChecked", "not checked"),
    ],
)
def test_an_inspection_sets_a_condition_and_shares_nothing_of_it(
    north, tmp_path, monkeypatch, text, layout, status, reason, message
):
    monkeypatch.setenv(MIN_CASES_VARIABLE, "1")
    (north / "scans/opt-out-list.txt").write_text(text)
    result = inspected(north, layout, tmp_path / "report")

    condition = opt_outs_condition([result])
    assert (condition.holds, condition.reason) == (status, reason)
    assert message in condition.message
    assert "0000002" not in result.model_dump_json()
    assert not [code for code in result.warnings or () if "OptOut" in code], "warnings can be shared with the hub"


@pytest.mark.parametrize("layout", ["auto", "files"])
def test_an_inspection_fails_on_a_list_that_it_cannot_read(north, tmp_path, monkeypatch, layout):
    monkeypatch.setenv(MIN_CASES_VARIABLE, "1")
    (north / "opt-out.docx").touch()
    result = inspected(north, layout, tmp_path / "report")
    assert (result.reason, result.cases) == ("OptOutsUnreadable", None)
    assert result.message.startswith("opt-out.docx may hold opt-outs")


@pytest.mark.parametrize(
    ("name", "text", "stops"),
    [
        ("labels.csv", "patient,consent\nP1,yes\nP2,no", True),
        ("labels.csv", "patient,consent\nP1,yes\nP2,", True),
        ("labels.csv", "patient,opt_out\nP1,no\nP2,yes", True),
        ("labels.csv", "patient,consent refused\nP1,yes", True),
        ("meta/Doe.csv", "Export, March\nPatient;Einwilligung\nP1;ja\nP2;nein", True),
        ("participants.tsv", "participant_id\twithdrawn_on\nP1\t\nP2\t2026-03-04", True),
        ("withdrawal.txt", "P2", True),
        ("consent.txt", "patient\tconsent\nP1\tyes\nP2\tno", True),
        ("consent.csv", "P1,yes\nP2,no", True),
        ("consents.csv", "No,patient,status\n1,P1,signed\n2,P2,declined", True),
        ("consents.csv", "No,patient,status\n1,P1,signed", False),
        ("consent.csv", "patient,research\nP1,1\nP2,0", True),
        ("consent.csv", "patient,research\nP1,Y\nP2,N", True),
        ("consent.csv", "patient,age,status\nP1,50,given\nP2,60,not given", True),
        ("Einwilligungen.csv", "Patient;Alter;Status\nP1;50;erteilt\nP2;60;widerrufen", True),
        ("consented.csv", "patient,age,relapses\nP1,50,1\nP2,60,0", False),
        ("README.txt", "All patients gave consent, in writing.\nScans are CT, or MRI.", False),
        ("objections.txt", "P2", True),
        ("labels.csv", "patient,consent,consent_date,opt_out\nP1,Yes,2026-03-04,\nP2,1,4.3.26,no\n\n", False),
        ("labels.csv", "Patient,Einwilligung unterschrieben\nP1,ja", False),
        ("labels.csv", "Patient,Einwilligung unterschrieben\nP1,nein", True),
        ("labels.csv", "patient,withdrawal_time,note\nP1,7,consent given\nP2,9,", False),
    ],
)
def test_a_table_that_denies_consent_stops_the_site(tmp_path, name, text, stops):
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).write_text(text)
    with pytest.raises(RefusedError, match=r"^(?!.*(P2|Doe)).*opt-out\.txt") if stops else nullcontext():
        assert not read_opt_outs(tmp_path).lines


def test_a_workbook_of_labels_that_denies_consent_stops_the_site(tmp_path):
    classified_sites.pictures(tmp_path, ["a.png", "b.png"])
    book = openpyxl.Workbook()
    for row in (("image", "diagnosis", "consent"), ("a.png", "benign", True), ("b.png", "malignant", False)):
        book.active.append(row)
    book.save(tmp_path / "labels.xlsx")
    with pytest.raises(RefusedError, match="column 3, and line 3"):
        survey(tmp_path, Selection(targets={"diagnosis": ()}))


def write_clinical(path, answer, state="visible", age=50):
    book = openpyxl.Workbook()
    book.active.append(["All scans were taken with consent."])
    sheet = book.create_sheet()
    sheet.sheet_state = state
    for row in (("patient", "age", "consent"), ("P1", age, "yes"), ("P2", 60, answer)):
        sheet.append(row)
    book.save(path)


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"answer": "yes"}, ""),
        ({"answer": "yes", "age": "=25*2"}, ""),
        ({"answer": "no"}, "column 3, and line 3"),
        ({"answer": "no", "state": "hidden"}, "column 3, and line 3"),
        ({"answer": "=A1"}, "formula"),
    ],
)
def test_any_workbook_that_may_deny_consent_stops_the_site(tmp_path, fields, cause):
    write_clinical(tmp_path / "Doe.xlsx", **fields)
    with pytest.raises(RefusedError, match=f"^(?!.*(P2|Doe)).*{cause}") if cause else nullcontext():
        assert not read_opt_outs(tmp_path).lines


@pytest.mark.parametrize("heading", ["consent", "diagnosis"])
@pytest.mark.parametrize("name", ["clinical.ods", "clinical.xls"])
def test_a_spreadsheet_that_is_not_read_stops_the_site_if_it_mentions_consent(tmp_path, name, heading):
    if name.endswith(".ods"):
        with zipfile.ZipFile(tmp_path / name, "w", zipfile.ZIP_DEFLATED) as archive:
            archive.writestr("content.xml", f"<text:p>patient</text:p><text:p>{heading}</text:p>")
    else:
        (tmp_path / name).write_bytes(b"\xd0\xcf\x11\xe0" + heading.encode("utf-16-le"))
    with pytest.raises(RefusedError, match="format that is not read") if heading == "consent" else nullcontext():
        assert not read_opt_outs(tmp_path).lines


async def test_a_running_job_notices_a_new_refusal_in_a_workbook(tmp_path):
    write_clinical(tmp_path / "clinical.xlsx", "yes")
    watcher = OptOutWatcher(tmp_path)
    assert not await watcher.has_changed()
    write_clinical(tmp_path / "clinical.xlsx", "no")
    with pytest.raises(RefusedError, match="line 3"):
        await watcher.has_changed()
