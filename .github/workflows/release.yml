# Publish a release when a tag like v0.2.0 is pushed.
name: Release
on:
  push:
    tags: ["v*"]

jobs:
  test:
    uses: ./.github/workflows/test.yml

  installs:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          fetch-depth: 0  # one installation clones this checkout
          persist-credentials: false
      - name: Install and use each extra
        run: |
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet  # torch takes the room
          make installs

  release:
    needs: [test, installs]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write  # the release and its files
      packages: write  # images and charts on ghcr.io
      id-token: write  # PyPI's trusted publishing, and signing the attestations
      attestations: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1  # v7.0.1
        with:
          persist-credentials: false
      - name: Build, and start each image
        run: |
          grep -x "version = \"${GITHUB_REF_NAME#v}\"" pyproject.toml
          echo "REGISTRY=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /opt/hostedtoolcache  # the trainer images take the room
          sudo CUDA12=1 IMAGE_REGISTRY="ghcr.io/${GITHUB_REPOSITORY,,}" \
            RUNBOOK_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME" make release
      - name: Scan the images
        run: |
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/tools" --override-channels --channel conda-forge trivy=0.70.0
          scan=("$RUNNER_TEMP/tools/bin/trivy" image --input "$RUNNER_TEMP/image" --scanners vuln --timeout 30m --disable-telemetry)
          for archive in dist/images/*.tar; do
            echo "$archive"
            mkdir "$RUNNER_TEMP/image"
            tar -xf "$archive" -C "$RUNNER_TEMP/image"  # Trivy reads an OCI layout only as a folder
            "${scan[@]}" --severity HIGH,CRITICAL
            "${scan[@]}" --severity CRITICAL --ignore-unfixed --exit-code 1
            rm -r "$RUNNER_TEMP/image"
          done
      - name: List what is attested
        run: sed -E "s|(.*)@sha256:(.*)|\2  $REGISTRY/\1|" dist/images.txt | cat - dist/SHA256SUMS >"$RUNNER_TEMP/subjects"
      - name: Attest images, charts and wheel
        uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a  # v3.0.0
        with:
          subject-checksums: ${{ runner.temp }}/subjects
      - name: Publish images and charts
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"${{ github.token }}"
          for archive in dist/images/*.tar; do
            skopeo copy --preserve-digests "oci-archive:$archive" \
              "docker://$REGISTRY/fedward-$(basename "$archive" .tar):${GITHUB_REF_NAME#v}"
          done
          for chart in dist/*.tgz; do helm push "$chart" "oci://$REGISTRY"; done
      - name: Check that hospitals can pull them
        run: |
          for name in $(basename -s .tar dist/images/*.tar) hub site; do
            skopeo inspect --raw --no-creds "docker://$REGISTRY/fedward-$name:${GITHUB_REF_NAME#v}" >/dev/null || {
              echo "::error::New packages are private. Make fedward-$name public in its settings, and run this job again."
              private=1
            }
          done
          [ -z "$private" ]
      - name: Publish the wheel
        run: |
          python3 -m venv ~/uv
          ~/uv/bin/pip install --require-hashes -r scripts/requirements/bootstrap.txt
          ~/uv/bin/uv publish --trusted-publishing always dist/*.whl
      - name: Publish the release
        run: gh release create "$GITHUB_REF_NAME" --generate-notes dist/*.* dist/SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
