#!/usr/bin/env bash
# Create a kind cluster with two workers and the registry localhost:5001, or delete both.
#
#   scripts/kind.sh up|down
#
# Needs Docker and kind. See docs/tutorials/tutorial-cluster.md.
set -euo pipefail
export KIND_EXPERIMENTAL_PROVIDER=docker  # where the registry runs
cluster=fedward
registry=fedward-registry
port=5001

fail() {
  echo "error: $*" >&2
  exit 1
}

up() {
  local major minor node
  IFS=. read -r major minor _ <<<"$(kind version --quiet)"
  # The nodes of earlier versions do not read /etc/containerd/certs.d.
  ((major > 0 || minor >= 27)) || fail "kind $major.$minor is too old; install 0.27 or newer"
  if [ -z "$(kind get nodes --name $cluster 2>/dev/null)" ]; then
    kind create cluster --name $cluster --config "$(dirname "$0")/../examples/kind/cluster.yaml" --wait 5m
  else
    kind export kubeconfig --name $cluster
  fi
  docker start $registry &>/dev/null ||
    docker run --detach --name $registry --network kind --publish 127.0.0.1:$port:5000 --restart unless-stopped registry:3
  # A node has a localhost of its own, so it reaches the registry by the container's name.
  for node in $(kind get nodes --name $cluster); do
    docker exec --interactive "$node" sh -c 'mkdir -p "$0" && cat >"$0/hosts.toml"' \
      /etc/containerd/certs.d/localhost:$port <<<"[host.'http://$registry:5000']"
  done
  echo "kubectl now points to kind-$cluster. Continue with: export REGISTRY=localhost:$port/fedward"
}

down() {
  kind delete cluster --name $cluster
  docker rm --force --volumes $registry
}

[[ ${1:-} =~ ^(up|down)$ ]] || fail "usage: $0 up|down"
command -v kind >/dev/null || fail "kind is not on the PATH; install it from https://kind.sigs.k8s.io"
docker info &>/dev/null || fail "Docker does not answer; install or start it"
"$1"
