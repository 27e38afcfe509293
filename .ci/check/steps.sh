# shellcheck shell=bash
# Part of ./check: what each step does. The function `step_NAME` is the step NAME.
#
# A step runs in a subshell with `set -e`. It adds its tests' output to $state/results, and calls `skip` for what cannot run here.

: "${state:?this file is sourced by ./check}"

# One selection for nearly everything, so that dependencies are compiled once. Plain `cargo test` resolves
# the same features, and so shares that build.
all=(--workspace --all-features)
# The tests that the step `build` compiles: by default, all. tests/compatibility/last_release.py narrows them.
test_targets=()
# The simulations and model checks take seconds when optimized, and minutes otherwise.
lab=(--profile simulation -p quorumlock-lab --lib)
histories=(--profile histories -p quorumlock --features testing --lib)
# A workspace of its own, which only `wide_python` compiles.
axum=(--manifest-path crates/python/tests/applications/axum/Cargo.toml)
# Another, which only the part `speed` compiles.
benches=(--manifest-path benches/rust/Cargo.toml)

# Fails also if the filter matches no test.
cargo_test() {
  local output=$state/output.$BASHPID
  timeout --foreground 2h cargo test --no-fail-fast "$@" 2>&1 | tee "$output" | tee -a "$state/results"
  grep -q '^test result: ok. [1-9]' "$output"
}

# ---- Steps of ./check

step_tools() {
  has cargo || { echo "./check needs Rust 1.100 or newer (cargo)" >&2; return 1; }
  .ci/install cc=gcc redis-server=redis-server openssl=openssl
}

# The marked tests stay out of the results: they are not skipped, but belong to other steps.
step_cargo_test() {
  timeout --foreground 2h cargo test --no-fail-fast 2>&1 | tee "$state/cargo_test" |
    sed -u '/^test .* \.\.\. ignored/d' | tee -a "$state/results" | sed -u '/^test .* \.\.\. ok$/d; /^$/d'

  # Without the feature `testing`, Cargo would silently omit the simulation and tests/redlock.
  grep -q '^test simulation::.* ok$' "$state/cargo_test"
}

# ---- Steps of --all

step_servers() {
  local required=("/usr/lib/postgresql/*/bin/initdb=postgresql" /usr/sbin/pgbouncer=pgbouncer make=make pgrep=procps
    /usr/bin/python3=python3 "/usr/lib/python3*/ensurepip/__init__.py=python3-venv")
  local optional=(chromium=chromium promtool=prometheus go=golang-go node=nodejs strace=strace shellcheck=shellcheck jq=jq
    faketime=faketime /usr/sbin/nft=nftables ip=iproute2 bwrap=bubblewrap
    /usr/lib/python3/dist-packages/redis/__init__.py=python3-redis)

  # What may fail here shows up as skipped tests.
  .ci/install "${required[@]}" "${optional[@]}" || .ci/install "${required[@]}"
  crates/python/dev setup
  tests/servers/install || true
  tests/interop/install python || true
}

step_build() {
  .ci/tool cargo-nextest
  cargo metadata --format-version 1 --all-features >"$state/cargo.json"
  cargo nextest list "${all[@]}" "${test_targets[@]}" --list-type binaries-only --message-format json >"$state/binaries.json"
}

# Each name in a nextest filter must match, or a renamed test would drop out of the filter unnoticed.
step_filters() {
  nextest list --run-ignored all --message-format human | sed -n 's/^  *//p' >"$state/tests"
  grep -ohP 'test\(/?\K[\w^:|]+(?=/?\))' .ci/check/steps.sh .config/nextest.toml | tr '|' '\n' | while read -r pattern; do
    grep -q "$pattern" "$state/tests" || { echo "no test matches $pattern" >&2; exit 1; }
  done
}

step_format() {
  cargo fmt --all --check
  cargo fmt "${benches[@]}" --check
  cargo fmt "${axum[@]}" --check
}
step_clippy() { cargo clippy "${all[@]}" --all-targets -- -D warnings; }
# Selecting an example unifies features as in `clippy`, so that its dependencies are reused.
step_rustdoc() { RUSTDOCFLAGS="-D warnings" cargo doc "${all[@]}" --no-deps --lib --example run; }
step_doctests() { cargo_test --quiet "${all[@]}" --doc; }
ordinary_tests() { echo "not $(marked "${long[@]}") & not test(/^simulation::/)"; }
step_marked_tests() { run_tests "$(ordinary_tests)" only; }
# With and without marks, under nextest.
step_tests() { run_tests "$(ordinary_tests)"; }
step_client_simulation() { cargo_test "${histories[@]}" simulation::; }

step_python_lints() { crates/python/dev lint; }

# Two workers, so that the Celery example overlaps with the other tests.
python_tests() {
  crates/python/dev test --color no -rfEs --numprocesses 2 --dist worksteal -m "$1" 2>&1 | tee -a "$state/results"
}
step_python() { python_tests 'not wide'; }

step_shellcheck() {
  .ci/install shellcheck=shellcheck || { skip shellcheck; return; }
  shellcheck --external-sources check .ci/check/* .ci/run .ci/tool tests/platforms/{run,debian} tests/compatibility/{release,compare} \
    crates/playground/build crates/python/dev crates/python/dist examples/celery/run
  shellcheck docker/kubernetes/scripts/* tests/kubernetes/run tests/kubernetes/machines/{install,control-plane,node}
}

on_newer_servers() {
  local server status=0
  for server in redis-8 valkey-9; do
    is_installed "$server" || { skip "tests_on_$server"; continue; }
    QUORUMLOCK_TEST_SERVER=$server run_tests "$1" || status=1
  done
  return "$status"
}

# Scripts that the conformance suite does not cover. `all_on_newer_servers` runs every test there.
step_newer_servers() { on_newer_servers 'binary(redlock) & test(/guarded::|all_or_none::/)'; }

# The protocol core, which must have no dependencies, and the command without its optional parts.
step_minimal_features() {
  cargo tree --quiet -p quorumlock --no-default-features --edges normal --prefix none >"$state/tree"
  if grep -v '^quorumlock ' "$state/tree"; then
    echo "the library depends on the above without default features" >&2
    return 1
  fi
  cargo clippy -p quorumlock --no-default-features -- -D warnings
  cargo clippy -p quorumlock-cli --no-default-features -- -D warnings
}

# Any warning is an error, but for these: tests and an example are left out on purpose, there is no
# public URL, and a package on its own lacks the other members and their TOML parser, which the profiles name.
package() {
  cargo package --workspace --exclude quorumlock-python --exclude quorumlock-playground --allow-dirty "$@" 2>&1 | tee "$state/packages"
  ! grep '^warning' "$state/packages" | grep -vE '^warning: (ignoring (test|example .payment.) |manifest has no documentation, homepage|profile package spec .(quorumlock-|toml_))'
}
step_packages() { package --no-verify; }

containers() {
  local status=0
  docker/test "$1" || status=$?
  if [ "$status" = 77 ]; then skip containers; else return "$status"; fi
}
step_containers() { containers "${CARGO_TARGET_DIR:-target}/debug/quorumlock"; }

kubernetes() {
  local status=0
  [ -s "$state/binaries.json" ] || step_build
  tests/kubernetes/run "$1" "${CARGO_TARGET_DIR:-target}/debug/quorumlock" 2>&1 | tee -a "$state/results" || status=$?
  if [ "$status" = 77 ]; then skip "kubernetes_$1"; else return "$status"; fi
}
step_kubernetes() { kubernetes scripts; }
step_control_plane() { kubernetes control-plane; }

# ---- Steps of --long

# The workflow runs each part as a job of its own.
parts=(
  'matrices: other_libraries wide_servers interop wide_tests wide_python newest_python delayed_master'
  'servers: all_on_newer_servers oldest_server other_postgres soak'
  'releases: last_release public_api release_binary same_stories'
  'laboratory: simulations searches playground'
  'random: client_search wide_properties fuzzing'
  'mutations: planted_mutations'
  'speed: rust_benchmarks python_benchmarks rslock_report_card'
  'packaging: no_crypto_provider book python_installs image each_feature verified_packages dependencies'
  'platforms: workflows platforms arm64'
  'newcomer: debian'
  'kubernetes: control_plane'
)
read -ra long <<<"${parts[*]#*:}"
steps_of() { printf '%s\n' "${parts[@]}" | awk -F : -v part="$1" '$1 == part { print $2 }'; }

step_other_libraries() { tests/interop/install || true; }
# Must precede the first step that runs tests, which finds out what is installed.
step_wide_servers() { .ci/install /usr/sbin/pgpool=pgpool2 || true; }
step_interop() { run_tests 'binary(interop)'; }
step_simulations() { cargo_test "${lab[@]}"; }
step_wide_tests() { run_tests "$(marked wide_tests)"; }
step_wide_python() {
  .ci/install uwsgi_python3=uwsgi-plugin-python3 || true
  # Unlike mariadb-server, these packages have no service and no data folder.
  .ci/install /usr/sbin/mariadbd=mariadb-server-core my_print_defaults=mariadb-client-core
  cargo clippy --locked "${axum[@]}" --target-dir target/applications -- -D warnings
  python_tests wide
}
step_newest_python() {
  has micromamba || { skip newest_python; return; }
  QUORUMLOCK_TEST_PYTHON=newest python_tests 'not wide'
}
# Slow tests that start no server.
simulated='test(/^playground::|^scenario_search::/)'
step_all_on_newer_servers() {
  # `wide_tests` grades other clients; here, ours and the example are enough.
  on_newer_servers "binary(/^(redlock|cli)$/) & not $simulated & not $(marked release_binary) & not test(/gets_its_published_grades|variants::each_/)"
}
# Without the tests whose setup needs a later version.
step_oldest_server() {
  is_installed redis-6 || { skip tests_on_redis-6; return; }
  QUORUMLOCK_TEST_SERVER=redis-6 run_tests 'binary(redlock) & not test(/acl|snapshot|an_error_in_the_middle/)
    & test(/guarded::|restarts::quarantine::|restarts::presence::|restarts::put_back::|restarts::failover::|restarts::repair::|restarts::bounded::|all_or_none::|^kinds::|^holders::|fair::|handshake::/)'
}
# The quarantine rests on statistics and recovery functions that differ between versions.
step_other_postgres() {
  has micromamba || { skip other_postgres; return; }
  # Under root, the server runs as another user, who may not be able to enter the working tree.
  programs=$(mktemp -d)
  trap 'rm -rf "$programs"' EXIT
  chmod 755 "$programs"

  local version
  for version in 13 18; do
    micromamba create --quiet --yes --prefix "$programs/$version" --override-channels --channel conda-forge "postgresql=$version"
    QUORUMLOCK_POSTGRES=$programs/$version/bin run_tests 'binary(postgres) & test(/^checks::|^promotion::|^restarts::|^stamps::/)'
  done

  # Not `run_tests`, which judges the marks by the default server, and so may skip these.
  QUORUMLOCK_POSTGRES=$programs/18/bin nextest run --run-ignored all --status-level pass \
    -E 'binary(postgres) & test(/^login_triggers::|^poolers::a_pooler/)' 2>&1 | tee -a "$state/results"
}
step_no_crypto_provider() {
  local built=${CARGO_TARGET_DIR:-target}/debug dependencies
  cargo build -p quorumlock --lib --features tls,postgres
  dependencies=("$built"/build/*/*/out)
  rustc --edition 2024 --extern "quorumlock=$built/libquorumlock.rlib" "${dependencies[@]/#/-Ldependency=}" -o "$state/program" tests/servers/no_provider.rs
  "$state/program"
}
step_delayed_master() {
  # `study client` sets its own delays.
  QUORUMLOCK_TEST_DELAY_MS=15 run_tests "binary(/^(redlock|telemetry|interop|cli)$/) & not $simulated & not $(marked release_binary) & not test(/^study_client::/)"
}
step_last_release() {
  tests/compatibility/last_release.py | tee "$state/last_release"
  sed -n '/runs in --long/d; s/^| skipped: \([^ ]*\) .*/\1/p' "$state/last_release" >>"$state/skipped"
}
step_same_stories() { tests/compatibility/compare; }
step_public_api() { tests/compatibility/release api; }
step_soak() { cargo run --release -- study soak --for 20m --seed "$(date +%j)"; }
step_planted_mutations() { cargo_test "${all[@]}" --test repository -- --ignored; }
step_image() { containers --compile; }
step_verified_packages() {
  local version
  version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
  package
  tests/repository/guide_builds.py "${CARGO_TARGET_DIR:-target}/package/quorumlock-$version"
}
step_python_installs() { crates/python/dev installs; }

step_platforms() { tests/platforms/run 2>&1 | tee -a "$state/results"; }
step_arm64() { tests/platforms/run arm64 2>&1 | tee -a "$state/results"; }
# The prefix tells its summaries from that of this run.
step_debian() { tests/platforms/debian 2>&1 | sed -u 's/^/| /'; }

step_workflows() {
  .ci/tool actionlint || { skip workflows; return; }
  actionlint
}

step_release_binary() {
  tests/compatibility/release binary
  run_tests "$(marked release_binary)"
}

step_book() {
  .ci/tool mdbook
  mdbook build docs
  # Without its feature `search`, mdBook leaves the index out silently.
  ls docs/book/searchindex*.js
}

# The crate is empty on other targets, so `clippy` does not see it.
step_playground() {
  crates/playground/build
  cargo clippy -p quorumlock-playground --target wasm32-unknown-unknown --target-dir target/playground/cargo -- -D warnings
  run_tests "$(marked playground)"
}

step_searches() {
  local name quorumlock=${CARGO_TARGET_DIR:-target}/release/quorumlock
  cargo build --release
  "$quorumlock" study search --seeds 10000000
  "$quorumlock" study kinds
  for name in births counters fenced; do "$quorumlock" study search --world "$name"; done
  for name in lock-two-extensions lock-two-restarts fences-retry-late; do "$quorumlock" study exhaust "$name"; done
  cargo_test "${lab[@]}" -- --ignored
}

# Other seeds each day.
step_client_search() {
  local first=$((20000 * ($(date +%s) / 86400)))
  QUORUMLOCK_SEEDS=$first..$((first + 20000)) cargo_test "${histories[@]}" _pass_every_check -- --nocapture
}

step_rust_benchmarks() {
  cargo clippy --locked "${benches[@]}" -- -D warnings
  cargo run --release "${benches[@]}" -- --check
}
step_python_benchmarks() { crates/python/dev bench --check; }
step_rslock_report_card() {
  cargo build --release "${benches[@]}" --bin rslock-driver
  cargo run --release -- study client -- "${CARGO_TARGET_DIR:-benches/rust/target}/release/rslock-driver"
}

step_wide_properties() {
  local packages=(--release -p quorumlock -p quorumlock-cli)
  PROPTEST_CASES=200000 cargo_test "${packages[@]}" --lib --bins -- proptests:: fuzz::
  PROPTEST_CASES=100000 cargo_test "${packages[@]}" --test properties
}

# A workspace build unifies features, which hides one that a manifest forgot.
step_each_feature() {
  local manifest feature
  cargo clippy -p quorumlock -- -D warnings
  for manifest in crates/*/Cargo.toml; do cargo clippy --manifest-path "$manifest" -- -D warnings; done
  sed -n '/^\[features\]/,/^$/s/^\([a-z]*\) = .*/\1/p' Cargo.toml | while read -r feature; do
    cargo check --quiet -p quorumlock --lib --no-default-features --features "$feature"
  done
  cargo_test -p quorumlock-cli --no-default-features --test cli reports_the_missing_feature
}

# Two minutes for each target.
step_fuzzing() {
  local target targets
  .ci/tool cargo-fuzz
  targets=$(cargo fuzz list)
  for target in $targets; do cargo fuzz run -s none "$target" -- -dict=fuzz/urls.dict -max_total_time=120 -timeout=20; done
}

step_dependencies() {
  .ci/tool cargo-deny
  cargo deny --all-features check bans licenses sources
  cargo deny fetch db || { skip advisories; return; }
  cargo deny --all-features check --disable-fetch advisories
}
