# shellcheck shell=bash
# Shared helpers for the check and build scripts. Those that use target/ expect to run in the repository root.

has() { command -v "$1" >/dev/null 2>&1; }

# Prints the comment at the top of a script.
print_help() { sed -n '2,/^set /s/^# \{0,1\}//p' "$1"; }

# Replaces this process with a script in scripts/lib, or prints that script's help. Arguments: the script, then its own.
exec_subcommand() {
    [[ "${2:-}" == -h || "${2:-}" == --help ]] || exec "$@"
    print_help "$1"
    exit
}

# Reports that a check can't run on this machine. Fails if CURFEW_FORBID_SKIPS=1, as in CI.
skip() {
    printf 'SKIPPED %s: %s\n' "${0##*/}" "$1" >&2
    if [[ -n "${CURFEW_FORBID_SKIPS:-}" ]]; then
        echo "FAILED: CURFEW_FORBID_SKIPS forbids this skip" >&2
        return 1
    fi
}

# Tells the tests where scripts/install-tools has put what they need.
find_tools() {
    local axe="$PWD/cluster-tests/page-linters/node_modules/axe-core/axe.min.js"
    [[ ! -f "$axe" ]] || export AXE_CORE="${AXE_CORE:-$axe}"
    [[ ! -x target/moto/bin/moto_server ]] || export MOTO_SERVER="${MOTO_SERVER:-$PWD/target/moto/bin/moto_server}"
    [[ ! -f target/python/installed ]] || export CURFEW_PYTHON="${CURFEW_PYTHON:-$PWD/target/python/bin/python}"
    # Before the system's dotnet, which may have another version.
    [[ ! -f target/dotnet/installed ]] || PATH="$PWD/target/dotnet/lib/dotnet:$PATH"
    export PATH="$PATH:$PWD/target/cargo-deny/bin:$PWD/target/actionlint/bin:$PWD/target/uv/bin"
}

# Installs packages in a virtual environment: the folder, then the arguments of pip.
pip_install() {
    python3 -m venv --without-pip "$1"
    python3 -m pip --disable-pip-version-check --python "$1/bin/python" install --quiet "${@:2}"
}

# Runs a command that populates a directory, unless it has already done so for the same package list. Arguments: the
# contents of the list, the directory, and the command.
once() {
    [[ ! -f "$2/installed" || "$(<"$2/installed")" != "$1" ]] || return 0
    uninstall "$2"
    mkdir -p "$2"
    "${@:3}"
    printf '%s\n' "$1" >"$2/installed"
}

# Removes a directory that `once` populated. If the removal is interrupted, the rest must not look complete.
uninstall() {
    [[ -L "$1" ]] || rm -f "$1/installed"
    rm -rf "$1"
}

# Makes `cargo zigbuild` work: installs it and zig from PyPI into target/zig, and puts both on the PATH.
use_zig() {
    local packages=(cargo-zigbuild==0.25.1 ziglang==0.17.1)
    once "$PWD ${packages[*]}" target/zig pip_install target/zig --no-compile "${packages[@]}"
    export PATH="$PWD/target/zig/bin:$PATH"
}

# `--all-targets` alone omits the tests that scripts/interop runs.
clippy() {
    cargo clippy --quiet --workspace --lib --bins --examples --benches --test '*' "$@" -- -D warnings
}

steps_folder=""
step_count=0
started_steps=()

# Runs a step. Arguments: its name, then a command or function. The script continues after a failure, prints a table of
# all steps on exit, and fails if any of them failed.
step() {
    add_step "$1"
    if [[ -t 1 ]]; then
        run_step "$@"
    else
        # Don't use a pipe, which would wait for any server that the step left running.
        run_step "$@" > >(tee "$steps_folder/$step_count.log") 2>&1
    fi
}

# Lists a step as skipped, even if CURFEW_FORBID_SKIPS is set. Arguments: its name and the reason.
skipped_step() {
    CURFEW_FORBID_SKIPS='' step "$1" skip "$2"
    touch "$steps_folder/$step_count.skipped"
}

# Runs a step that the later steps depend on.
required_step() {
    step "$@"
    [[ -e "$steps_folder/$step_count.passed" ]] || exit 1
}

# Starts a step in the background. `finish` prints its output.
start() {
    add_step "$1"
    run_step "$@" >"$steps_folder/$step_count.log" 2>&1 &
    started_steps[step_count]=$!
}

# Waits for the started step with the given name, or for all of them.
finish() {
    local number
    for number in "${!started_steps[@]}"; do
        [[ $# == 0 || "$1" == "$(<"$steps_folder/$number.name")" ]] || continue
        wait "${started_steps[number]}" || true
        cat "$steps_folder/$number.log"
        unset 'started_steps[number]'
    done
}

add_step() {
    steps_folder="${steps_folder:-$(mktemp -d)}"
    step_count=$((step_count + 1))
    printf '%s\n' "$1" >"$steps_folder/$step_count.name"
    echo '0 0 0' >"$steps_folder/$step_count.times"
    trap report_steps EXIT
}

run_step() {
    local file="$steps_folder/$step_count" TIMEFORMAT='%0R %0U %0S' code
    printf '\n== %s\n' "$1"
    # Not in a condition: bash would then ignore the failures inside a function.
    set +e
    (
        time {
            (
                set -e
                "${@:2}"
            ) 2>&3 3>&-
        }
    ) 3>&2 2>"$file.times"
    code=$?
    set -e
    if ((code == 0)); then
        touch "$file.passed"
    else
        printf '== %s: FAILED with exit code %d\n' "$1" "$code" >&2
    fi
}

# CI services may show only the end of the output, so repeat the failures there.
repeat_failures() {
    local log passed='^ *(✔|Running |Doc-tests |running [0-9]+ tests?$|test result: ok|test .* ok$|$)'
    for log in "$steps_folder"/*.log; do
        [[ -f "$log" && ! -e "${log%.log}.passed" ]] || continue
        printf '\n== the end of the failed step "%s"\n' "$(<"${log%.log}.name")"
        grep -avE "$passed" "$log" | tail -n 120 | cut -c 1-240 || true
    done
}

report_steps() {
    local code=$? row='%-50s %8s %10s  %s\n' number file seconds user system result
    finish
    repeat_failures
    printf "\n$row" "step of ${0##*/}" seconds processor result
    for ((number = 1; number <= step_count; number++)); do
        file="$steps_folder/$number" result=passed
        [[ ! -e "$file.skipped" ]] || result=skipped
        [[ -e "$file.passed" ]] || result=FAILED code=1
        read -r seconds user system < <(grep -E '^[0-9 ]+$' "$file.times" || echo 0 0 0)
        printf "$row" "$(<"$file.name")" "$seconds" "$((user + system))" "$result"
    done
    result=passed
    ((code == 0)) || result=FAILED
    printf "$row" all "$SECONDS" "" "$result"
    rm -r "$steps_folder"
    exit "$code"
}

# Prints the commit of the last release in the compatibility table.
previous_release() { sed -nE 's/^\| `([0-9a-f]{7})` \| [0-9]+\..*/\1/p' docs/run/upgrade.md | tail -n 1; }
