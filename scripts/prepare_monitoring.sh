#!/usr/bin/env bash
# Install Prometheus and promtool on Debian for the tests, without starting the service.
set -euo pipefail
if dpkg-query -W -f='${Status}' prometheus 2>/dev/null | grep -q 'install ok installed'; then exit 0; fi
# Debian starts a newly installed service unless it is masked.
if [ -d /run/systemd/system ]; then systemctl mask --quiet prometheus; fi
apt-get update -qq
RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive apt-get install -qq --yes --no-remove --no-install-recommends prometheus >/dev/null
