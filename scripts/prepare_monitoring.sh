#!/usr/bin/env bash
# Install Prometheus, promtool and Alertmanager on Debian for the tests, without starting their services.
set -euo pipefail
missing=()
for package in prometheus prometheus-alertmanager; do
  dpkg-query -W -f='${Status}' "$package" 2>/dev/null | grep -q 'install ok installed' || missing+=("$package")
done
if [ "${#missing[@]}" = 0 ]; then exit 0; fi
# Debian starts a newly installed service unless it is masked.
if [ -d /run/systemd/system ]; then systemctl mask --quiet "${missing[@]}"; fi
apt-get update -qq
RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive apt-get install -qq --yes --no-remove --no-install-recommends "${missing[@]}" >/dev/null
