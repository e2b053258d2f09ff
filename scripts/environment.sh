# Sourced by the other scripts. Creates the virtual environment .venv and installs this project in it. Updates it if the
# dependencies, the Python or the checkout's place have changed, and compiles the hot modules again if they have changed.
# It never empties .venv, because users install their own packages there.
#
# Python always gets -I or -P, so that it imports nothing from the caller's working directory.

# Without this, bash goes on if Ctrl-C arrives while a command runs that handles the signal itself.
trap 'exit 130' INT

ROOT="$(CDPATH="" cd -P "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
VENV="$ROOT/.venv"
LOCK="$ROOT/scripts/constraints.txt"

fail() {
    printf '%s: %s\n' "$(basename "$0")" "$1" >&2
    exit 1
}

case "${OSTYPE:-}" in
    msys* | cygwin*) fail "Millstream does not run on Windows itself: use WSL or Docker" ;;
esac

# identity_of PYTHON: its installation and the kind of its compiled modules. Fails if it is too old, or does not run.
identity_of() {
    "$1" -I -c '
import importlib.machinery, os, sys
assert sys.version_info >= (3, 11)
print(os.path.realpath(sys.base_prefix), importlib.machinery.EXTENSION_SUFFIXES[0])
' 2>/dev/null
}

# find_python: the Python for .venv. It is outside of all virtual environments, because the active one may be .venv.
find_python() {
    local candidate
    for candidate in ${PYTHON:+"$PYTHON"} "$VENV/bin/python" python3 python3.{15,14,13,12,11}; do
        if identity_of "$candidate" > /dev/null; then
            "$candidate" -I -c 'import sys; print(sys._base_executable)'
            return
        fi
    done
    fail "Python 3.11 or newer is required, but found $(python3 --version 2>/dev/null || echo 'no python3'). \
Install it, or give its path: PYTHON=/path/to/python3.12 $0"
}

# is_usable: whether .venv was made for this checkout, and for the wanted Python.
is_usable() {
    local wanted="" present
    if [ -n "${PYTHON:-}" ] && ! wanted="$(identity_of "$PYTHON")"; then
        echo "Warning: PYTHON=$PYTHON is not used, because it is no Python 3.11 or newer." >&2
    fi
    # After an upgrade of the system's Python, the link still works, but that version has no packages here.
    [ "$(cat "$VENV/millstream-root" 2>/dev/null)" -ef "$ROOT" ] \
        && present="$(identity_of "$VENV/bin/python")" && [ "${wanted:-$present}" = "$present" ] \
        && "$VENV/bin/python" -I -c 'import pip' 2>/dev/null
}

# create_environment PYTHON: of an existing one, it replaces only what belongs to the former Python or place.
create_environment() {
    if [ -d "$VENV/lib" ]; then
        echo "      packages that you have added stay, but may have to be installed again for this Python or place" >&2
        touch "$VENV"/millstream-reinstall-{build,program,quick-test,test}
    fi
    rm -rf "$VENV"/millstream-{root,parsers,installed-*} "$VENV"/{pyvenv.cfg,bin/activate,bin/activate.*} \
        "$VENV"/bin/python{,3,3.[0-9]*} "$VENV"/lib/*/site-packages/pip{,-[0-9]*.dist-info}
    # The module venv refuses a link, such as one to another disk.
    if ! mkdir -p "$VENV" || ! "$1" -I -m venv "$(cd -P "$VENV" && pwd)"; then
        rm -f "$VENV/bin/python"  # or find_python would prefer it to one that the user installs next
        fail "cannot create a virtual environment; on Debian and Ubuntu, install python3-venv"
    fi
    printf '%s' "$ROOT" > "$VENV/millstream-root"
}

inputs_of_installation() {
    cat "$ROOT/pyproject.toml" "$LOCK" | cksum
}

# is_installed WHAT: whether the present dependencies of the "program" or of an extra are installed.
is_installed() {
    [ "$(cat "$VENV/millstream-installed-$1" 2>/dev/null)" = "$(inputs_of_installation)" ]
}

# ensure_environment [EXTRAS]: EXTRAS is "quick-test" for the tools of the quick tests, or "test" for all tools.
ensure_environment() {
    local extras="${1:-}" step=1 steps=2 force="" python
    local stamp="$VENV/millstream-installed-${extras:-program}"
    if ! is_usable; then
        python="$(find_python)" || exit 1
        steps=3
        echo "[$((step++))/$steps] Creating ${VENV##*/} with $("$python" --version) ..." >&2
        create_environment "$python"
    elif is_installed "${extras:-program}" || is_installed "${extras:-quick-test}" || is_installed test; then
        # Each of these three includes those before it.
        ensure_parsers
        return
    fi
    # A build from before this environment may be that of another system.
    [ -f "$VENV/millstream-parsers" ] || force=--force
    echo "[$((step++))/$steps] Installing the build tools ..." >&2
    install_listed build || fail "the installation failed; see pip's error message above"
    echo "[$step/$steps] Compiling Millstream, and installing its dependencies${extras:+ and test tools} ..." >&2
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
    inputs_of_installation > "$stamp"
}

# pip_install ARGUMENTS: leaves the bytecode to the first import, if Python may write it. Most modules are never used.
pip_install() {
    local bytecode=--no-compile
    [ -z "${PYTHONDONTWRITEBYTECODE:-}" ] || bytecode=--compile
    "$VENV/bin/python" -P -m pip install --quiet --disable-pip-version-check "$bytecode" "$@" >&2
}

# listed WHAT: what pyproject.toml lists for the "build", the "program", or it and an extra.
listed() {
    "$VENV/bin/python" -I -c '
import sys, tomllib
what, file = sys.argv[1], tomllib.load(sys.stdin.buffer)
def extra(name):
    for each in file["project"]["optional-dependencies"].get(name, []):
        yield from extra(each.removeprefix("millstream[")[:-1]) if each.startswith("millstream[") else [each]
program = [*file["project"]["dependencies"], *extra(what)]
print(*(file["build-system"]["requires"] if what == "build" else program), sep="\n")
' "$1" < "$ROOT/pyproject.toml"
}

# install_listed WHAT [ARGUMENTS]: installs that in the locked versions, or else in any that pyproject.toml allows.
install_listed() {
    local arguments=(--requirement "$VENV/millstream-requirements" "${@:2}")
    [ ! -f "$VENV/millstream-reinstall-$1" ] || arguments+=(--force-reinstall)
    listed "$1" > "$VENV/millstream-requirements" || return
    if ! pip_install --constraint "$LOCK" "${arguments[@]}"; then
        echo "      cannot install the versions in scripts/${LOCK##*/}; trying others that pyproject.toml allows" >&2
        pip_install "${arguments[@]}" || return
    fi
    rm -f "$VENV/millstream-reinstall-$1"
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
    local check='import runpy, sys; sys.exit(not runpy.run_path(sys.argv[1])["is_compiled"]())'
    if ! MILLSTREAM_NO_EXTENSIONS="" "$VENV/bin/python" -I -c "$check" "$ROOT/millstream/compiled.py"; then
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
            || "$VENV/bin/python" -I -c 'import os, sysconfig; print(os.path.exists(sysconfig.get_config_h_filename()))'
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
