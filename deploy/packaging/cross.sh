# Functions that install the tools for builds for other platforms in ~/.cache, and put them on the PATH.

cache=${XDG_CACHE_HOME:-$HOME/.cache}

# zig compiles C and links for all targets, also for old versions of glibc.
use_zig() {
    local tools=$cache/stanchion-tools wanted=(cargo-zigbuild==0.24.1 ziglang==0.17.1)
    if [ "$(cat "$tools/wanted" 2>/dev/null)" != "${wanted[*]}" ]; then
        python3 -m venv "$tools"
        "$tools/bin/pip" install --quiet "${wanted[@]}"
        echo "${wanted[*]}" >"$tools/wanted"
    fi
    PATH=$tools/bin:$PATH
}

# The oldest supported Rust with the standard libraries of all targets, from conda-forge or else from rustup.
use_cross_rust() {
    local targets=({aarch64,x86_64}-unknown-linux-gnu aarch64-apple-darwin x86_64-pc-windows-msvc wasm32-unknown-unknown)
    local rust=$cache/stanchion-cross/rust version packages
    version=$(sed -n 's/^rust-version = "\(.*\)"/\1.0/p' Cargo.toml)
    if ! command -v micromamba >/dev/null; then
        rustup toolchain install --no-self-update --profile minimal "${targets[@]/#/--target=}" "$version"
        export RUSTUP_TOOLCHAIN=$version
        return
    fi
    packages=(rust "${targets[@]/#/rust-std-}")
    packages=("${packages[@]/%/=$version}")
    if [ "$(cat "$rust/wanted" 2>/dev/null)" != "${packages[*]}" ]; then
        rm -rf "$rust"
        micromamba create --quiet --yes --prefix "$rust" --channel conda-forge "${packages[@]}"
        echo "${packages[*]}" >"$rust/wanted"
    fi
    PATH=$rust/bin:$PATH
}
