# shellcheck shell=bash
# The cache that all of a user's checkouts share. It contains only third-party code, so it can't affect which version of
# Curfew a check tests. An entry is a directory that is named after its inputs.

cache="$(realpath -m "${XDG_CACHE_HOME:-$HOME/.cache}")/curfew-checks"
readonly cache cache_unused_days_max=14

# Prints the path of an entry. Arguments: its name, then everything that determines its contents.
cache_entry() {
    printf '%s/%s.%s\n' "$cache" "$1" "$(printf '%s\n' "$(uname -m)" "${@:2}" | sha256sum | cut -c 1-16)"
}

# Runs a command while no other process uses the entries of the same name. Arguments: an entry, then the command.
with_cache_lock() (
    mkdir -p "$cache/.locks"
    local name="${1##*/}"
    exec 9>"$cache/.locks/${name%.*}"
    flock 9
    "${@:2}" 9>&-
)

# Creates an entry unless it is complete, and marks it as used. Arguments: the entry, then a command and its arguments.
# The command receives the entry as an additional first argument.
fill_cache_entry() {
    once complete "$1" "$2" "$1" "${@:3}"
    touch "$1"
}

remove_if_unused() {
    [[ ! -d "$1" || -z "$(find "$1" -maxdepth 0 -mtime "+$cache_unused_days_max")" ]] || uninstall "$1"
}

prune_cache() {
    local entry
    for entry in "$cache"/*.*; do
        [[ ! -d "$entry" ]] || with_cache_lock "$entry" remove_if_unused "$entry"
    done
}

# Installs a tool in the cache and links target/NAME to it. Arguments: NAME, any inputs that the command doesn't show,
# and a command as for `fill_cache_entry`.
cached_tool() {
    local entry
    entry="$(cache_entry "$@" "$(declare -f "$3")")"
    with_cache_lock "$entry" fill_cache_entry "$entry" "${@:3}"
    [[ "$(readlink "target/$1")" != "$entry" ]] || return 0
    mkdir -p target
    rm -rf "target/$1"
    ln -s "$entry" "target/$1"
}
