# The operator. Build it from the repository's root: docker build -f operator/Dockerfile .
ARG BASE_IMAGE=python:3.11-slim

FROM ${BASE_IMAGE} AS wheel
# Before 24.2, pip ignores the system's certificate authorities, and so fails behind TLS inspection.
ENV PIP_CERT=${PIP_CERT:-/etc/ssl/certs/ca-certificates.crt}
WORKDIR /src
COPY scripts/requirements/bootstrap.txt ./
RUN pip install --no-cache-dir --require-hashes -r bootstrap.txt
COPY pyproject.toml README.md LICENSE ./
COPY protocol protocol
COPY operator operator
RUN pip wheel --no-build-isolation --no-deps --wheel-dir /wheels .

FROM ${BASE_IMAGE} AS operator
ENV PIP_CERT=${PIP_CERT:-/etc/ssl/certs/ca-certificates.crt}
RUN apt-get update && apt-get install --yes --no-install-recommends tini && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 65532 --home-dir /tmp fedward
COPY scripts/requirements/operator.txt /requirements.txt
RUN pip install --no-cache-dir --require-hashes -r /requirements.txt
COPY --from=wheel /wheels /wheels
RUN pip install --no-cache-dir --no-deps /wheels/*.whl
ENV HOME=/tmp USER=fedward PYTHONDONTWRITEBYTECODE=1 PYTHONSAFEPATH=1 PYTHONUNBUFFERED=1
USER 65532:65532
ENTRYPOINT ["tini", "--", "python3", "-m", "fedward_operator"]
