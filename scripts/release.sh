#!/usr/bin/env bash
# Build what a release consists of into dist/: wheel, charts, images with their digests, a software bill of materials
# (CycloneDX) of each image, and SHA256SUMS.
#
# Needs helm, and what scripts/images.sh needs. Each image is started once.
# The charts pull these images by their digests from IMAGE_REGISTRY unless told otherwise.
# Their alerts link to RUNBOOK_URL/docs/reference/alerts.md. CUDA12=1 adds the image trainer-cuda12.
set -euo pipefail
cd "$(dirname "$0")/.."

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
python3 -m venv "$work/tools"
"$work/tools/bin/pip" install --quiet --disable-pip-version-check --require-hashes -r scripts/requirements/release.txt
PATH=$work/tools/bin:$PATH:$(echo "${XDG_CACHE_HOME:-$HOME/.cache}"/fedward/kube/*/bin)  # helm of `make kube`

rm -rf dist
mkdir -p dist/images
hatchling build --target wheel --directory dist

cd scripts/requirements
images=({operator:operator,aggregator:server,tracker:tracker,gateway:gateway,trainer:node,cli:cli}.txt ingress-proxy:/dev/null)
if [ -n "${CUDA12:-}" ]; then
  # The locked NVIDIA libraries and the hashes of torch are those for CUDA 13.
  grep -oE '^[a-z][^ ]*==[^ ]+' node.txt | grep -vE '^(triton==|nvidia-|cuda-)' >"$work/cuda12.txt"
  images+=("trainer-cuda12:$work/cuda12.txt")
fi
for image in "${images[@]}"; do
  PYTHONWARNINGS=ignore cyclonedx-py requirements --pyproject ../../pyproject.toml --output-reproducible --output-format JSON \
    --output-file "../../dist/fedward-${image%:*}.cdx.json" "${image#*:}"
done
cd ../..

TORCH_BUILD=default scripts/images.sh --start >"$work/images"
while read -r _ archive; do
  python3 scripts/add_debian_packages.py "$archive" "dist/fedward-$(basename "$archive" .tar).cdx.json"
  ln "$archive" dist/images/ 2>/dev/null || cp "$archive" dist/images/
  echo "fedward-$(basename "$archive" .tar)@$(tar -xOf "$archive" index.json | grep -o 'sha256:[0-9a-f]*')" >>dist/images.txt
done <"$work/images"

version=$(sed -n 's/^appVersion: //p' charts/fedward-site/Chart.yaml)
registry=${IMAGE_REGISTRY:-}
for chart in fedward-hub fedward-site; do
  cp -rL "charts/$chart" "$work"
  sed "s|^|${registry:+${registry%/}/}|; s|@|:$version@|" dist/images.txt >"$work/$chart/charts/common/files/digests.txt"
  sed -i "s|^imageRegistry: \"\"|imageRegistry: \"$registry\"|" "$work/$chart/values.yaml"
  sed -i "s|^  runbookUrl: \"\"|  runbookUrl: \"${RUNBOOK_URL:-}\"|" "$work/$chart/values.yaml"
  helm package --destination dist "$work/$chart"
done

cd dist
# The images go to a registry and not into the release; images.txt has their digests.
find . -maxdepth 1 -type f -printf '%P\n' | sort | xargs sha256sum >"$work/SHA256SUMS"
mv "$work/SHA256SUMS" .
