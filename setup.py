"""Compiles the parsers if a C compiler is present, and refuses Windows. pyproject.toml describes the package."""

import glob
import os
import runpy
import sys
from importlib.machinery import EXTENSION_SUFFIXES

if sys.platform == "win32":
    sys.exit("Millstream does not run on Windows itself: use WSL or Docker")

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext

COMPILED = runpy.run_path("millstream/protocol/compiled.py")
SUFFIX = f".{COMPILED['digest_of_sources']()}{EXTENSION_SUFFIXES[0]}"
# More optimization and debugging information only make the build longer.
OPTIONS = ["-O2", "-g0"]
DIRECTIVES = {
    "language_level": 3,
    "boundscheck": True,  # the parsers read what clients send
    "annotation_typing": False,  # annotations are for mypy; the C types are in the .pxd files
    "auto_pickle": False,
    "binding": False,  # smaller modules, and faster calls
    "freethreading_compatible": True,
}


class BuildParsers(build_ext):
    """Builds all modules or none. Without them, their sources run."""

    def get_ext_filename(self, fullname: str) -> str:
        return os.path.join(*fullname.split(".")) + SUFFIX

    def build_extensions(self) -> None:
        try:
            self._try_compiler()
            self.parallel = True
            self._translate_to_c()
            super().build_extensions()
        except Exception as error:  # noqa: BLE001 - not even a missing or broken Cython may stop the installation
            self.warn(f"the parsers are not compiled, so their Python sources will run: {error!r}")
            self.extensions = []

    def _try_compiler(self) -> None:
        os.makedirs(self.build_temp, exist_ok=True)
        path = os.path.join(self.build_temp, "headers.c")
        with open(path, "w") as file:
            file.write("#include <Python.h>\n")
        self.compiler.compile([path], output_dir=self.build_temp)

    def _translate_to_c(self) -> None:
        from Cython.Build import cythonize

        translated = cythonize(
            self.extensions, build_dir=self.build_temp, compiler_directives=DIRECTIVES, force=True, quiet=True
        )
        for extension, result in zip(self.extensions, translated, strict=True):
            extension.sources = result.sources

    def run(self) -> None:
        for module in COMPILED["MODULES"]:
            stem = COMPILED["stem_of"](module)
            for built in (os.path.join(self.build_lib, stem), *([stem] if self.inplace else [])):
                for path in glob.glob(f"{glob.escape(built)}.*{EXTENSION_SUFFIXES[0]}"):
                    if not path.endswith(SUFFIX):
                        os.remove(path)  # the build of other sources
        super().run()


setup(
    cmdclass={"build_ext": BuildParsers},
    ext_modules=[
        Extension(f"{COMPILED['PACKAGE']}.{module}", [COMPILED["stem_of"](module) + ".py"], extra_compile_args=OPTIONS)
        for module in COMPILED["MODULES"]
    ],
)
