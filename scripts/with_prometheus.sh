#!/usr/bin/env bash
# Show a local run in Prometheus until Ctrl-C: scripts/with_prometheus.sh fedward run ARGUMENTS...
set -euo pipefail
command -v prometheus >/dev/null || { echo "error: no prometheus; on Debian, as root: scripts/prepare_monitoring.sh" >&2; exit 2; }
free_port() { python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])'; }
page=127.0.0.1:$(free_port)
web=127.0.0.1:$(free_port)
charts=$(cd "$(dirname "$0")/../charts" && pwd)
folder=$(mktemp -d)
cat >"$folder/prometheus.yaml" <<END
global: {scrape_interval: 5s}
rule_files: ["$charts/fedward-hub/rules/*.yaml", "$charts/fedward-site/rules/*.yaml"]
scrape_configs: [{job_name: fedward, static_configs: [{targets: ["$page"]}]}]
END
prometheus --config.file="$folder/prometheus.yaml" --storage.tsdb.path="$folder/data" --web.listen-address="$web" --log.level=warn &
trap 'kill $! 2>/dev/null && wait; rm -rf "$folder"' EXIT
echo "Prometheus: http://$web/graph?g0.expr=fedward_aggregator_metric&g0.tab=0"
"$@" --metrics "$page"
echo "The run has ended. Prometheus keeps its data until Ctrl-C."
wait
