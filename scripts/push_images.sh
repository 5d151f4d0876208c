#!/usr/bin/env bash
# Push OCI archives to a registry, and write their digests into the charts beside this script.
#
#   scripts/push_images.sh REGISTRY ARCHIVE...
#
# Needs skopeo, which uses the credentials of `skopeo login` or `docker login`.
set -euo pipefail

fail() {
  echo "error: $1" >&2
  exit 1
}

[ $# -ge 2 ] || fail "usage: $0 REGISTRY ARCHIVE..."
command -v skopeo >/dev/null || fail "pushing takes skopeo; install the package of that name"
registry=${1%/}
charts=$(dirname "$0")/../charts
digests=$charts/common/files/digests.txt
version=$(sed -n 's/^appVersion: //p' "$charts/fedward-site/Chart.yaml")
# As for Docker and containerd, a registry on this machine needs no TLS.
from=() to=()
if [[ $registry =~ ^(localhost|127\.0\.0\.1)(:[0-9]+)?(/|$) ]]; then
  from=(--src-tls-verify=false) to=(--dest-tls-verify=false)
fi
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

copy() { skopeo copy --quiet --digestfile "$work/digest" "${from[@]}" "${to[@]}" "$@"; }

for archive in "${@:2}"; do
  image=$registry/fedward-$(basename "$archive" .tar)
  built=$(tar -xOf "$archive" index.json | grep -o 'sha256:[0-9a-f]*') || fail "$archive is no OCI archive; Docker writes them from version 25"
  # skopeo unpacks a whole archive before it asks what the registry lacks.
  copy "docker://$image@$built" "docker://$image:$version" 2>/dev/null ||
    copy "oci-archive:$archive" "docker://$image:$version" ||
    fail "$image was not pushed; check the name, and run: skopeo login ${registry%%/*}"
  digest=$(cat "$work/digest")
  # Registries delete images without a tag, and the next build takes that of the version. A rollback needs this one.
  copy "docker://$image@$digest" "docker://$image:$version-${digest:7:12}"
  echo "$image:$version@$digest" | tee -a "$work/pushed"
done

# Of several lines for one name, the newest stays.
touch "$digests"
awk -F@ '!seen[$1]++' "$work/pushed" "$digests" >"$work/all"
cat "$work/all" >"$digests"
