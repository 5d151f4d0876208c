"""The client through which a training program receives its tasks and submits its results.

It exchanges lines of JSON over a Unix socket with the trainer agent, the Fedward process that started the program.
"""

from __future__ import annotations

import glob
import json
import os
import select
import socket
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any

from fedward import working_folder
from fedward.calls import Call, check_result, record_call
from fedward.cases import Case, Split, T, by_split
from fedward.checkpoint_names import check_order
from fedward.exchange import tensor_settings
from fedward.gpu_memory import watch_allocations
from fedward.initial import find_unexchanged, load_initial
from fedward.job_file import Job, job
from fedward.models import Arrays, Model, arrays_of, check_first, check_tied, copy_buffers, tied_parameters
from fedward.own_loader import check_own_loader
from fedward.splits import has_test, identifiers, is_external, place
from fedward.standalone import Standalone
from fedward.task import Task
from fedward.tensor_roles import write_roles
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.healthy_sites import weighs_by_findings
from fedward_protocol.normalisation import fedbn_header, missed_batch_norms
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Layout, digest_tensors, write_tensors
from fedward_protocol.tied_tensors import header_with_aliases
from fedward_protocol.unexchanged_tensors import UnexchangedTensors


def connect(model: Model, *, training_cases: int = 0, validation_cases: int = 0, skipped_cases: int = 0) -> Federation:
    """Connect to the federation.

    At the hub, where there is no data, this saves the model as the job's first one and ends the program. Call it before
    you read any data. Started as `FEDWARD_DATA=DIR python train.py`, the program runs alone, as the only site.

    Args:
        model: what is trained. Its floating-point parameters and buffers are exchanged as float32. Integer and
            boolean ones are not, and a warning names them.
        training_cases: the number of this site's training cases. It can also be set later, on the `Federation`.
        validation_cases: the number of this site's validation cases; can also be set later.
        skipped_cases: the number of cases that could not be read; can also be set later.

    Raises:
        RuntimeError: the program was neither started by Fedward nor run alone with `FEDWARD_DATA`.
    """
    current = job()
    if current.initial is not None:  # the program runs at the hub
        _check_patient_pattern(current)
        first, left_out = _first_model(model, current)
        unexchanged = _check_unexchanged(model, current)
        write_tensors(current.initial, first, _first_header(model, first, current, unexchanged))
        write_roles(model, left_out)
        sys.exit(0)

    if current.socket is None:  # the program runs alone
        first, _ = _first_model(model, current)
        _check_unexchanged(model, current)
        federation: Federation = _Alone(current, first, training_cases, validation_cases, skipped_cases)
    else:
        federation = Federation(current, training_cases, validation_cases, skipped_cases)
    federation._model = model
    if current.plan["model"].get("script"):
        # The first `Task.load` compares them, so that it overwrites no values that the site has set.
        federation._buffers = copy_buffers(model)
        federation._record(Call.CONNECT)
    return federation


def _first_model(model: Model, current: Job) -> tuple[Arrays, list[str]]:
    """Return the arrays of the model that the job starts from, after loading `model.initial` if the job has one.

    The second result names the tensors that were not taken from `model.initial`.
    """
    left_out = load_initial(model, current.weights, current.plan) if current.weights else []
    check_order(current, keeps_outputs=not left_out)
    first = arrays_of(model)
    check_first(first, current.plan["model"]["local"], current.plan["model"].get("trainable", ()))
    added = map(glob.escape, missed_batch_norms(first, tensor_settings(current)))
    check_tied(model, [*current.plan["model"]["local"], *added])
    return first, left_out


def _check_unexchanged(model: Model, current: Job) -> UnexchangedTensors:
    """Warn of the model's integer and boolean tensors, and return their names.

    Raises:
        RefusedError: `model.initial` has other values for some of them.
    """
    if current.plan["model"].get("network"):
        # Those of the built-in networks are constants, and `fedward predict` restores them.
        return UnexchangedTensors()
    unexchanged = find_unexchanged(model, current.weights)
    for warning in unexchanged.warnings():
        sys.stderr.write(f"{warning.line()}\n")
    return unexchanged


def _check_patient_pattern(current: Job) -> None:
    """Refuse a `data.patientPattern` that cannot be used, before any hospital approves the job."""
    pattern = current.plan.get("data", {}).get("patientPattern")
    if not pattern:
        return
    # A program also runs without the libraries that read scans, and then does not use the pattern.
    with suppress(ModuleNotFoundError):
        from fedward_imaging.programs.cases import check_pattern

        check_pattern(pattern)


def _first_header(model: Model, first: Arrays, current: Job, unexchanged: UnexchangedTensors) -> dict[str, str]:
    """Return the safetensors metadata of the first model, which name its tied, unexchanged and local tensors."""
    if current.weights is not None and not current.plan["rounds"]["count"]:
        # A model of an earlier job keeps its SHA-256 in a job that only evaluates it.
        if digest_tensors(first) == current.plan["model"].get("initial"):
            return {}
        with suppress(RefusedError):
            unexchanged = UnexchangedTensors.read(Layout.read(current.weights))
    header = header_with_aliases(tied_parameters(model)) | unexchanged.header()
    return header | fedbn_header(missed_batch_norms(first, tensor_settings(current)))


def _traits_of_masks(current: Job) -> tuple[str, ...]:
    """Return the trait of a site without findings, for a program that reads its masks by itself."""
    plan = Plan.model_validate(current.plan)
    if plan.model.is_built_in or not weighs_by_findings(plan):
        return ()
    # A program also runs without the libraries that read scans.
    with suppress(ModuleNotFoundError, RefusedError):
        from fedward_imaging.datasets import Snapshot

        if not Snapshot.take(current.folders[0]).images:
            return ()  # and saves half a second of imports
        from fedward_imaging.programs.findings import has_no_findings

        if all(has_no_findings(root, plan.data, current.min_cases) for root in current.folders):
            return (Trait.NO_FINDINGS.value,)
    return ()


class Federation:
    """The federated job, seen from one site. Iterate over it to receive its tasks.

    Attributes:
        site: this site's name.
        data: the folder of this site's dataset, read-only.
        training_cases: shown at the hub; 0 if unknown. Without secure aggregation, `submit` refuses a larger number of
            samples. The hub receives this and the next three when the iteration begins, which marks the site as ready.
        validation_cases: the number of cases behind this site's metrics, which is their weight. Without it, a hospital
            stops a program that submits plain numbers as metrics.
        skipped_cases: cases left out because they could not be read.
        set_aside_cases: cases that a person at the hospital has left out.
        traits: codes that qualify this site's scores in the report: `PatientsUndeclared` and `SlicesUndrawn`.
            Fedward adds `NoFindings` if no mask has a finding, which lowers the site's weight.
        test_cases: cases kept out of training and validation. A job with `data.testFraction` needs it.
    """

    def __init__(self, current: Job, training_cases: int, validation_cases: int, skipped_cases: int) -> None:
        self.site = current.site
        self.data = current.folders[0]
        self.training_cases = training_cases
        self.validation_cases = validation_cases
        self.skipped_cases = skipped_cases
        self.set_aside_cases = 0
        self.traits: tuple[str, ...] = ()
        self.test_cases: int | None = None
        self._has_listed_cases = False  # through `cases` or `split`
        self._calls: set[Call] = set()
        self._patient_counts: dict[str, Any] = {}  # of a built-in task, by split
        self._dataset_patients: dict[str, Any] = {}  # of a script that has not listed its cases
        self._used_patients: set[str] = set()  # for training or validation
        self._test_patients: set[str] = set()
        self._cohort_names: dict[str, str] = {}  # of patients, by the program's names
        self._read_column: Callable[[str], dict[str, str]] | None = None
        self._job = current
        self._model: Model = {}
        self._buffers: Arrays = {}  # the model's at `connect`, until it is first loaded
        self._announced_cases = 0
        self._is_main = os.environ.get("RANK", "0") == "0"
        self._socket = socket.socket(socket.AF_UNIX)
        self._is_connected = False
        self._received = b""
        self._last_stopped = 0
        self._metric_names: dict[str, str] = {}  # the program's, by the name under which they are sent

    def cases(self) -> Split[Case]:
        """Return the hospital's training, validation and test cases, and set their numbers.

        They are the cases that a built-in task would use, whatever the layout of the folder. Each is read once to
        check it. With `data.format: unlabelled`, they are all scans, whether or not they have a mask or a class.

        Raises:
            RefusedError: the dataset lacks the job's channels, labels or classes, or has no case to train on.
        """
        from fedward_imaging.programs.cases import check_datasets, load_cases

        self._record(Call.CASES)
        if self._job.plan.get("lacksChannels"):
            check_datasets(self._job)  # the job may lack its channels only because a dataset is refused
        self._job._check_channels()
        found = load_cases(self._job)
        self.skipped_cases = found.skipped
        self.set_aside_cases = found.set_aside
        self.traits = found.traits
        self._read_column = found.read_column
        patients = {}
        for split, cases in found.by_split.items():
            patients[split] = [case.patient for case in cases]
        self._count(Split(**patients))
        return Split(**found.by_split)

    def column(self, name: str) -> dict[str, str]:
        """Return a column of the hospital's table, such as "age", as text by `Case.name`. Call `cases` first.

        A row describes the scans that it names by file, case or patient. Cases without a value have no entry.

        Raises:
            RefusedError: no table gives a case a value, or the hospital's "targets" in dataset.json lack the column.
        """
        if self._read_column is None:
            raise RefusedError(Reason.TRAINING_FAILED, "the program called federation.column() before cases()")
        self._record(Call.COLUMN)
        return self._read_column(name)

    def split(self, cases: Iterable[T], patients: Iterable[Any]) -> Split[T]:
        """Divide cases by patient, following `data.validationFraction` and `data.testFraction`, and set their numbers.

        A case that names one of the hospital's scans follows the hospital's patients, split and `setAside`.
        At an external site all cases are test cases. The job's first start fixes the result: patients who were added
        since, and those who have opted out, are in none of the lists.

        Args:
            cases: anything, such as files or positions in a dataset.
            patients: each case's patient, as text or a whole number.

        Raises:
            RefusedError: there is no case, none in the job's cohort, not one patient for each, or an opt-out that
                cannot be enforced.
        """
        self._record(Call.SPLIT)
        names = identifiers(patients, "patients")
        given = list(cases)
        placed = place(given, names, self._job)
        # Scores are later stored under the hospital's names of the patients, where the program's name has only one.
        pairs = set(zip(names, placed.patients, strict=True))
        patients_by_name = Counter(program_name for program_name, _ in pairs)
        for program_name, hospital_name in pairs:
            if patients_by_name[program_name] == 1:
                self._cohort_names[program_name] = hospital_name
        self._count(by_split(names, placed.splits))
        return by_split(given, placed.splits)

    def _record(self, call: Call) -> None:
        self._calls.add(call)
        record_call(self._job.state, call)

    def _count(self, patients: Split[str]) -> None:
        """Set the numbers of training, validation and test cases, given the patient of each case in each split."""
        self._has_listed_cases = True
        self.training_cases = len(patients.training)
        self.validation_cases = len(patients.validation)
        self.test_cases = len(patients.test)
        self._test_patients = set(patients.test)
        self._used_patients = {*patients.training, *patients.validation}

    def __iter__(self) -> Iterator[Task]:
        if has_test(self._job) and self.test_cases is None and not is_external(self._job):
            detail = (
                "the job sets data.testFraction or data.fold, but the program keeps no test cases; divide its cases "
                "with federation.cases() or split(), and call task.submit_test() if task.tests"
            )
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        if not self._is_connected:
            if self._job.plan["model"].get("script") and not self._has_listed_cases:
                self._dataset_patients = check_own_loader(self._job)
            self._announced_cases = self.training_cases
            self._connect()
        while (message := self._receive()) is not None:
            if "finish" in message:
                return
            if "task" not in message:
                continue  # a request to stop a task that has ended meanwhile
            working_folder.note_differences(self._job)
            watch_allocations()
            task = Task(self, message["task"])
            yield task
            task._end()

    def _connect(self) -> None:
        # `cases` and the built-in tasks have looked at the masks already.
        if self._is_main and self._read_column is None:
            self.traits += _traits_of_masks(self._job)
        self._socket.connect(self._job.socket or "")
        self._is_connected = True
        cases = {
            "training": self.training_cases,
            "validation": self.validation_cases,
            "skipped": self.skipped_cases,
            "set_aside": self.set_aside_cases,
            "traits": self.traits,
            "dataset_patients": self._dataset_patients,
        }
        processes = int(os.environ.get("WORLD_SIZE", "1"))
        self._send(
            connected={
                "cases": cases,
                "patients": self._patient_counts,
                "is_main": self._is_main,
                "processes": processes,
            }
        )

    def _send(self, **message: Any) -> None:
        if "submitted" in message:
            check_result(self._job, self._calls, message["submitted"]["epsilon"])
        self._socket.sendall(json.dumps(message).encode() + b"\n")

    def _receive(self, timeout: float | None = None) -> dict[str, Any] | None:
        """Return the next message from the trainer agent, the Fedward process that started this program.

        The result is None after `timeout` seconds, or once the agent has disconnected.
        """
        while b"\n" not in self._received:
            readable, _, _ = select.select([self._socket], [], [], timeout)
            if not readable:
                return None
            data = self._socket.recv(1 << 16)
            if not data:
                return None
            self._received += data
        line, _, self._received = self._received.partition(b"\n")
        message: dict[str, Any] = json.loads(line)
        return message

    def _is_stopped(self, number: int) -> bool:
        """Return whether the agent has asked to stop the task with this number, without waiting for a message."""
        if not self._is_main:
            # The agent ends several processes instead of asking. And a process that is slower than the first may
            # already have received its next task, which the loop below would discard.
            return False
        while self._last_stopped < number:
            message = self._receive(timeout=0)
            if message is None:
                return False
            self._last_stopped = message.get("stop", self._last_stopped)
        return True


class _Alone(Federation):
    """A federation for a program that runs without Fedward's other processes, as the only site."""

    def __init__(self, current: Job, first: Arrays, *cases: int) -> None:
        super().__init__(current, *cases)
        self._socket.close()
        self._agent = Standalone(current, first)
        self._tasks = self._agent.tasks()

    def _connect(self) -> None:
        self._is_connected = True

    def _send(self, **message: Any) -> None:
        self._agent.receive(json.dumps(message))

    def _receive(self, timeout: float | None = None) -> dict[str, Any] | None:
        if timeout is not None:
            return None  # such a call looks for a request to stop, which never comes
        fields = next(self._tasks, None)
        return fields and {"task": fields}
