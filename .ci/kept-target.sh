# kept_target NAME: prints a directory for cargo's outputs outside the clone, where compiled dependencies stay for the next run.
kept_target() {
    local dir=${XDG_CACHE_HOME:-$HOME/.cache}/stanchion-$1/target
    mkdir -p "$dir"
    # Cargo compares times, so it would take the outputs of another clone for those of this one.
    if [ "$(cat "$dir/clone" 2>/dev/null)" != "$PWD" ]; then
        find "$dir" -path '*/.fingerprint/*' -name 'stanchion-*' -prune -exec rm -r {} +
        echo "$PWD" >"$dir/clone"
    fi
    echo "$dir"
}
