#!/usr/bin/env bash
# Run the suites that .ci/run leaves out, in two lanes, and print each one's time. Their output is in out/release-suites.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
logs=out/release-suites
rm -rf $logs
mkdir -p $logs

# Make the targets in order, also after a failure.
lane() {
  local target started result
  for target; do
    echo "make $target has started, and writes $logs/$target.log."
    started=$SECONDS
    result=passed
    make --no-print-directory "$target" >"$logs/$target.log" 2>&1 || result=FAILED
    printf '%8s  %s  make %s\n' $(((SECONDS - started + 30) / 60)) $result "$target" | tee -a $logs/times
  done
}

# Containers take most of the processors' time from an API server beside them, so the cluster tests follow them.
lane e2e-thorough tutorial upgrade cluster-thorough &
trap 'trap - INT; kill 0' INT # a lane in the background ignores Ctrl-C
lane extended-thorough installs
wait

printf '\n%8s\n' minutes
cat $logs/times
printf '%8s  in all\n' $(((SECONDS + 30) / 60))
! grep -q FAILED $logs/times
