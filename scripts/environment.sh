# Sourced by the other scripts. Creates the virtual environment .venv and installs this project in it. Updates it if
# pyproject.toml has changed or the checkout was moved, and compiles the hot modules again if they have changed.

# Without this, bash goes on if Ctrl-C arrives while a command runs that handles the signal itself.
trap 'exit 130' INT

ROOT="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
VENV="$ROOT/.venv"

fail() {
    printf '%s: %s\n' "$(basename "$0")" "$1" >&2
    exit 1
}

case "${OSTYPE:-}" in
    msys* | cygwin*) fail "Millstream does not run on Windows itself: use WSL or Docker" ;;
esac

find_python() {
    local candidate
    for candidate in ${PYTHON:+"$PYTHON"} python3 python3.15 python3.14 python3.13 python3.12 python3.11; do
        if "$candidate" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
            command -v "$candidate"
            return
        fi
    done
    fail "Python 3.11 or newer is required, but found $(python3 --version 2>/dev/null || echo 'no python3'). \
Install it, or give its path: PYTHON=/path/to/python3.12 $0"
}

# is_current STAMP: whether the installation matches pyproject.toml and the checkout's path, and its Python still works.
is_current() {
    [ -f "$1" ] && cmp -s "$ROOT/pyproject.toml" "$1" \
        && [ "$(cat "$VENV/millstream-root" 2>/dev/null)" = "$ROOT" ] \
        && "$VENV/bin/python" -c '' 2>/dev/null
}

# ensure_environment [EXTRAS]: EXTRAS is "test" to include the dependencies of the tests.
ensure_environment() {
    local extras="${1:-}"
    local stamp="$VENV/millstream-installed-${extras:-program}"
    if [ "$(readlink "$VENV")" = .venv-free-threaded ]; then
        rm "$VENV"  # An earlier version of this script made that link. Other links are the user's.
    fi
    # An environment for the tests includes everything that the program needs.
    if is_current "$stamp" || is_current "$VENV/millstream-installed-test"; then
        ensure_parsers
        return
    fi
    local step=1 steps=2 force=""
    if [ "$(cat "$VENV/millstream-root" 2>/dev/null)" != "$ROOT" ] || ! "$VENV/bin/python" -c '' 2>/dev/null; then
        local python
        python="$(find_python)" || exit 1
        steps=3
        echo "[$((step++))/$steps] Creating ${VENV##*/} with $("$python" --version) ..." >&2
        "$python" -m venv --clear "$VENV" || fail "cannot create a virtual environment; on Debian and Ubuntu, \
install python3-venv"
        printf '%s' "$ROOT" > "$VENV/millstream-root"
    fi
    # A build from before this environment may be that of another system.
    [ -f "$VENV/millstream-parsers" ] || force=--force
    echo "[$((step++))/$steps] Installing the build tools ..." >&2
    install_listed build || fail "the installation failed; see pip's error message above"
    echo "[$step/$steps] Compiling Millstream, and installing its dependencies${extras:+ and $extras tools} ..." >&2
    # pip mostly waits for the network, so the compiler runs beside it.
    start_compiler $force
    # In two steps, because a dependency without a wheel needs build tools of its own.
    if ! install_listed "${extras:-program}" \
        || ! MILLSTREAM_BUILT_IN_PLACE=1 pip_install --no-deps --no-build-isolation --editable "$ROOT"; then
        kill "$COMPILER" 2>/dev/null || true
        fail "the installation failed; see pip's error message above"
    fi
    echo "      installed the dependencies" >&2
    wait_for_compiler
    rm -f "$stamp"  # copies of the environment may share the file by a hard link
    cp "$ROOT/pyproject.toml" "$stamp"
}

# pip_install ARGUMENTS: leaves the bytecode to the first import, if Python may write it. Most modules are never used.
pip_install() {
    local bytecode=--no-compile
    [ -z "${PYTHONDONTWRITEBYTECODE:-}" ] || bytecode=--compile
    "$VENV/bin/python" -m pip install --quiet --disable-pip-version-check "$bytecode" "$@" >&2
}

# install_listed WHAT [ARGUMENTS]: installs what pyproject.toml lists for the "build", the "program", or it and an extra.
install_listed() {
    "$VENV/bin/python" -c '
import sys, tomllib
what, file = sys.argv[1], tomllib.load(sys.stdin.buffer)
program = file["project"]["dependencies"] + file["project"]["optional-dependencies"].get(what, [])
print(*(file["build-system"]["requires"] if what == "build" else program), sep="\n")
' "$1" < "$ROOT/pyproject.toml" > "$VENV/millstream-requirements" \
        && pip_install --requirement "$VENV/millstream-requirements" "${@:2}"
}

# start_compiler [--force]: compiles the modules that have changed, or all, in the background. Sets COMPILER to its pid.
start_compiler() {
    local build="$VENV/millstream-build"
    (cd "$ROOT" && exec "$VENV/bin/python" setup.py --quiet build_ext --inplace -b "$build" -t "$build" "$@") \
        >&2 2> "$build.log" &
    COMPILER=$!
    trap 'kill "$COMPILER" 2>/dev/null || true; exit 130' INT  # a background job ignores Ctrl-C
}

# wait_for_compiler: an outdated build never runs, so a failure only costs speed.
wait_for_compiler() {
    wait "$COMPILER" || true
    trap 'exit 130' INT
    rm -rf "$VENV/millstream-build" "$VENV/millstream-parsers"
    inputs_of_parsers > "$VENV/millstream-parsers"
    local check='import sys, millstream.compiled as compiled; sys.exit(not compiled.is_compiled())'
    if ! (cd "$ROOT" && MILLSTREAM_NO_EXTENSIONS="" "$VENV/bin/python" -c "$check"); then
        echo "      not compiled, so the sources run. The reason is in $VENV/millstream-build.log" >&2
    fi
}

# inputs_of_parsers: a checksum of the sources that are compiled, and of where the compiler is. Without a build, it also
# says whether Python's headers are there.
inputs_of_parsers() {
    local types
    {
        find "$ROOT/protocol" "$ROOT/broker" -name '*.pxd' | LC_ALL=C sort | while IFS= read -r types; do
            cat "$types" "${types%.pxd}.py"
        done
        command -v "${CC:-cc}" || true
        compgen -G "$ROOT/protocol/*.so" > /dev/null \
            || "$VENV/bin/python" -c 'import os, sysconfig; print(os.path.exists(sysconfig.get_config_h_filename()))'
    } | cksum
}

# ensure_parsers: try once to compile them after their inputs have changed.
ensure_parsers() {
    if [ "$(inputs_of_parsers)" != "$(cat "$VENV/millstream-parsers" 2>/dev/null)" ]; then
        echo "Compiling the parsers ..." >&2
        install_listed build --retries 1 || true
        start_compiler
        wait_for_compiler
    fi
}
