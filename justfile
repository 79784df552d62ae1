# Development tasks. `just` lists them. Only `fix` changes files.

set shell := ["bash", "-euo", "pipefail", "-c"]

# Programs of the test bed come first on PATH (tests/bed/install).
export PATH := `tests/bed/install --print-path` + ":" + env("PATH")

[private]
default:
    @just --list --unsorted

# Formatting, lints and documentation, without changing anything.
check:
    ./test --check
    tests/bed/install build
    cargo clippy --workspace --all-targets --all-features --locked -- -D warnings
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --all-features --no-deps --document-private-items --locked

# The short run, or these suites: `just test --list` prints them.
test *ARGS:
    ./test {{ARGS}}

# Format, and apply the linters' automatic fixes.
fix:
    tests/bed/install ruff build
    ruff check --fix .
    ruff format .
    sdk/python/tools/unasync.py
    ui/run fix
    cargo clippy --workspace --all-targets --all-features --fix --allow-dirty --allow-staged
    cargo fmt --all

# Run the hub fault injection tests once per seed, and tabulate the results. FLUVIAL_KILLS=N for more of each fault.
faults *SEEDS:
    tests/bed/install build kubectl network
    cargo run -p fluvial-tests --features programs --bin faults -- {{SEEDS}}

# Look for lost data with seeded sequences of commands: give seeds to replay, or `--minutes 60` for fresh ones. Tests $FLUVIAL_BIN if set.
sequences *ARGS:
    tests/bed/install minio rsync python-boto3
    [[ -n ${FLUVIAL_BIN:-} ]] || cargo build --locked -p fluvial
    FLUVIAL_BIN=${FLUVIAL_BIN:-${CARGO_TARGET_DIR:-target}/debug/fluvial} python-boto3 -m tests.sequences {{ARGS}}

# Upgrade a fleet of commit 9ee17eff (or `--from COMMIT`) to this checkout under load. Builds both. Needs root.
upgrade *ARGS:
    tests/upgrade.py {{ARGS}}

# Count the listings, store writes and block files of followers over time. Tests $FLUVIAL_BIN if set.
follower-costs *ARGS:
    tests/bed/install minio kubectl
    [[ -n ${FLUVIAL_BIN:-} ]] || cargo build --locked -p fluvial
    FLUVIAL_BIN=${FLUVIAL_BIN:-${CARGO_TARGET_DIR:-target}/debug/fluvial} python3 tests/follower_costs.py {{ARGS}}

# Licences, bans, sources and, unlike CI, known vulnerabilities (needs the network).
deny:
    tests/bed/install cargo-deny
    cargo deny --workspace --locked check

# Run the demo.
demo *ARGS:
    cargo run -- demo {{ARGS}}

# Take the manual's pictures of the web page, on a new sample fleet. Needs root for the fleet's jobs.
pictures:
    cargo build --locked -p fluvial
    FLUVIAL_BIN=${CARGO_TARGET_DIR:-target}/debug/fluvial ui/run pictures

# Build the archive, wheel, image and chart into target/release-files. `--program FILE` packs an existing binary.
release *ARGS: (release-dependencies 'restore') && (release-dependencies 'save')
    deploy/release.py {{ARGS}}

[private]
release-dependencies ACTION:
    tests/dependency-cache {{ACTION}} release

# Fuzz one parser for longer than CI does. TARGET is a test in tests/tests/project/fuzz.rs.
fuzz TARGET SECONDS='600':
    FLUVIAL_FUZZ_SECONDS={{SECONDS}} cargo test --release --locked -p fluvial-tests --test system -- --exact --nocapture project::fuzz::{{TARGET}}

# A real Kubernetes cluster with a real node, joined to a hub, until Ctrl-C (docs/guides/kubernetes.md). Needs root.
cluster:
    tests/bed/install kubernetes
    cargo build --locked -p fluvial -p fluvial-tests --features fluvial-tests/programs --bin fluvial --bin cluster
    target/debug/cluster

# Install the peers for one area's benchmarks, or for all. CI=true adds PyTorch.
bench-setup AREA='all':
    case {{AREA}} in hub) tests/bed/install etcd etcdctl ;; fleet) ;; catalog) tests/bed/install benches python-sdk ;; python) tests/bed/install minio python-sdk ;; reads) CI=true tests/bed/install rclone juicefs fuse3 python-sdk ;; pool) tests/bed/install kubectl fuse3 ;; model) tests/bed/install kubectl fuse3 rclone ;; bind|place) tests/bed/install kubernetes kwok ;; *) tests/bed/install benches ;; esac

# Measure one area against its peers: hub, fleet, catalog, mount, reads, pool, model, engines, transfer, wan, backup, bind, place or python. BENCH_SIZE=small|full
bench AREA *ARGS: (bench-setup AREA) (release-dependencies 'restore') && (release-dependencies 'save')
    if [[ {{AREA}} == python ]]; then \
      cargo build --release --locked -p fluvial; \
      FLUVIAL_BIN=${CARGO_TARGET_DIR:-target}/release/fluvial PYTHONPATH=sdk/python/src python-sdk sdk/python/tests/bench.py; \
    else cargo run --release -p fluvial-tests --features programs --bin bench -- {{AREA}} {{ARGS}}; fi

# Keep this checkout's build as the one that `just experiment` compares with.
baseline: (experiment-build 'baseline')

# Measure what the changes since `just baseline` have gained: both builds run a benchmark in turn, five times each.
experiment AREA *ARGS: (bench-setup AREA) (experiment-build 'changed')
    cd ${CARGO_TARGET_DIR:-target} && changed/bench alternate baseline changed -- {{AREA}} {{ARGS}}

[private]
experiment-build NAME: (release-dependencies 'restore') && (release-dependencies 'save')
    tests/bed/install build
    cargo build --release --config .cargo/experiment.toml --locked -p fluvial -p fluvial-tests --features fluvial-tests/programs --bin fluvial --bin bench
    cd ${CARGO_TARGET_DIR:-target} && install -D --target-directory {{NAME}} release/fluvial release/bench

# Simulate hubs and agents: give seeds to replay, `--minutes 30` for random ones, or `SEED --trace` for a full trace.
simulate *ARGS:
    cargo run --profile simulation -p fluvial-simulation --bin simulate -- {{ARGS}}

# Switch each known bug on in the simulation and prove that it is found.
simulate-bugs *ARGS:
    cargo run --profile simulation -p fluvial-simulation --bin simulate -- bugs {{ARGS}}

# Benchmark N members on one hub and on three: memory, change propagation, a full restart and flapping members.
fleet N="10000" *ARGS: (release-dependencies 'restore') && (release-dependencies 'save')
    cargo run --release -p fluvial-tests --features programs --bin bench -- fleet {{N}} --only members {{ARGS}}
