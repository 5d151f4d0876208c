# The hub's images beside the operator. Build them from the repository's root:
#   docker build -f server_image/Dockerfile --target aggregator .
#   docker build -f server_image/Dockerfile --target tracker .
#   docker build -f server_image/Dockerfile --target ingress-proxy .
ARG BASE_IMAGE=python:3.11-slim

FROM ${BASE_IMAGE} AS wheel
# Before 24.2, pip ignores the system's certificate authorities, and so fails behind TLS inspection.
ENV PIP_CERT=${PIP_CERT:-/etc/ssl/certs/ca-certificates.crt}
WORKDIR /src
COPY scripts/requirements/bootstrap.txt ./
RUN pip install --no-cache-dir --require-hashes -r bootstrap.txt
COPY pyproject.toml README.md LICENSE ./
COPY protocol protocol
COPY server_image server_image
# The tracker writes the same reports as the command line, from the API's models.
COPY cli cli
COPY node_image node_image
COPY operator operator
RUN pip wheel --no-build-isolation --no-deps --wheel-dir /wheels .

FROM ${BASE_IMAGE} AS base
ENV PIP_CERT=${PIP_CERT:-/etc/ssl/certs/ca-certificates.crt}
RUN apt-get update && apt-get install --yes --no-install-recommends tini && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 65532 --home-dir /tmp fedward
ENV HOME=/tmp USER=fedward PYTHONDONTWRITEBYTECODE=1 PYTHONSAFEPATH=1 PYTHONUNBUFFERED=1

# Logs a job to an MLflow server.
FROM base AS tracker
COPY scripts/requirements/tracker.txt /requirements.txt
RUN pip install --no-cache-dir --require-hashes -r /requirements.txt
COPY --from=wheel /wheels /wheels
RUN pip install --no-cache-dir --no-deps /wheels/*.whl
USER 65532:65532
ENTRYPOINT ["tini", "--", "python3", "-m", "fedward_cli.tracking"]

# The hub's TLS passthrough. The chart mounts its configuration.
FROM base AS ingress-proxy
RUN apt-get update && apt-get install --yes --no-install-recommends nginx libnginx-mod-stream \
    && rm -rf /var/lib/apt/lists/*
USER 65532:65532
STOPSIGNAL SIGQUIT
ENTRYPOINT ["nginx", "-e", "stderr"]

FROM base AS aggregator
COPY scripts/requirements/server.txt /requirements.txt
RUN pip install --no-cache-dir --require-hashes -r /requirements.txt
COPY --from=wheel /wheels /wheels
RUN pip install --no-cache-dir --no-deps /wheels/*.whl
USER 65532:65532
ENTRYPOINT ["tini", "--", "python3", "-m", "fedward_server"]
