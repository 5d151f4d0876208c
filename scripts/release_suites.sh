#!/usr/bin/env bash
# Run the suites that .ci/run leaves out, in two lanes, and print each one's time. Their output is in out/release-suites.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
# A suite that lacks a prerequisite fails, and is not reported as passed.
export FEDWARD_TEST_STRICT=1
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
set -m # or the lane would ignore interrupts
lane e2e-thorough tutorial upgrade cluster-thorough </dev/null &
set +m
# An interrupt lets pytest stop its containers.
trap 'kill -INT -- -$!; wait; exit 130' INT
lane extended-thorough studies installs
wait

[ -n "${FEDWARD_TEST_DATA:-}" ] || echo "The tests on real data were skipped, because FEDWARD_TEST_DATA is not set."
printf '\n%8s\n' minutes
cat $logs/times
printf '%8s  in all\n' $(((SECONDS + 30) / 60))
! grep -q FAILED $logs/times
