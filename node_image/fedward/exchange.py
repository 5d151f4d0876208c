"""Load the global weights into a training program's model, and write the trained weights back.

The tensors that `model.local` names are saved at the site instead of being sent.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from fedward.checkpoints import Checkpoints
from fedward.job_file import Job
from fedward.models import (
    Arrays,
    Model,
    arrays_of,
    arrays_since,
    changed_buffers,
    check_shapes,
    load_into,
    named_like,
    part_of,
    tied_names,
    unwrapped,
)
from fedward.submissions import REPEATED_REMEDY, Submissions
from fedward_protocol.encodings.updates import Difference, write_update
from fedward_protocol.files import FileDigest, digest_file, refusing_when_full
from fedward_protocol.normalisation import is_statistic, local_tensors, with_valid_variances
from fedward_protocol.plan import Encoding
from fedward_protocol.plan import Model as ModelSettings
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tensors import Layout, TensorFile, Values, read_tensors, write_tensors
from fedward_protocol.text import listed

UNCHANGED = "unchanged-"
"""The prefix of the empty files that mark rounds in which no weight changed, for `fedward run` to report."""
UNCHANGED_REMEDY = "train whenever task.trains is true, after task.load(), and submit that same model"
NOT_FINITE = "metrics-not-finite"
"""The name of a file in the state folder that lists the metrics which were not finite in the latest validation."""
UNCOUNTED = "metrics-uncounted"
"""The name of a file in the state folder with the remedy for metrics whose number of cases is unknown."""
TOO_FEW_CASES = "metrics-of-too-few-cases"
"""The name of a file in the state folder that exists if `minCases` has withheld every metric of a validation."""

_SHA256 = re.compile("[0-9a-f]{64}")


def tensor_settings(current: Job) -> ModelSettings:
    """Return the job's `model.local` and `model.trainable`."""
    model = current.plan["model"]
    return ModelSettings(local=model["local"], trainable=model.get("trainable"))


class DivergedError(RefusedError):
    """The trained weights are not finite. Another attempt may succeed, unlike after other refusals."""


def _check_finite(trained: Arrays) -> None:
    for name, values in trained.items():
        if not np.isfinite(values).all():
            detail = f"{name} is not finite after training; try a lower learning rate, or no mixed precision"
            raise DivergedError(Reason.TRAINING_FAILED, detail)


class _Flattened:
    """A `BlockSource` that reads from flattened tensors in memory."""

    def __init__(self, tensors: Arrays) -> None:
        self._values = {name: np.ravel(values) for name, values in tensors.items()}

    def read(self, name: str, start: int, stop: int) -> Values:
        return self._values[name][start:stop]


class Exchange:
    """Reads the global weights, and writes the trained weights, for one round or evaluation of a training program."""

    def __init__(self, current: Job, fields: Mapping[str, Any]) -> None:
        self._job = current
        self._model = Path(fields["model"])
        self._output = Path(fields["output"])
        self._update_format: Mapping[str, Any] | None = fields.get("update_format")
        self._contributed_round: int = fields.get("contributed_round", 0)
        self._best_round: int = fields.get("best_round", 0)
        self._loaded: Model | None = None
        self._checkpoints: Checkpoints | None = None  # those that the program has opened since it last loaded
        self._anchor: dict[str, Any] = {}
        self.round: int = fields["round"]
        self.trains: bool = fields["trains"]
        self.steps: int = fields["steps"]

    def load(self, model: Model) -> None:
        """Copy the received weights and the site's own tensors into the model."""
        weights = self._received()
        if any(map(self._stays_local, weights)):
            weights |= self._read_local()
        load_into(model, weights)
        self._loaded = model
        self._checkpoints = None

    def _received(self) -> Arrays:
        return with_valid_variances(TensorFile(self._model).tensors())

    def loaded_digest(self) -> str:
        """Return a text that is equal for two tasks only if `load` gives them the same weights."""
        is_named_by_digest = _SHA256.fullmatch(self._model.stem)  # as is each model that the trainer has verified
        digest = self._model.stem if is_named_by_digest else digest_file(self._model).digest.hex()
        if local_files := self._local_files():
            return f"{digest} {digest_file(local_files[-1]).digest.hex()}"
        return digest

    def check_buffers(self, model: Model, before: Arrays) -> None:
        """Refuse to train if `load` would replace values that the program has given its buffers since `before`.

        Only the first round is checked, because later a program may have restored them from a checkpoint.
        """
        if self._model_round or not self._job.plan["rounds"]["count"]:
            return
        if names := changed_buffers(model, before):
            detail = f"the program set {listed(names)} after fedward.connect(), and the global model would replace that"
            remedy = "keep a site's own values outside the model, or in a buffer with persistent=False"
            raise RefusedError(Reason.TRAINING_FAILED, detail, remedy)

    def constants_among(self, buffers: Arrays) -> Arrays:
        """Return the buffers that have the received values. Any others may be drawn anew for each copy of a network."""
        received = self._received()
        own = named_like(buffers, received)
        return {name: own[name] for name in own.keys() & received.keys() if np.array_equal(own[name], received[name])}

    def expect_reload(self, checkpoints: Checkpoints) -> None:
        """Note that the program may resume from a checkpoint, which can replace the weights that it has loaded."""
        if not self._trained_tensors():  # after training, it opens a checkpoint only to save
            self._checkpoints = checkpoints

    def inspect_checkpoint(self) -> None:
        """Find out whether the program has saved its weights, unless it loads the global ones after resuming anyway."""
        if self._checkpoints is not None:
            self._checkpoints.note_weights(self._trained_tensors())

    def _trained_tensors(self) -> dict[str, Any]:
        """Return the shared weights that have changed since `load`."""
        if self._loaded is None:
            return {}
        received = self._received()
        now = arrays_since(self._loaded, received)
        shared = (name for name in now.keys() & received.keys() if not (self._stays_local(name) or is_statistic(name)))
        return part_of(self._loaded, [name for name in shared if not np.array_equal(now[name], received[name])])

    def check_training(self) -> None:
        """Refuse a program that may have trained from its own weights, or has ignored the job's proximal term."""
        if self._checkpoints is not None and self._checkpoints.may_restore_weights():
            detail = "the program's checkpoint holds the site's own weights, and task.load() was not called after it"
            raise RefusedError(Reason.TRAINING_FAILED, detail, "call task.load(model) after resuming, before training")
        plan = self._job.plan
        # The built-in training loops add the term themselves.
        ignores_proximal_term = plan["model"].get("script") and plan["training"]["proximal"] and not self._anchor
        if ignores_proximal_term and self.round == 1:  # later, nobody could remove the setting
            detail = "the job sets training.proximal, but the program never called task.proximal_term()"
            remedy = "add task.proximal_term(model) to the loss, or remove training.proximal"
            raise RefusedError(Reason.TRAINING_FAILED, detail, remedy)

    def note_not_finite(self, metrics: Iterable[str]) -> None:
        """Store which metrics of a validation are not finite, for `fedward run` to report if no site has them."""
        (self._job.state / NOT_FINITE).write_text("\n".join(metrics), encoding="utf-8")

    def check_loaded(self, model: Model) -> None:
        """Refuse the results of a `model` that did not get the round's global weights.

        It got them if the program has called `load`, or if its tensors equal the global ones anyway.
        """
        if self._loaded is None and not self._has_received_weights(model):
            detail = "the program answered a task without task.load(), so it used weights of its own"
            raise RefusedError(Reason.TRAINING_FAILED, detail, "call task.load(model) first in every task")

    def _has_received_weights(self, model: Model) -> bool:
        if not arrays_of(model):
            return True
        received = self._received()
        own = arrays_since(model, received)
        check_shapes(own, received)
        # The only site of a job gets its own weights back, but for rounding.
        return all(self._stays_local(name) or np.allclose(own[name], received[name]) for name in own)

    def intact_frozen(self, model: Model) -> Arrays:
        """Return the received tensors outside `model.trainable` that still have their values in the model."""
        received = self._received()
        frozen = {name: values for name, values in received.items() if not self._may_change(name)}
        own = arrays_since(part_of(model, frozen), frozen)
        return {name: frozen[name] for name, values in own.items() if np.array_equal(values, frozen[name])}

    def squared_distance(self, model: Any) -> Any:
        """Return ‖w - w_global‖² over the shared parameters."""
        import torch

        parameters = dict(unwrapped(model).named_parameters())
        if not self._anchor:
            received = read_tensors(self._model)
            own_names = named_like({name: name for name in parameters}, received)
            anchors = {}
            for name, own in own_names.items():
                if not self._stays_local(name):
                    anchors[own] = torch.from_numpy(received[name]).to(parameters[own].device)
            self._anchor = anchors
        distances = [(parameters[name] - anchor).square().sum() for name, anchor in self._anchor.items()]
        return torch.stack(distances).sum()

    def write(self, model: Model) -> FileDigest:
        """Write the trained weights to the output file, or their change if the trainer asked for an update format.

        The trained values of the tensors in `model.local` are saved at the site. The output has their received values.
        """
        before = TensorFile(self._model)
        received = self._received()
        trained = arrays_since(model, received)
        check_shapes(trained, received)
        for name, loaded in tied_names(model, received).items():
            # Noise makes the copies of a tied tensor differ, and only one of them was loaded. Each gets the same
            # change, because in an update their difference would use up the norm that filters allow.
            if not self._stays_local(name) and not np.array_equal(received[name], received[loaded]):
                change = trained[loaded] - received[loaded]
                trained[name] = received[name] + change

        _check_finite(trained)
        if all(np.array_equal(trained[name], received[name]) for name in received):
            self._report_unchanged()
        elif self._job.plan["model"].get("script"):
            self._check_repetition(trained)
        self._check_frozen(trained, received)

        local = {}
        shared = {}
        for name in received:
            if self._stays_local(name):
                local[name] = trained[name]
                shared[name] = received[name]  # so its update is zero
            else:
                shared[name] = trained[name]
        if local:
            write_tensors(self._local_file(self.round), local)
            self._delete_old_local()
        if self._update_format is None:
            return write_tensors(self._output, shared)
        return self._write_update(shared, before, **self._update_format)

    def _write_update(self, after: Arrays, before: TensorFile, *, encoding: Encoding, packs: bool) -> FileDigest:
        """Write `after` minus `before` to the output file. Syncing it to disk is left to the trainer process."""
        try:
            with refusing_when_full(), self._output.open("wb") as file:
                return write_update(file, Difference(_Flattened(after), before), before.layout, encoding, packs=packs)
        except BaseException:
            self._output.unlink(missing_ok=True)
            raise

    def _report_unchanged(self) -> None:
        """Warn that no weight changed, or refuse the first round of a job that counts steps.

        Such a job has no epochs, so a program that loops over `task.epochs` would never train.
        """
        if self.steps and self.round == 1:
            detail = "the model was not trained; the job sets training.localSteps, so train for task.steps"
            raise RefusedError(Reason.TRAINING_FAILED, detail)
        warnings.warn(f"no weight changed in round {self.round}; {UNCHANGED_REMEDY}", stacklevel=4)
        (self._job.state / f"{UNCHANGED}{self.round}").touch()

    def _check_repetition(self, trained: Arrays) -> None:
        """Warn if the program has submitted the same weights in an earlier round."""
        with refusing_when_full():
            earlier = Submissions(self._job.state).add(self.round, trained)
        if earlier is not None:
            message = f"the weights of round {self.round} are those of round {earlier}; {REPEATED_REMEDY}"
            warnings.warn(message, stacklevel=4)

    def _check_frozen(self, trained: Arrays, received: Arrays) -> None:
        """Refuse changes to tensors outside `model.trainable`, which would be dropped without notice."""
        for name, values in received.items():
            if not self._may_change(name) and not np.array_equal(trained[name], values):
                detail = f"training changed {name}; add it to model.trainable, or freeze it in the program"
                raise RefusedError(Reason.TRAINING_FAILED, detail)

    def _may_change(self, name: str) -> bool:
        trainable = self._job.plan["model"].get("trainable", ["*"])
        return self._stays_local(name) or any(fnmatchcase(name, pattern) for pattern in trainable)

    def _stays_local(self, name: str) -> bool:
        return name in self._local_names

    @cached_property
    def _local_names(self) -> frozenset[str]:
        return local_tensors(Layout.read(self._model), tensor_settings(self._job))

    def _delete_old_local(self) -> None:
        """Delete the saved `model.local` tensors of earlier rounds, except the latest and those of the best model."""
        earlier = self._local_files()
        best = self._local_file(self._best_round)
        # The site may have missed the best model's round, and then used its values of an earlier one.
        of_best = max((file for file in earlier if file <= best), default=None)
        for old in earlier[:-1]:
            if old != of_best:
                old.unlink()

    def _read_local(self) -> Arrays:
        """Return this site's latest values of the `model.local` tensors; none before it has trained."""
        latest = max(self._local_files(), default=None)
        if latest is not None and latest >= self._local_file(self._contributed_round):
            return read_tensors(latest)
        if self._contributed_round:
            # The global model was trained together with the lost values, and would not fit others.
            detail = (
                f"the state folder lacks those of round {self._contributed_round}; restore it, or start a new job "
                "with a lasting folder (on a cluster, the policy's stateVolume)"
            )
            raise RefusedError(Reason.LOCAL_LAYERS_LOST, detail)
        if self._model_round:
            message = f"this site has no values of model.local in round {self.round}, and uses the initial ones"
            warnings.warn(message, stacklevel=4)
        return {}

    @property
    def _model_round(self) -> int:
        """The round that has made the received model."""
        return self.round - 1 if self.trains else self.round

    def _local_file(self, round_number: int) -> Path:
        return self._job.state / f"local-{round_number:05}.safetensors"

    def _local_files(self) -> list[Path]:
        """Return the saved `model.local` tensors of the rounds up to that of the received model, oldest file first."""
        newest = self._local_file(self._model_round)
        return sorted(file for file in self._job.state.glob("local-*.safetensors") if file <= newest)
