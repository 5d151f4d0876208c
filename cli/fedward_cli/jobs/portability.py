"""Warn of files, packages and network access that a training program has here, but would lack at a hospital."""

from __future__ import annotations

import ast
import re
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.program_files import files_left_behind, syntax_nodes
from fedward_cli.jobs.project import ENTRY, MARKERS, entry_beside
from fedward_protocol.findings import Finding
from fedward_protocol.manual import manual_command
from fedward_protocol.plan import Script

_LOCKED_MODULES = """
    PIL SimpleITK absl annotated_types anyio attr attrs bs4 cffi click cloudpickle contourpy cryptography cuda cycler
    dateutil docs dp_accounting einops et_xmlfile filelock fontTools fsspec functorch google grpc grpc_health h11 hf_xet
    httpcore2 httpx2 huggingface_hub idna ignite imagecodecs imageio importlib_resources isympy jinja2 joblib kiwisolver
    lazy_loader markdown markupsafe matplotlib monai mpl_toolkits mpmath narwhals networkx nibabel nrrd numpy nvidia
    openpyxl packaging pandas prometheus_client pycparser pydantic pydantic_core pylab pyparsing re2 ruamel safetensors
    scipy setuptools six skimage sklearn soupsieve sympy tensorboard tensorboard_data_server threadpoolctl tifffile timm
    torch torchgen torchvision tqdm tree truststore typing_extensions typing_inspection tzdata werkzeug wrapt yaml
    zstandard
"""
TRAINER_MODULES = frozenset(
    {*_LOCKED_MODULES.split(), "fedward", "fedward_autoconfig", "fedward_imaging", "fedward_node", "fedward_protocol"}
)
"""What the trainer image can import besides the standard library. A test compares it with the image's lock."""
IMAGE_GUIDE = f"`{manual_command('docs/how-to/cluster-job.md#add-dependencies-with-a-custom-docker-image')}`"
_DOWNLOADS = re.compile(
    r"(from_pretrained|_download|_from_url|hub\.load|download_url|download_and_extract|urlretrieve)$"
)


def file_notes(job: JobFile) -> Iterator[str]:
    """Yield notes on files that the program names but the job lacks, and on an ambiguous `model.initial.file`."""
    if job.script and job.path.suffix == ".py":
        for path in files_left_behind(entry_beside(job.path, job.script), job.script):
            if job.script.entry == ENTRY and path in MARKERS:
                continue
            option = f"--include {shlex.quote(path)}"
            yield f"the program names {path}, which is not part of the job; if it reads that file, add {option}"
    initial = job.job.spec.model.initial
    if initial and initial.file and Path(initial.file).is_file() and Path(initial.file).resolve() != job.weights:
        yield f"model.initial.file is {job.weights}; for the file in the working directory, give an absolute path"


def cluster_warnings(job: JobFile) -> Iterator[Finding]:
    """Yield warnings about files, packages and downloads that a job's program needs but would lack at a hospital.

    They are found by reading the program's source.
    """
    yield from (Finding(code="FileDoubtful", message=note) for note in file_notes(job))
    if job.script is None:
        return
    has_image = bool(job.job.spec.image)
    if not has_image and (missing := _missing_modules(job.script)):
        yield Finding(
            code="PackagesMissing",
            message=f"the trainer image lacks {', '.join(missing)}",
            remedy=f"build an image on it, and name that with --set image=NAME@sha256:DIGEST, as in {IMAGE_GUIDE}",
        )
    if calls := sorted(set(_downloads(job.script))):
        # An image that works under `docker run` loses the usual caches in a job, which mounts an empty /tmp.
        remedy = "check that the image has them outside /tmp" if has_image else "put them into an image"
        yield Finding(
            code="ProgramDownloads",
            message=f"{', '.join(calls)} may download files, and trainers have no network",
            remedy=f"{remedy}, as in {IMAGE_GUIDE}",
        )


def _missing_modules(script: Script) -> list[str]:
    imported: set[str] = set()
    optional: set[ast.AST] = set()
    for node in syntax_nodes(script):
        optional.update(_guarded_statements(node))
        if node in optional:
            continue
        if isinstance(node, ast.Import):
            imported.update(each.name for each in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            imported.add(node.module)
    own = {path.partition("/")[0].removesuffix(".py") for path in script.paths() if path.endswith(".py")}
    if script.entry == ENTRY:  # the program's own folder is on the import path too
        own |= {part.removesuffix(".py") for path in script.paths() for part in path.split("/")[1:2]}
    packages = {name.partition(".")[0] for name in imported}
    return sorted(packages - own - TRAINER_MODULES - sys.stdlib_module_names)


def _guarded_statements(node: ast.AST) -> list[ast.stmt]:
    """Return the statements under `if TYPE_CHECKING`, or in a `try` that handles a failed import."""
    if isinstance(node, ast.If) and ast.unparse(node.test) in ("TYPE_CHECKING", "typing.TYPE_CHECKING"):
        return node.body
    if isinstance(node, ast.Try):
        handled = " ".join(ast.unparse(each.type) for each in node.handlers if each.type)
        if "ImportError" in handled or "ModuleNotFoundError" in handled:
            return node.body
    return []


def _downloads(script: Script) -> Iterator[str]:
    for node in syntax_nodes(script):
        if isinstance(node, ast.Call):
            name = ast.unparse(node.func)
            if _DOWNLOADS.search(name) or any(map(_requests_download, node.keywords)):
                yield f"{name}()"


def _requests_download(keyword: ast.keyword) -> bool:
    value = ast.unparse(keyword.value)
    if keyword.arg in ("weights", "encoder_weights"):  # samplers and losses have weights too
        return value.startswith("'") or "_Weights" in value
    return keyword.arg in ("pretrained", "download") and value not in ("False", "None")
