# The chores of the project. The commands of the recipes also work without `just`.

set positional-arguments

# List the chores.
default:
    @{{ just_executable() }} --list --unsorted

# Check a change of one crate, as in `just crate wal`. Builds only what it needs.
crate *arguments:
    .ci/crate "$@"

# Run the tests of all crates. Arguments go to cargo, as in `just test lease -- --nocapture`.
test *arguments:
    cargo test --workspace "$@"

# Run the checks for a merge, `--all` steps, or the named ones. `just ci --list` shows them.
ci *steps:
    .ci/run "$@"

# Compare with real etcd releases and clients, without sampling: all judges, or the named ones.
conformance *judges:
    tests/conformance/run "$@"

# Compile for the other platforms and test them under qemu-user, without sampling: all parts, or the named ones.
platforms *parts:
    .ci/platforms "$@"

# Run the random tests for a longer time, as in `just soak -m 10 simulator`.
soak *arguments:
    ./soak "$@"

# Fuzz all parsers, or the named targets.
fuzz *arguments:
    fuzz/run "$@"

# Run the benchmarks of the engines, or those whose names match.
bench *filter:
    bench/all "$@"

# Compare with etcd, and write docs/performance.md and its chart. It takes 15 minutes on an idle machine.
report *arguments:
    bench/report "$@"

# Build the manual and the API documentation as a site in target/site/.
site *arguments:
    docs/site "$@"

# Make the picture of the console in docs/console.png. It takes five minutes.
screenshot:
    cargo build --release
    features/console/screenshot

# Build the program, its packages and the image in target/dist/.
dist *what:
    ./dist "$@"
