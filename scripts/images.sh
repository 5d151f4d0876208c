#!/usr/bin/env bash
# Build the container images and save them as OCI archives in ~/.cache/fedward/images.
#
#   scripts/images.sh [NAME...]       build the named images, or all
#   scripts/images.sh --push REGISTRY build all, and push them with scripts/push_images.sh
#   scripts/images.sh --start         build all, and start the program of each once
#   scripts/images.sh --bundle FILE   build all, and pack them with the charts and the manual for a site without internet
#   scripts/images.sh --for-tests     build all, but the trainer without NVIDIA's libraries, as trainer-for-tests
#   scripts/images.sh --base          where no registry answers, make a base for later builds with mmdebstrap
#
# Needs buildah (as root, or within `buildah unshare`) or docker with buildx, and bash 4.4.
#
# BASE_IMAGE          an image with Python 3.11 and pip to build from; python:3.11-slim by default
# PLATFORM            that of the clusters; linux/amd64 by default
# TORCH_BUILD         the trainer's PyTorch: default, cpu or cuda12
# CUDA12=1            adds a second trainer, trainer-cuda12, for older GPUs and drivers
# TORCH_INDEX         a mirror of PyTorch's index for cpu or cuda12
# HF_ENDPOINT         a mirror of Hugging Face
# FEDWARD_PRETRAINED  a folder with the pretrained weights, which are then not downloaded
# SSL_CERT_FILE       the authorities that buildah's downloads trust; this machine's by default. With Docker, put them
#                     into BASE_IMAGE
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
  [gateway]=node_image [trainer]=node_image [trainer-cuda12]=node_image [trainer-for-tests]=node_image [cli]=cli
)
platform=(--platform "${PLATFORM:-linux/amd64}")
[ "${platform[1]} $(uname -m)" != "linux/amd64 x86_64" ] || platform=()  # the builder's own
usual_base=python:3.11-slim
own_base=localhost/fedward-base:bookworm
declare -A torch_indexes=([cpu]=https://download.pytorch.org/whl/cpu [cuda12]=https://download.pytorch.org/whl/cu126)

[[ ${TORCH_BUILD:-default} =~ ^(default|cpu|cuda12)$ ]] || fail "TORCH_BUILD is '$TORCH_BUILD'; set it to default, cpu or cuda12"
[ -d "${FEDWARD_PRETRAINED:-.}" ] || fail "FEDWARD_PRETRAINED is '$FEDWARD_PRETRAINED', which is no folder"

if command -v buildah >/dev/null; then
  engine=buildah
  mounts=()  # Builds use this machine's certificates and pip settings, which do not become part of the image.
  [ ! -e /etc/pip.conf ] || mounts+=(--volume /etc/pip.conf:/etc/pip.conf:ro)
  # Only the resolved file is mounted, because Red Hat's folder holds links that lead nowhere in the image.
  for bundle in "${SSL_CERT_FILE:-}" /etc/ssl/certs/ca-{certificates,bundle}.crt; do
    [ -f "$bundle" ] || continue
    mounts+=(--volume "$(realpath "$bundle"):/etc/ssl/certs/ca-certificates.crt:ro")
    break
  done
  build() { buildah build --quiet --layers --isolation chroot "${platform[@]}" "${mounts[@]}" "$@"; }
  # In its archive alone, the tests' trainer has the name that the charts use.
  save() { buildah push --quiet --compression-format gzip --compression-level 1 "$1" "oci-archive:$2:${1/-for-tests/}"; }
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

pull_usual_base() { $engine pull --quiet "${platform[@]}" $usual_base >"$cache/log" 2>&1; }

has_own_base() { [ ${#platform[@]} = 0 ] && $engine inspect --type image $own_base >/dev/null 2>&1; }

make_own_base() {
  local folder
  [ ${#platform[@]} = 0 ] || fail "a base is made only on and for linux/amd64; set BASE_IMAGE to an image for ${platform[1]}"
  command -v mmdebstrap >/dev/null || fail "making a base takes mmdebstrap; install the package of that name"
  folder=$(mktemp -d)
  mmdebstrap --quiet --variant=apt --include=ca-certificates,python3-pip,python-is-python3 \
    --aptopt='Dir::Cache::pkgcache ""' --aptopt='Dir::Cache::srcpkgcache ""' --dpkgopt=path-exclude=/usr/share/locale/* \
    --customize-hook='rm "$1"/usr/lib/python3.11/EXTERNALLY-MANAGED' bookworm "$folder/base.tar"
  printf 'FROM scratch\nADD base.tar /\n' >"$folder/Dockerfile"
  build --tag $own_base "$folder" >/dev/null
  rm -r "$folder"
}

base_image() {
  if [ -n "${BASE_IMAGE:-}" ]; then
    echo "$BASE_IMAGE"
  elif pull_usual_base; then
    echo $usual_base
  elif has_own_base; then
    echo "$usual_base cannot be pulled, so the base is $own_base, which images.sh --base has made." >&2
    echo $own_base
  else
    cat "$cache/log" >&2
    fail "$engine cannot pull $usual_base, for the reason above. Without Docker Hub, name a copy in BASE_IMAGE"
  fi
}

# Print the build of PyTorch for a trainer's image.
torch_build() {
  if [ "$1" = trainer-cuda12 ]; then
    echo cuda12
  elif [[ ${TORCH_BUILD:-} = cpu && -z ${TORCH_INDEX:-} ]] && command -v curl >/dev/null &&
    ! curl --silent --show-error --fail --head --max-time 20 "${torch_indexes[cpu]}/torch/" >/dev/null; then
    echo "PyTorch's index cannot be reached. The trainer gets the default build, which is larger but runs on CPUs too." >&2
    echo default
  else
    echo "${TORCH_BUILD:-default}"
  fi
}

# Add to `arguments` where a trainer's image gets PyTorch and the weights.
add_trainer_arguments() {
  local torch
  torch=$(torch_build "$1")
  if [ "$1 $torch" = "trainer-for-tests default" ]; then
    arguments+=(--build-arg TORCH_FROM=lock-without-nvidia)
  elif [ "$torch" = default ]; then
    arguments+=(--build-arg TORCH_FROM=lock)
  else
    arguments+=(--build-arg TORCH_FROM=index --build-arg "TORCH_BUILD=$torch")
    arguments+=(--build-arg "TORCH_INDEX=${TORCH_INDEX:-${torch_indexes[$torch]}}")
  fi
  if [ -n "${FEDWARD_PRETRAINED:-}" ]; then
    arguments+=(--build-arg WEIGHTS_FROM=folder --build-context "weights=$FEDWARD_PRETRAINED")
  else
    arguments+=(--build-arg WEIGHTS_FROM=hub)
    [ -z "${HF_ENDPOINT:-}" ] || arguments+=(--build-arg "HF_ENDPOINT=$HF_ENDPOINT")
  fi
}

build_images() {
  local base name id tag arguments
  base=$(base_image)
  for name in "$@"; do
    tag=localhost/fedward-$name:$version
    arguments=(--build-arg BASE_IMAGE="$base" --target "${name/#trainer-*/trainer}")
    [[ $name != trainer* ]] || add_trainer_arguments "$name"
    if ! id=$(build "${arguments[@]}" -f "${folders[$name]}/Dockerfile" --tag "$tag" . 2>"$cache/log"); then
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
  read -ra program < <(sed -n "/^FROM .* AS ${1%-cuda12}\$/,\$ s/^ENTRYPOINT //p" "${folders[$1]}/Dockerfile" | tr -d '[]",')
  [ "$1" != ingress-proxy ] || option=-v
  run "$image" "${program[@]}" $option || return
  # The trainer's own program imports no torch.
  [[ $1 != trainer* ]] || run "$image" python3 -c 'import fedward_node.trainer.programs.segmentation'
}

mkdir -p "$cache"
exec 9>"$cache/lock"
if command -v flock >/dev/null; then flock 9; fi  # macOS has none; run one build at a time there
if [ "${1:-}" = --bundle ]; then
  build_images "${images[@]}"
  mkdir -p "$(dirname "$2")"
  tar -cf "$2" --exclude=digests.txt charts docs CHANGELOG.md ADVISORIES.md examples/import-job.yaml \
    scripts/{push_images,site_server}.sh -C "$cache" "${images[@]/%/.tar}"
elif [ "${1:-}" = --push ]; then
  [ -n "${2:-}" ] || fail "name a registry that your cluster can reach: make push REGISTRY=registry.example.org/fedward"
  command -v skopeo >/dev/null || fail "pushing takes skopeo; install the package of that name"
  build_images "${images[@]}"
  archives=("${images[@]/%/.tar}")
  scripts/push_images.sh "$2" "${archives[@]/#/$cache/}"
elif [ "${1:-}" = --for-tests ]; then
  [ $engine = buildah ] || fail "the images for the tests take buildah; run: make nodes"
  build_images "${images[@]/%trainer/trainer-for-tests}"
elif [ "${1:-}" = --base ]; then
  has_own_base || pull_usual_base || make_own_base
elif [ "${1:-}" = --start ]; then
  build_images "${images[@]}"
  for name in "${images[@]}"; do
    start_image "$name" >"$cache/log" 2>&1 || fail "the image $name does not start: $(cat "$cache/log")"
  done
else
  build_images "${@:-${images[@]}}"
fi
