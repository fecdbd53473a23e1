# shellcheck shell=bash
# What the scripts that check and build the tree share. Each sources this file at the top of the repository.

has() { command -v "$1" >/dev/null 2>&1; }

# The one way for a script to say that a check cannot run on this machine. It fails with CURFEW_FORBID_SKIPS=1, as in CI.
skip() {
    printf 'SKIPPED %s: %s\n' "${0##*/}" "$1" >&2
    if [[ -n "${CURFEW_FORBID_SKIPS:-}" ]]; then
        echo "FAILED: CURFEW_FORBID_SKIPS forbids this skip" >&2
        return 1
    fi
}

# Tells the tests where scripts/install-tools has put what they need.
find_tools() {
    local axe="$PWD/cluster-tests/pages/node_modules/axe-core/axe.min.js"
    [[ ! -f "$axe" ]] || export AXE_CORE="${AXE_CORE:-$axe}"
    [[ ! -x target/moto/bin/moto_server ]] || export MOTO_SERVER="${MOTO_SERVER:-$PWD/target/moto/bin/moto_server}"
    [[ ! -f target/python/installed ]] || export CURFEW_PYTHON="${CURFEW_PYTHON:-$PWD/target/python/bin/python}"
    export PATH="$PATH:$PWD/target/cargo-deny/bin:$PWD/target/actionlint/bin:$PWD/target/uv/bin"
}

# Installs packages in a virtual environment: the folder, then the arguments of pip.
pip_install() {
    python3 -m venv --without-pip "$1"
    python3 -m pip --disable-pip-version-check --python "$1/bin/python" install --quiet "${@:2}"
}

# Runs a command that fills a folder, unless it has done so for the same list of packages: the text of the list, the folder, the command.
once() {
    [[ ! -f "$2/installed" || "$(<"$2/installed")" != "$1" ]] || return 0
    rm -rf "$2"
    mkdir -p "$2"
    "${@:3}"
    printf '%s\n' "$1" >"$2/installed"
}

# Makes `cargo zigbuild` work: installs it and zig from PyPI into target/zig, and puts both on the PATH.
use_zig() {
    local packages=(cargo-zigbuild==0.24.1 ziglang==0.15.2)
    once "$PWD ${packages[*]}" target/zig pip_install target/zig --no-compile "${packages[@]}"
    export PATH="$PWD/target/zig/bin:$PATH"
}

# Runs a command or a function, and says how long it took: the name, then the command. A failure ends the script.
step() {
    local name="$1" started=$SECONDS code
    shift
    printf '\n== %s\n' "$name"
    # Not in a condition: bash would then ignore the failures inside a function.
    set +e
    (
        set -e
        "$@"
    )
    code=$?
    set -e
    if ((code != 0)); then
        printf '== %s: FAILED with exit code %d after %d s: %s\n' "$name" "$code" "$((SECONDS - started))" "$*" >&2
        exit "$code"
    fi
    printf '== %s: passed in %d s\n' "$name" "$((SECONDS - started))"
}

started_steps=()
started_logs=()

# Starts a step in the background. `finish` prints its output, also if the script fails before.
start() {
    local log
    log="$(mktemp)"
    (
        trap - EXIT
        step "$@"
    ) >"$log" 2>&1 &
    started_steps+=($!)
    started_logs+=("$log")
    trap finish EXIT
}

# Waits for all started steps. If one has failed, ends the script.
finish() {
    local at code=0
    for at in "${!started_steps[@]}"; do
        wait "${started_steps[at]}" || code=$?
        cat "${started_logs[at]}"
        rm "${started_logs[at]}"
    done
    started_steps=() started_logs=()
    ((code == 0)) || exit "$code"
}
