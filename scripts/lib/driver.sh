# shellcheck shell=bash
# Shared by the benchmarks and the load tests. Each sources this file, builds its binaries, and runs its driver from
# cluster-tests.

readonly root="$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)"
keep=false
folder=""
driver=""
failed=false

usage() { sed -n '2,/^set /{/^set /d;s/^# \{0,1\}//p}' "$0"; }

# Stops the driver and everything that it started, which are all in one process group.
finish() {
    trap '' HUP INT TERM
    [[ -z "$driver" ]] || { kill -KILL -- "-$driver" && wait "$driver"; } 2>/dev/null || true
    if [[ -z "$folder" ]]; then
        return
    elif "$keep" || "$failed"; then
        printf 'data and logs are kept in %s\n' "$folder" >&2
    else
        # Processes that were just killed may still be writing.
        rm -rf -- "$folder" 2>/dev/null || { sleep 1 && rm -rf -- "$folder"; }
    fi
}

arguments=()
for argument in "$@"; do
    case "$argument" in
    -h | --help)
        usage
        exit 0
        ;;
    --keep) keep=true ;;
    *) arguments+=("$argument") ;;
    esac
done

# $1, or where it is under $2.
absolute() { [[ "$1" == /* ]] && printf '%s' "$1" || printf '%s/%s' "$2" "$1"; }
target="$(absolute "${CARGO_TARGET_DIR:-target}" "$root")"
under="$(absolute "${TMPDIR:-$target}" "$PWD")"
readonly target under
# The toolchain is pinned in the repository, but paths in the arguments are relative to the caller's directory.
build() { (cd "$root" && cargo build --release "$@"); }

# Runs cluster-tests example $1 in a new directory, with any additional arguments and the script's own. Exits with the
# example's status.
run_driver() {
    local name="$1" commit code=0
    shift
    trap finish EXIT
    trap 'exit 129' HUP
    trap 'exit 130' INT
    trap 'exit 143' TERM
    mkdir -p "$under"
    folder="$(mktemp -d "$under/$name.XXXXXX")"
    commit="$(git -C "$root" describe --always --dirty --abbrev=12 2>/dev/null || echo unknown)"
    # Job control gives the job its own process group, so Ctrl-C reaches this script instead of the job.
    set -m
    "${DRIVER_DIR:-$target/release/examples}/$name" --dir "$folder" --node "$target/release/curfew" --commit "$commit" "$@" ${arguments[@]+"${arguments[@]}"} </dev/null &
    driver=$!
    set +m
    wait "$driver" || code=$?
    ((code != 1)) || failed=true
    exit "$code"
}
