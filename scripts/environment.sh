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
    if [ "$(cat "$VENV/millstream-root" 2>/dev/null)" != "$ROOT" ] || ! "$VENV/bin/python" -c '' 2>/dev/null; then
        local python
        python="$(find_python)" || exit 1
        echo "Creating ${VENV##*/} with $("$python" --version) ..." >&2
        "$python" -m venv --clear "$VENV" || fail "cannot create a virtual environment; on Debian and Ubuntu, \
install python3-venv"
        printf '%s' "$ROOT" > "$VENV/millstream-root"
    fi
    echo "Installing Millstream${extras:+ and the dependencies of its ${extras}s} in ${VENV##*/} ..." >&2
    install_editable "$ROOT${extras:+[$extras]}" || fail "the installation failed; see pip's error message above"
    rm -f "$stamp"  # copies of the environment may share the file by a hard link
    cp "$ROOT/pyproject.toml" "$stamp"
}

install_editable() {
    local status=0
    "$VENV/bin/python" -m pip install --quiet --disable-pip-version-check --editable "$@" >&2 || status=$?
    rm -f "$VENV/millstream-parsers"
    inputs_of_parsers > "$VENV/millstream-parsers"
    return "$status"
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

# ensure_parsers: try once to compile them after their inputs have changed. An outdated build never runs, so a failure
# only costs speed.
ensure_parsers() {
    if [ "$(inputs_of_parsers)" != "$(cat "$VENV/millstream-parsers" 2>/dev/null)" ]; then
        echo "Compiling the parsers ..." >&2
        install_editable "$ROOT" --no-deps --retries 1 \
            || echo "Their sources run instead. To try it again, delete $VENV/millstream-parsers" >&2
    fi
}
