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
    timeout-minutes: 120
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
        run: sudo env "PATH=$PATH" FEDWARD_TEST_STRICT=1 make test cluster extended-all
