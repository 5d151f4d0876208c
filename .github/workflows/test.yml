# Checks and tests, for each pull request and before each release.
name: Test
on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          fetch-depth: 0  # tests unpack earlier releases
          persist-credentials: false
      - name: Install the prerequisites
        run: |
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet  # torch takes the room
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/tools" --override-channels --channel conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/tools/bin/micromamba" /usr/local/bin/
          sudo env "PATH=$PATH" make nodes kube
      - name: Check the types for macOS
        run: sudo .venv/bin/mypy --platform darwin
      - name: Test
        run: sudo env "PATH=$PATH" FEDWARD_TEST_STRICT=1 make test process cluster-all extended-all

  # The cluster tutorial, with Docker's builds and on several nodes.
  # This job has never run. Once it has passed, remove continue-on-error, so that it can hold back a release.
  kind:
    runs-on: ubuntu-24.04
    continue-on-error: true
    timeout-minutes: 90
    env:
      REGISTRY: localhost:5001/fedward
      CONFIRM: kind-fedward
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          persist-credentials: false
      - name: Install kind
        run: |
          GOBIN="$RUNNER_TEMP/bin" go install sigs.k8s.io/kind@v0.32.0
          echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
          sudo apt-get remove --yes buildah  # so that Docker builds the images
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /opt/hostedtoolcache  # the images take the room
      - name: Create the cluster, and push the images
        run: |
          scripts/kind.sh up
          make push REGISTRY="$REGISTRY"
          docker system prune --all --force  # each worker needs room for its own copy
          rm -r ~/.cache/fedward/images
      - name: Install, train and remove
        timeout-minutes: 45
        run: |
          make deploy REGISTRY="$REGISTRY" CONFIRM="$CONFIRM"
          kubectl apply -f examples/first-job.yaml
          .venv/bin/fedward watch first -n research
          .venv/bin/fedward report first -n research --out out/first
          .venv/bin/fedward models get first -n hospital-north --out out/north
          make undeploy CONFIRM="$CONFIRM"
      - name: Show what went wrong
        if: failure()
        run: |
          df -h
          kubectl get pods,events --all-namespaces -o wide
          .venv/bin/fedward doctor

  # This job has never run. Once it has passed, remove continue-on-error, so that it can hold back a release.
  macos:
    runs-on: macos-15
    continue-on-error: true
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Run the README's commands
        run: |
          brew install python@3.13
          unset CI
          make demo
          make test process
