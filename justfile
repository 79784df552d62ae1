# Development tasks. `just` lists them. Only `fix` changes files.

set shell := ["bash", "-euo", "pipefail", "-c"]

# Programs of the test bed come first on PATH (tests/bed/install).
export PATH := `tests/bed/install --print-path` + ":" + env("PATH")

[private]
default:
    @just --list --unsorted

# Formatting, lints and documentation, without changing anything.
check:
    tests/bed/install ruff mypy python-sdk protoc
    ruff check .
    ruff format --check .
    mypy --strict deploy/release.py tests/follower_costs.py tests/table_readers.py tests/upgrade.py tests/sequences
    sdk/python/tools/check
    ui/run check
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --locked -- -D warnings
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --document-private-items --locked

# Everything that CI runs.
test:
    ./test

# Format, and apply the linters' automatic fixes.
fix:
    tests/bed/install ruff protoc
    ruff check --fix .
    ruff format .
    sdk/python/tools/unasync.py
    ui/run fix
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# Run the hub fault injection tests once per seed, and tabulate the results. FLUVIAL_KILLS=N for more of each fault.
faults *SEEDS:
    tests/bed/install tests
    cargo run -p fluvial-tests --bin faults -- {{SEEDS}}

# Look for lost data with seeded sequences of commands: give seeds to replay, or `--minutes 60` for fresh ones. Tests $FLUVIAL_BIN if set.
sequences *ARGS:
    tests/bed/install minio
    [[ -n ${FLUVIAL_BIN:-} ]] || cargo build --locked -p fluvial
    FLUVIAL_BIN=${FLUVIAL_BIN:-${CARGO_TARGET_DIR:-target}/debug/fluvial} PYTHONPATH=tests python3 -m sequences {{ARGS}}

# Upgrade a fleet of commit 6b5c7dcb (or `--from COMMIT`) to this checkout under load. Builds both. Needs root.
upgrade *ARGS:
    tests/upgrade.py {{ARGS}}

# Spark and DuckDB on an agent's S3 endpoint. CI leaves them out because they download over 1 GB. Needs micromamba.
s3-clients:
    tests/bed/install python-sdk duckdb spark
    cargo build --locked -p fluvial
    FLUVIAL_BIN=${CARGO_TARGET_DIR:-target}/debug/fluvial PYTHONPATH=sdk/python/src \
      python-sdk -m pytest -p no:cacheprovider -m '' sdk/python/tests/test_s3_clients.py

# Count the listings, store writes and block files of followers over time. Tests $FLUVIAL_BIN if set.
follower-costs *ARGS:
    tests/bed/install minio kubectl
    [[ -n ${FLUVIAL_BIN:-} ]] || cargo build --locked -p fluvial
    FLUVIAL_BIN=${FLUVIAL_BIN:-${CARGO_TARGET_DIR:-target}/debug/fluvial} python3 tests/follower_costs.py {{ARGS}}

# Delta Lake, Iceberg and Lance read a mirror of tables that they write. CI leaves out their downloads. Tests $FLUVIAL_BIN if set.
table-readers *ARGS:
    tests/bed/install minio
    python3 -m venv ${CARGO_TARGET_DIR:-target}/table-readers
    ${CARGO_TARGET_DIR:-target}/table-readers/bin/pip install --quiet \
      deltalake==1.7.0 'pyiceberg[sql-sqlite]==0.12.0' pylance==15.0.0 pyarrow==27.0.0
    [[ -n ${FLUVIAL_BIN:-} ]] || cargo build --locked -p fluvial
    FLUVIAL_BIN=${FLUVIAL_BIN:-${CARGO_TARGET_DIR:-target}/debug/fluvial} \
      ${CARGO_TARGET_DIR:-target}/table-readers/bin/python tests/table_readers.py {{ARGS}}

# OpenTofu and Flux's library against a hub. CI leaves them out because of their downloads and a Go build. Needs micromamba.
gitops:
    tests/bed/install kubectl tofu terraform-provider-kubernetes flux-apply
    cargo build --locked --workspace --bin fluvial --test gitops-tools
    cargo test --locked --workspace --test gitops-tools

# The admission check and the dispatcher with Kueue's real controller in three clusters. CI leaves out its Go build. Needs root.
kueue:
    tests/bed/install kubernetes minio helm cargo-nextest kueue
    cargo nextest run --workspace --locked --ignore-default-filter kubernetes_kueue::controller::

# The contract of storage backends on SeaweedFS and Garage. CI leaves it out. Needs micromamba.
s3-servers:
    tests/bed/install cargo-nextest weed garage
    cargo nextest run --workspace --locked --ignore-default-filter contract::runs::s3_servers::

# Licences, bans, sources and, unlike CI, known vulnerabilities (needs the network).
deny:
    tests/bed/install cargo-deny
    cargo deny --workspace --locked check

# Run the demo.
demo *ARGS:
    cargo run --profile quick -- demo {{ARGS}}

# Take the manual's pictures of the web page, on a new sample fleet. Needs root for the fleet's jobs.
pictures:
    cargo build --locked -p fluvial
    FLUVIAL_BIN=${CARGO_TARGET_DIR:-target}/debug/fluvial ui/run pictures

# Build the archive, wheel, image and chart into target/release-files. `--program FILE` packs an existing binary.
release *ARGS:
    deploy/release.py {{ARGS}}

# Fuzz one parser for longer than CI does. TARGET is a test in tests/tests/fuzz.rs.
fuzz TARGET SECONDS='600':
    FLUVIAL_FUZZ_SECONDS={{SECONDS}} cargo test --release --locked -p fluvial-tests --test system -- --exact --nocapture fuzz::{{TARGET}}

# A real Kubernetes cluster with a real node, joined to a hub, until Ctrl-C (docs/guides/kubernetes.md). Needs root.
cluster:
    tests/bed/install kubernetes
    cargo build --locked -p fluvial -p fluvial-tests --bin fluvial --bin cluster
    target/debug/cluster

# Install the peers for one area's benchmarks, or for all.
bench-setup AREA='all':
    case {{AREA}} in hub) tests/bed/install etcd etcdctl ;; fleet) ;; catalog) tests/bed/install benches python-sdk ;; python) tests/bed/install minio python-sdk ;; bind|place) tests/bed/install kubernetes ;; *) tests/bed/install benches ;; esac

# Measure one area against its peers: hub, fleet, catalog, mount, engines, transfer, wan, backup, bind, place or python. BENCH_SIZE=small|full
bench AREA *ARGS: (bench-setup AREA)
    if [[ {{AREA}} == python ]]; then \
      cargo build --release --locked -p fluvial; \
      FLUVIAL_BIN=${CARGO_TARGET_DIR:-target}/release/fluvial PYTHONPATH=sdk/python/src python-sdk sdk/python/tests/bench.py; \
    else cargo run --release -p fluvial-tests --bin bench -- {{AREA}} {{ARGS}}; fi

# Simulate hubs and agents: give seeds to replay, `--minutes 30` for random ones, or `SEED --trace` for a full trace.
simulate *ARGS:
    cargo run --profile simulation -p fluvial-simulation --bin simulate -- {{ARGS}}

# Switch each known bug on in the simulation and prove that it is found.
simulate-bugs *ARGS:
    cargo run --profile simulation -p fluvial-simulation --bin simulate -- bugs {{ARGS}}

# Benchmark N members on one hub and on three: memory, change propagation, a full restart and flapping members.
fleet N="10000" *ARGS:
    cargo run --release -p fluvial-tests --bin bench -- fleet {{N}} --only members {{ARGS}}
