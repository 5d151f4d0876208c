#!/usr/bin/env bash
# Install what the end-to-end tests and image builds need on Debian.
set -euo pipefail
packages=(
  containernetworking-plugins conntrack iproute2 ipset iptables             # nodes
  buildah mmdebstrap skopeo docker-registry                                 # images
  python3-venv                                                              # the interpreter of .ci/run
  tinyproxy nginx libnginx-mod-stream                                       # a hospital's proxy, the hub's ingress proxy
  zsh fish libfaketime                                                      # shells with completion, wrong clocks
  orthanc orthanc-dicomweb dicom3tools dcm2niix                             # a PACS, and other readers of DICOM
)
# Docker's own package of these two programs conflicts with Debian's, so one that is installed is kept.
for program in containerd runc; do
  command -v $program >/dev/null || packages+=($program)
done
# The tests open each page in a browser.
command -v chromium >/dev/null || command -v google-chrome >/dev/null || packages+=(chromium)
if dpkg -s "${packages[@]}" >/dev/null 2>&1; then exit 0; fi
# Debian starts a newly installed service unless it is masked.
for service in orthanc docker-registry; do
  if [ -d /run/systemd/system ] && ! dpkg -s $service >/dev/null 2>&1; then systemctl mask --quiet $service; fi
done
apt-get update -qq
RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive apt-get install -qq --yes --no-remove --no-install-recommends "${packages[@]}" >/dev/null
