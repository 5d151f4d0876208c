"""The integer and boolean tensors of a program's model, which a federation does not exchange.

The header of the first model names them, and all later models keep that header. So the warnings reach the report of a
job on a cluster too. The first model is created without data, so they cannot depend on a patient.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pydantic import BaseModel, ValidationError

from fedward_protocol.findings import Code, Finding
from fedward_protocol.tensors import Layout
from fedward_protocol.text import listed

_KEY = "fedward.unexchanged"


def describe_lost(names: Iterable[str]) -> Finding:
    """Return cause and remedy for tensors that have other values in `model.initial` than in the program's model."""
    return Finding(
        code=Code.INITIAL_VALUES_LOST,
        message=f"the values of {listed(names)} in model.initial do not reach the sites, because integer and "
        "boolean tensors are not exchanged, and the program builds other values",
        remedy="load them in the program from a file in the job's image, store them as floating-point tensors, or "
        "remove them from model.initial if they are only counters",
    )


class UnexchangedTensors(BaseModel, frozen=True):
    """The names of a model's integer and boolean tensors.

    Attributes:
        names: all of them, except the step counters of batch normalisation.
        lost: those that have other values in `model.initial` than in the program's model. Only stored models
            have any, because such a job is refused.
    """

    names: tuple[str, ...] = ()
    lost: tuple[str, ...] = ()

    @classmethod
    def read(cls, model: Layout) -> UnexchangedTensors:
        """Return the tensors that a model's header names."""
        try:
            return cls.model_validate_json(model.metadata.get(_KEY, "{}"))
        except ValidationError:
            return cls()

    def header(self) -> dict[str, str]:
        """Return the safetensors metadata that name the tensors."""
        if not self.names:
            return {}
        # Hugging Face's loaders refuse metadata that name no format.
        return {"format": "pt", _KEY: self.model_dump_json()}

    def warnings(self) -> Iterator[Finding]:
        """Yield the warnings, the graver one first."""
        if self.lost:
            yield describe_lost(self.lost)
        others = [name for name in self.names if name not in self.lost]
        if others:
            statement = (
                "integer and boolean tensors are not exchanged, so each site keeps its own values and the final model "
                f"lacks them: {listed(others)}"
            )
            remedy = (
                "if they are constants, load the final model with strict=False; if they are random or change in "
                "training, store them as floating-point tensors"
            )
            yield Finding(code="TensorsNotExchanged", message=statement, remedy=remedy)
