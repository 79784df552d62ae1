# The chores of the checkout. `just` lists them. Only `fix` changes files.

set shell := ["bash", "-euo", "pipefail", "-c"]

# Programs of the test bed come before whatever else the machine has (tests/bed/install).
export PATH := `tests/bed/install --print-path` + ":" + env("PATH")

[private]
default:
    @just --list --unsorted

# Formatting, lints and documentation, without changing anything.
check:
    tests/bed/install ruff mypy python-sdk protoc
    ruff check .
    ruff format --check .
    mypy --strict deploy/release.py
    sdk/python/tools/check
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --locked -- -D warnings
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --document-private-items --locked

# Everything that CI runs.
test:
    ./test

# Format, and apply what clippy can mend by itself.
fix:
    tests/bed/install ruff protoc
    ruff check --fix .
    ruff format .
    sdk/python/tools/unasync.py
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# All tests of hubs under faults, once for each seed, with their figures. FLUVIAL_KILLS=N for more of each fault.
faults *SEEDS:
    tests/bed/install tests
    cargo run -p fluvial-tests --bin faults -- {{SEEDS}}

# Licences, bans, sources and, unlike CI, known vulnerabilities (needs the network).
deny:
    tests/bed/install cargo-deny
    cargo deny --workspace --locked check

# The main job end to end on real input.
demo *ARGS:
    cargo run --profile quick -- demo {{ARGS}}

# What users install, into target/release-files: an archive, a wheel, an image, the chart. `--program FILE` packs that one.
release *ARGS:
    deploy/release.py {{ARGS}}

# One parser with inputs that nobody meant, for longer than the tests do: a test of tests/tests/fuzz.rs.
fuzz TARGET SECONDS='600':
    FLUVIAL_FUZZ_SECONDS={{SECONDS}} cargo test --release --locked -p fluvial-tests --test system -- --exact --nocapture fuzz::{{TARGET}}

# A real Kubernetes cluster with a real node, joined to a hub, until Ctrl-C (docs/kubernetes.md). Needs root.
cluster:
    tests/bed/install kubernetes
    cargo build --locked -p fluvial -p fluvial-tests --bin fluvial --bin cluster
    target/debug/cluster

# Install what the benchmarks of an area compare with; of all, if none is given.
bench-setup AREA='all':
    case {{AREA}} in hub) tests/bed/install etcd etcdctl ;; fleet) ;; python) tests/bed/install minio python-sdk ;; bind|place) tests/bed/install kubernetes ;; *) tests/bed/install benches ;; esac

# Measure one area against its peers: hub, fleet, catalog, mount, engines, transfer, backup, bind, place or python. BENCH_SIZE=small|full
bench AREA: (bench-setup AREA)
    if [[ {{AREA}} == python ]]; then \
      cargo build --release --locked -p fluvial; \
      FLUVIAL_BIN=${CARGO_TARGET_DIR:-target}/release/fluvial PYTHONPATH=sdk/python/src python-sdk sdk/python/tests/bench.py; \
    else cargo run --release -p fluvial-tests --bin bench -- {{AREA}}; fi

# Simulate hubs and agents: seeds to run again, `--minutes 30` for fresh ones, `SEED --trace` for the whole story.
simulate *ARGS:
    cargo run --profile simulation -p fluvial-simulation --bin simulate -- {{ARGS}}

# Switch each known bug on in the simulation and prove that it is found.
simulate-bugs *ARGS:
    cargo run --profile simulation -p fluvial-simulation --bin simulate -- bugs {{ARGS}}

# So many members with one hub and with three: their memory, a change to all, all hubs killed, a tenth that flaps.
fleet N="10000" *ARGS:
    cargo run --release -p fluvial-tests --bin bench -- fleet {{N}} {{ARGS}}
