"""Tied tensors: parameters that a model has under several names, such as the layers of MONAI's DynUNet.

A model's file stores every name, so that PyTorch can load it. The header of the first model lists the aliases, and all
later models keep that header. Equal values would prove nothing, because a copied layer also starts with them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping

from pydantic import TypeAdapter, ValidationError

from fedward_protocol.encodings.updates import unshared_tensors
from fedward_protocol.normalisation import is_statistic
from fedward_protocol.plan import Model
from fedward_protocol.tensors import Layout

_KEY = "fedward.tied"
_ALIASES = TypeAdapter(dict[str, str])
_ALIAS_IN_DYNUNET = re.compile(r"(^|\.)skip_layers\.(downsample|upsample|next_layer)\.")


def header_with_aliases(aliases: Mapping[str, str]) -> dict[str, str]:
    """Return the safetensors metadata that maps each alias to the name whose values the tensor gets when loaded."""
    if not aliases:
        return {}
    # Hugging Face's loaders refuse metadata that name no format.
    return {"format": "pt", _KEY: json.dumps(dict(aliases), sort_keys=True, separators=(",", ":"))}


def read_aliases(model: Layout) -> dict[str, str]:
    """Return the aliases in a model's header, each with its tensor's name; none if they do not fit the model."""
    try:
        aliases = _ALIASES.validate_json(model.metadata.get(_KEY, "{}"))
    except ValidationError:
        return {}
    for alias, name in aliases.items():
        if alias not in model.offsets or name not in model.offsets:
            return {}
        if name in aliases or model.spec(alias).shape != model.spec(name).shape:
            return {}
    return aliases


def shared_aliases(model: Layout, settings: Model) -> dict[str, str]:
    """Return the aliases whose tensor an update has under the other name."""
    unshared = unshared_tensors(model, settings)
    return {alias: name for alias, name in read_aliases(model).items() if name not in unshared}


def unsent_aliases(model: Layout, settings: Model) -> dict[str, str]:
    """Return the aliases that every masked update omits, without a check that they are still tied."""
    if not settings.is_built_in:
        # A researcher's code may untie parameters in any round, and the hub cannot see that through the masks.
        return {}
    return shared_aliases(model, settings)


def count_parameters(model: Layout) -> int:
    """Return the number of a model's values, with tied tensors counted once, and without statistics."""
    aliases = set(read_aliases(model))
    if not aliases:
        # Files of version 0.9 and earlier list none.
        aliases = set(filter(_ALIAS_IN_DYNUNET.search, model.offsets))
    return sum(spec.size for spec in model.specs if spec.name not in aliases and not is_statistic(spec.name))
