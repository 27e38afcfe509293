# shellcheck shell=bash
# Part of ./check: runs steps, reports their progress and results, and ends every process that they leave.
#
# Sourcing this file creates $state, the folder through which the steps and the runner communicate.

state=$(realpath "$(mktemp -d)") finished=''
mkdir "$state/running"
touch "$state"/{results,skipped,times}
trap 'rm -rf "$state"' EXIT

has() { command -v "$1" >/dev/null; }
skip() { echo "$*" >>"$state/skipped"; }

# Runs steps in turn. A failure is announced and recorded, and does not stop the next step.
run() {
  local step status TIMEFORMAT='%0R %0U %0S'
  for step in "$@"; do
    printf '\n== %s\n' "$step"
    touch "$state/running/$step"
    set +e
    { time { (set -e; "step_$step") 2>&3 3>&-; }; } 3>&2 2>"$state/$step.time"
    status=$?
    set -e
    rm "$state/running/$step"

    awk -v step="$step" 'END { printf "%5d s %5d s  %s\n", $1, $2 + $3, step }' "$state/$step.time" >>"$state/times"
    [ "$status" = 0 ] || { echo "$step" >>"$state/failed"; echo "== $step FAILED"; }
  done
}

# Runs steps beside the others. Each prints its output when it ends.
run_in_background() {
  (
    # The tests wait for the build. All other steps get only the CPU time that the tests leave.
    [ "$1" = build ] || renice -n 19 -p "$BASHPID" >/dev/null
    for step in "$@"; do
      run "$step" >"$state/$step.log" 2>&1
      cat "$state/$step.log"
    done
  ) &
  background+=($!)
}

join() {
  wait "${background[@]}"
  background=()
}

# Never returns. It sleeps in `read`, so that ending it leaves no child behind.
report_progress() {
  local steps tests
  mkfifo "$state/silence"
  while true; do
    read -rt 50 <>"$state/silence" || true
    steps=$(find "$state/running" -type f -printf ' %f')
    tests=$(grep -cE '^ *PASS \[|^test .* ok$' "$state/results") || true
    echo "-- $SECONDS s: running$steps; $tests Rust tests have passed"
  done
}

# Prints the ID and command line of each descendant, even one that changed its group or parent. Python closes
# descriptor 9 in its children, and servers overwrite their environment, so either mark counts.
descendants() {
  local pid name self=$BASHPID
  for pid in $(exec 9>&-; export -n CHECK_RUN; {
    find /proc/[0-9]*/fd -lname "$state/mark" || true
    grep -lzxF "CHECK_RUN=$state" /proc/[0-9]*/environ || true
  } 2>/dev/null | cut -d / -f 3 | sort -un); do
    name=$(tr '\0\n' '  ' 2>/dev/null <"/proc/$pid/cmdline") || continue
    case $name in "" | *sccache*) continue ;; esac # dead, or a compiler cache that is meant to stay
    [ "$pid" = $$ ] || [ "$pid" = "$self" ] || echo "$pid $name"
  done
}

step_leftover_processes() {
  descendants >"$state/left"
  ! sed 's/^/left behind: /' "$state/left" | grep . >&2
}

# Sends TERM, and KILL after ten seconds. A watcher ends its server and then itself, so it is spared.
end_descendants() {
  local pid name signal=TERM deadline=$((SECONDS + 10))
  while descendants >"$state/left"; [ -s "$state/left" ] && ((SECONDS < deadline + 10)); do
    ((SECONDS < deadline)) || signal=KILL
    while read -r pid name; do
      [[ $name == *quorumlock-watcher* ]] || { kill -s "$signal" "$pid"; kill -s CONT "$pid"; } 2>/dev/null
    done <"$state/left"
    signal=0 # what starts from here on is cleaning up
    sleep 0.2
  done
  sed 's/^/could not end: /' "$state/left" >&2
}

# Prints why a skip is allowed, or fails.
skip_reason() {
  local pattern reason
  while read -r pattern reason; do
    # shellcheck disable=SC2053  # a glob
    if [[ $1 == $pattern ]]; then echo "$reason"; return; fi
  done <.ci/allowed-skips
  echo "its server or tool is missing"
  return 1
}

count() { grep -E '^( +Summary \[|test result: |=+ [0-9]+ )' "$state/results" | grep -oE "[0-9]+ ($1)" | awk '{ n += $1 } END { print n + 0 }'; }

summarize() {
  local name reason skipped=0 status=0
  set +e
  trap '' INT TERM HUP PIPE # a second signal, or a closed output, must not cut the clean-up short
  end_descendants
  [ -n "$finished" ] || echo "(did not finish)" >>"$state/failed"
  printf '\n== summary: elapsed time and CPU time (some steps overlap)\n'
  cat "$state/times"
  sed -n 's/^test \(.*\) \.\.\. ignored.*/\1/p; s/^SKIPPED \[[0-9]*\] \([^ ]*\): .*/\1/p' "$state/results" >>"$state/skipped"
  while read -r name; do
    if grep -qxF "test $name ... ok" "$state/results"; then continue; fi # a later step ran it
    reason=$(skip_reason "$name") || [ -z "${CI:-}" ] || echo "skipped:$name" >>"$state/failed"
    echo "skipped: $name ($reason)"
    skipped=$((skipped + 1))
  done < <(sort -u "$state/skipped")
  if [ -s "$state/failed" ]; then
    status=1
    grep -E '^ +(FAIL|TIMEOUT|SIG[A-Z]+) \[|^test .* FAILED$' "$state/results" | sort -u
    echo "check FAILED after $SECONDS s in: $(paste -sd ' ' "$state/failed")"
  else
    echo "check passed in $SECONDS s"
  fi
  echo "$(count passed) passed, $(count 'failed|timed out|error') failed, $skipped skipped"
  [ ! -e "$state/left_out" ] || cat "$state/left_out"
  rm -rf "$state"
  exit "$status"
}

# Runs a command that calls `run`, and then prints the summary and exits.
supervise() {
  local reporter
  exec 9>"$state/mark"
  export CHECK_RUN=$state
  trap summarize EXIT
  trap exit INT TERM HUP

  report_progress &
  reporter=$!

  # Under nohup, the steps get a process group that a hangup does not reach: nextest would obey it.
  [[ $(trap -p HUP) != *"''"* ]] || set -m
  # Bash runs a trap at once only while it waits for a background job.
  (
    set +m
    "$@"
  ) </dev/null &
  set +m
  wait $!

  kill "$reporter"
  wait "$reporter" || true
  run leftover_processes
  finished=1
}
