# A hospital's images. Build them from the repository's root:
#   docker build -f node_image/Dockerfile --target gateway .
#   docker build -f node_image/Dockerfile --target trainer .
ARG BASE_IMAGE=python:3.11-slim
# The trainer's PyTorch: "lock", or "index" with TORCH_BUILD and TORCH_INDEX.
ARG TORCH_FROM=lock
# The trainer's weights: "hub", or "folder" with --build-context weights=FOLDER.
ARG WEIGHTS_FROM=hub

FROM ${BASE_IMAGE} AS wheel
# Before 24.2, pip ignores the system's certificate authorities, and so fails behind TLS inspection.
ENV PIP_CERT=${PIP_CERT:-/etc/ssl/certs/ca-certificates.crt}
WORKDIR /src
COPY scripts/requirements/bootstrap.txt ./
RUN pip install --no-cache-dir --require-hashes -r bootstrap.txt
COPY pyproject.toml README.md LICENSE ./
COPY protocol protocol
COPY node_image node_image
RUN pip wheel --no-build-isolation --no-deps --wheel-dir /wheels .

FROM ${BASE_IMAGE} AS base
ENV PIP_CERT=${PIP_CERT:-/etc/ssl/certs/ca-certificates.crt}
RUN apt-get update && apt-get install --yes --no-install-recommends tini && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 65532 --home-dir /tmp fedward
ENV HOME=/tmp USER=fedward PYTHONDONTWRITEBYTECODE=1 PYTHONSAFEPATH=1 PYTHONUNBUFFERED=1

FROM base AS gateway
COPY scripts/requirements/gateway.txt /requirements.txt
RUN pip install --no-cache-dir --require-hashes -r /requirements.txt
COPY --from=wheel /wheels /wheels
RUN pip install --no-cache-dir --no-deps /wheels/*.whl
USER 65532:65532
ENTRYPOINT ["tini", "--", "python3", "-m", "fedward_node.gateway"]

# Trainers have no network, so their images contain the pretrained weights.
FROM base AS downloader
COPY scripts/requirements/download.txt /requirements.txt
RUN pip install --no-cache-dir --require-hashes -r /requirements.txt
COPY protocol/fedward_protocol/pretrained.py protocol/fedward_protocol/reasons.py /src/fedward_protocol/
COPY node_image/fedward_imaging/training/pretrained.py /src/fedward_imaging/training/

FROM downloader AS weights-from-hub
ARG HF_ENDPOINT=https://huggingface.co
RUN HF_HUB_DISABLE_XET=1 PYTHONPATH=/src python3 -m fedward_imaging.training.pretrained /pretrained

FROM downloader AS weights-from-folder
COPY --from=weights / /given
RUN FEDWARD_PRETRAINED=/given PYTHONPATH=/src python3 -m fedward_imaging.training.pretrained /pretrained

FROM weights-from-${WEIGHTS_FROM} AS pretrained

# For CPUs, or for GPUs before Turing and drivers before 580. The locked versions of torch and torchvision come from
# PyTorch's index, so these two and NVIDIA's libraries are not checked against hashes.
FROM base AS torch-from-index
ARG TORCH_BUILD
ARG TORCH_INDEX
COPY scripts/requirements/node.txt /requirements.txt
RUN awk '/^[a-z]/ {skip = /^(torch==|torchvision==|triton==|nvidia-|cuda-)/} !skip' /requirements.txt >/others.txt \
    && pip install --no-cache-dir --no-deps --require-hashes -r /others.txt \
    && pip install --no-cache-dir --index-url "$TORCH_INDEX" $(grep -oE '^torch(vision)?==[0-9.]+' /requirements.txt) \
    && pip uninstall --yes triton \
    && build=$(python3 -c 'from torch.version import cuda; print("cuda" + cuda.split(".")[0] if cuda else "cpu")') \
    && if [ "$build" != "$TORCH_BUILD" ]; then echo "TORCH_INDEX has torch for $build, not $TORCH_BUILD" >&2; exit 1; fi

FROM base AS torch-from-lock
COPY scripts/requirements/node.txt /requirements.txt
# Triton compiles kernels at run time, which takes a C compiler that is not in the image.
RUN pip install --no-cache-dir --require-hashes -r /requirements.txt && pip uninstall --yes triton

# Only for the end-to-end tests, whose nodes mount NVIDIA's libraries. Without those, this torch cannot be imported.
FROM base AS torch-from-lock-without-nvidia
COPY scripts/requirements/node.txt /requirements.txt
RUN awk '/^[a-z]/ {skip = /^(triton==|nvidia-)/} !skip' /requirements.txt >/others.txt \
    && pip install --no-cache-dir --no-deps --require-hashes -r /others.txt

FROM torch-from-${TORCH_FROM} AS trainer
COPY --from=pretrained /pretrained /pretrained
COPY --from=wheel /wheels /wheels
RUN pip install --no-cache-dir --no-deps /wheels/*.whl
ENV FEDWARD_PRETRAINED=/pretrained
# Which of the driver's libraries NVIDIA's container runtime adds.
ENV NVIDIA_DRIVER_CAPABILITIES=compute,utility
# GKE mounts the driver here without registering it.
ENV LD_LIBRARY_PATH=/usr/local/nvidia/lib64 PATH=$PATH:/usr/local/nvidia/bin
# Without Triton, torch.compile has to leave a model as it is.
ENV TORCHDYNAMO_DISABLE=1 nnUNet_compile=false
USER 65532:65532
ENTRYPOINT ["tini", "--", "python3", "-m", "fedward_node.trainer"]
