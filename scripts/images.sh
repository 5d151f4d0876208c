#!/usr/bin/env bash
# Build the container images and save them as OCI archives in ~/.cache/fedward/images.
#
#   scripts/images.sh [NAME...]       build the named images, or all
#   scripts/images.sh --push REGISTRY build all, and push them with scripts/push_images.sh
#   scripts/images.sh --start         build all, and start the program of each once
#   scripts/images.sh --bundle FILE   build all, and pack them with the charts for a site without internet
#
# Needs buildah (as root, or within `buildah unshare`) or docker with buildx, and bash 4.4.
# BASE_IMAGE names an image with Python 3.11 and pip to build from.
# The default is python:3.11-slim, or an image made by mmdebstrap if no registry answers.
# HF_ENDPOINT names a mirror of Hugging Face, and TORCH_INDEX one of PyTorch's index for CUDA 12.
# PLATFORM is that of the clusters, linux/amd64 by default. CUDA12=1 adds trainer-cuda12, for older GPUs and drivers.
set -euo pipefail

fail() {
  echo "error: $1" >&2
  exit 1
}

shopt -s inherit_errexit 2>/dev/null || fail "bash $BASH_VERSION is older than 4.4; on macOS, run: brew install bash"
cd "$(dirname "$0")/.."

cache=${XDG_CACHE_HOME:-$HOME/.cache}/fedward/images
version=$(sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml)
images=(operator aggregator tracker ingress-proxy gateway trainer cli)
[ -z "${CUDA12:-}" ] || images+=(trainer-cuda12)
declare -A folders=(
  [operator]=operator [aggregator]=server_image [tracker]=server_image [ingress-proxy]=server_image
  [gateway]=node_image [trainer]=node_image [trainer-cuda12]=node_image [cli]=cli
)
platform=(--platform "${PLATFORM:-linux/amd64}")
[ "${platform[1]} $(uname -m)" != "linux/amd64 x86_64" ] || platform=()  # the builder's own

if command -v buildah >/dev/null; then
  engine=buildah
  mounts=()  # Builds use this machine's certificates and pip settings, which do not become part of the image.
  for path in /etc/ssl/certs /etc/pip.conf; do [ ! -e $path ] || mounts+=(--volume "$path:$path:ro"); done
  build() { buildah build --quiet --layers --isolation chroot "${platform[@]}" "${mounts[@]}" "$@"; }
  save() { buildah push --quiet --compression-format gzip --compression-level 1 "$1" "oci-archive:$2:$1"; }
  run() {
    local container code=0
    container=$(buildah from --pull-never "$1")
    buildah run --isolation chroot "$container" -- "${@:2}" || code=$?
    buildah rm "$container" >/dev/null
    return $code
  }
else
  engine=docker
  command -v docker >/dev/null || fail "nothing here can build images; install buildah, or Docker with buildx"
  # The legacy builder refuses --provenance, and would also build the stages that an image does not need.
  docker buildx version >/dev/null 2>&1 || fail "Docker lacks buildx; install the package docker-buildx or docker-buildx-plugin"
  export DOCKER_BUILDKIT=1
  # With provenance, the archive would contain a nested index and not one manifest.
  build() { docker build --quiet --provenance=false "${platform[@]}" "$@"; }
  save() { docker save --output "$2" "$1"; }
  run() { docker run --rm --pull never "${platform[@]}" --entrypoint "$2" "$1" "${@:3}"; }
fi

base_image() {
  local made=localhost/fedward-base:bookworm folder
  if [ -n "${BASE_IMAGE:-}" ]; then
    echo "$BASE_IMAGE"
  elif $engine pull --quiet "${platform[@]}" python:3.11-slim >/dev/null 2>&1; then
    echo python:3.11-slim
  else
    if [ ${#platform[@]} != 0 ]; then
      echo "error: python:3.11-slim cannot be pulled; set BASE_IMAGE to an image for ${platform[1]}" >&2
      return 1
    fi
    if ! $engine inspect --type image $made >/dev/null 2>&1; then
      folder=$(mktemp -d)
      mmdebstrap --quiet --variant=apt --include=ca-certificates,python3-pip,python-is-python3 \
        --aptopt='Dir::Cache::pkgcache ""' --aptopt='Dir::Cache::srcpkgcache ""' --dpkgopt=path-exclude=/usr/share/locale/* \
        --customize-hook='rm "$1"/usr/lib/python3.11/EXTERNALLY-MANAGED' bookworm "$folder/base.tar" >&2
      printf 'FROM scratch\nADD base.tar /\n' >"$folder/Dockerfile"
      build --tag $made "$folder" >&2
      rm -r "$folder"
    fi
    echo $made
  fi
}

build_images() {
  local base name id tag arguments mirror
  base=$(base_image)
  for name in "$@"; do
    tag=localhost/fedward-$name:$version
    arguments=(--build-arg BASE_IMAGE="$base")
    for mirror in HF_ENDPOINT TORCH_INDEX; do
      [[ $name != trainer* || -z ${!mirror:-} ]] || arguments+=(--build-arg "$mirror=${!mirror}")
    done
    if ! id=$(build "${arguments[@]}" -f "${folders[$name]}/Dockerfile" --target "$name" --tag "$tag" . 2>"$cache/log"); then
      cat "$cache/log" >&2
      return 1
    fi
    if [ "$(cat "$cache/$name.id" 2>/dev/null)" != "$id $tag" ]; then  # the archive contains the tag
      rm -f "$cache/$name".*
      save "$tag" "$cache/$name.tar" >/dev/null
      echo "$id $tag" >"$cache/$name.id"
    fi
    du -h "$cache/$name.tar"
  done
}

# Finds a missing module or library, which no test outside the image can.
start_image() {
  local image=localhost/fedward-$1:$version program option=--help
  read -ra program < <(sed -n "/^FROM .* AS $1\$/,\$ s/^ENTRYPOINT //p" "${folders[$1]}/Dockerfile" | tr -d '[]",')
  [ "$1" != ingress-proxy ] || option=-v
  run "$image" "${program[@]}" $option || return
  # The trainer's own program imports no torch.
  [[ $1 != trainer* ]] || run "$image" python3.11 -c 'import fedward_node.trainer.programs.segmentation'
}

mkdir -p "$cache"
exec 9>"$cache/lock"
if command -v flock >/dev/null; then flock 9; fi  # macOS has none; run one build at a time there
if [ "${1:-}" = --bundle ]; then
  build_images "${images[@]}"
  mkdir -p "$(dirname "$2")"
  tar -cf "$2" --exclude=digests.txt charts docs/how-to/{images,one-server}.md scripts/{push_images,site_server}.sh \
    -C "$cache" "${images[@]/%/.tar}"
elif [ "${1:-}" = --push ]; then
  [ -n "${2:-}" ] || fail "name a registry that your cluster can reach: make push REGISTRY=registry.example.org/fedward"
  command -v skopeo >/dev/null || fail "pushing takes skopeo; install the package of that name"
  build_images "${images[@]}"
  archives=("${images[@]/%/.tar}")
  scripts/push_images.sh "$2" "${archives[@]/#/$cache/}"
elif [ "${1:-}" = --start ]; then
  build_images "${images[@]}"
  for name in "${images[@]}"; do
    start_image "$name" >"$cache/log" 2>&1 || fail "the image $name does not start: $(cat "$cache/log")"
  done
else
  build_images "${@:-${images[@]}}"
fi
