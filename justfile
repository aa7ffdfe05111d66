# The chores of the project. Each recipe calls a script that also works without `just`.

# List the chores.
default:
    @{{ just_executable() }} --list --unsorted

# Run the tests of all crates, or those whose names match.
test *names:
    cargo test --workspace {{ names }}

# Run the checks for a merge, `--all` steps, or the named ones. `just ci --list` shows them.
ci *steps:
    .ci/run {{ steps }}

# Compare with real etcd releases and clients, without sampling: all judges, or the named ones.
conformance *judges:
    tests/conformance/run {{ judges }}

# Compile for the other platforms and test them under qemu-user, without sampling: all parts, or the named ones.
platforms *parts:
    .ci/platforms {{ parts }}

# Run the random tests for a longer time, as in `just soak -m 10 simulator`.
soak *arguments:
    ./soak {{ arguments }}

# Fuzz all parsers, or the named targets.
fuzz *arguments:
    fuzz/run {{ arguments }}

# Run the benchmarks of the engines, or those whose names match.
bench *filter:
    bench/all {{ filter }}

# Compare with etcd, and write docs/performance.md and its chart. It takes six minutes on an idle machine.
report:
    bench/report

# Make the picture of the console in docs/console.png. It takes five minutes.
screenshot:
    cargo build --release
    features/console/screenshot

# Build the program, its packages and the image in target/dist/.
dist *what:
    ./dist {{ what }}
