name: Tools
description: Installs the tools that the scripts of the project do not install, and restores those that they keep

runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version-file: tests/conformance/go.mod
        cache-dependency-path: tests/conformance/go.sum
    # The judges `settings` and `chart` take kubeadm, Helm and Kubernetes from conda-forge.
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - uses: actions/cache@v5
      with:
        path: /var/cache/ci/stanchion-*
        key: ${{ github.job }}-${{ hashFiles('Cargo.toml', 'Cargo.lock', 'tests/conformance/setup', 'tests/conformance/go.sum') }}
    - run: git config --global --add safe.directory "$PWD"
      shell: bash
