# shellcheck shell=bash
# Part of ./check: reads the tests' marks, and runs the tests that they select.
#
# A mark is the reason in `#[ignore = "..."]`. Plain `cargo test` runs exactly the tests that have none.
# CONTRIBUTING.md lists the marks, and which step runs each.

: "${state:?this file is sourced by ./check}"

# Prints the major version of the PostgreSQL that the tests start: see `Programs::find` in crates/masters.
postgres_version() {
  local debian
  debian=$(compgen -G '/usr/lib/postgresql/*/bin/initdb' | sort -V | tail -1) || true
  PATH=${QUORUMLOCK_POSTGRES:-${debian%/*}}:$PATH initdb --version 2>/dev/null | grep -oP '\) \K\d+' | head -1
}

# Whether a test that is marked as needing $1 can run.
is_installed() {
  case $1 in
    redis-[0-9] | valkey-[0-9]) [ -x "target/servers/${1/-/-server-}" ] ;;
    postgres) [ -n "${QUORUMLOCK_POSTGRES:-}" ] || has initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null ;;
    postgres-[0-9][0-9]) [ "$(postgres_version)" -ge "${1#*-}" ] 2>/dev/null ;;
    pgbouncer | pgpool) PATH=$PATH:/usr/sbin has "$1" ;;
    python3) [ -x /usr/bin/python3 ] ;;
    redis-py) /usr/bin/python3 -c 'import redis' 2>/dev/null ;;
    pottery | redlock-py | aioredlock) [ -d "target/interop/python/${1%-py}" ] ;;
    node-redlock) [ -d target/interop/node/node_modules/redlock ] ;;
    redsync) [ -x target/interop/redsync ] ;;
    netns) PATH=$PATH:/usr/sbin:/sbin unshare --map-root-user --net sh -c 'ip link set lo up && nft add table ip probe' 2>/dev/null ;;
    sqlx) [ -x target/interop/sqlx/debug/sqlx-driver ] ;;
    *) has "$1" ;;
  esac
}

# Prints `BINARY TEST MARK` for each test with `#[ignore = "MARK"]`. Only a run that ignores a test shows its mark.
list_marks() {
  local binary path
  grep -oP '"binary-(id|path)":"\K[^"]*' "$state/binaries.json" | while read -r binary && read -r path; do
    "$path" --list --ignored --format terse | sed -n 's/: test$//p' | xargs -r "$path" --color never --exact |
      sed -nE "s|^test ([^ ]+) .*\.\.\. ignored,?|$binary \1|p"
  done
}

# Whether step $1 runs the long test $3 of binary $2.
can_run() {
  case $* in
    "wide_tests "* | "release_binary "* | "playground "* | "planted_mutations quorumlock::repository "*) ;;
    "simulations quorumlock-lab "* | "searches quorumlock-lab "*) ;;
    *) return 1 ;;
  esac
}

# Turns marks into `BINARY TEST GROUP`, for the step that runs a long test and for `unavailable`.
group_marks() {
  local binary name mark step needs need
  local grammar='^(slow|long(: ([a-z_]+))?)?(; )?(needs ([a-z0-9, -]+))?$'
  while read -r binary name mark; do
    if ! [[ $mark && $mark =~ $grammar ]] || ! can_run "${BASH_REMATCH[3]:-wide_tests}" "$binary" "$name"; then
      echo "no step runs $name with the mark '$mark': see CONTRIBUTING.md" >&2
      return 1
    fi
    step=${BASH_REMATCH[3]:-wide_tests} needs=${BASH_REMATCH[6]}
    [[ $mark != long* ]] || echo "$binary $name $step"
    for need in ${needs//,/}; do is_installed "$need" || echo "$binary $name unavailable"; done
  done
}

# Prints a nextest filter for the tests in one of these groups.
marked() {
  [ -s "$state/binaries.json" ] || step_build >&2
  [ -s "$state/groups" ] || list_marks | group_marks >"$state/groups" || echo marks >>"$state/failed"
  awk -v groups=" $* " '
    index(groups, " " $3 " ") { names[$1] = names[$1] "|" $2 }
    END {
      printf "(none()"
      for (binary in names) printf " | binary_id(=%s) & test(/^(%s)$/)", binary, substr(names[binary], 2)
      print ")"
    }' "$state/groups"
}

# Runs nextest on the output of `build`, without waiting for Cargo's lock on target/.
nextest() {
  [ -s "$state/binaries.json" ] || step_build
  cargo nextest "$1" --color never --binaries-metadata "$state/binaries.json" --cargo-metadata "$state/cargo.json" "${@:2}"
}

# Runs the tests that match a nextest filter, and records those that cannot run here.
# With `only` as $2, it leaves out the tests without a mark.
run_tests() {
  local unavailable selection=(--run-ignored "${2:-all}")
  unavailable=$(marked unavailable)
  nextest list "${selection[@]}" --message-format human -E "($1) & $unavailable" | sed -n 's/^  *//p' >>"$state/skipped"
  nextest run "${selection[@]}" --status-level pass -E "($1) & not $unavailable" 2>&1 | tee -a "$state/results" |
    grep --line-buffered -v '^ *PASS \['
}

# Says which tests plain `cargo test` has left out, from its output in $1.
describe_left_out() {
  awk -F ' \\.\\.\\. ignored, ' '
    $2 ~ /^long/ { long++ }
    $2 ~ /^needs/ { needy++ }
    $2 ~ /^slow/ { slow++ }
    END {
      printf "\nThis left out %d tests that need PostgreSQL, a browser or another tool, and %d slow ones.\n", needy, slow
      print "./check --all runs them, with the Python package, the optimized simulation and the linters, as CI does."
      printf "./check --long also runs %d long tests and the benchmarks.\n", long
    }' "$1"
}
