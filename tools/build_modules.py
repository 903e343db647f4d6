"""Turns the copy that `compile` has made into C, and that into a library. It runs in the copy, as its `setup.py`.

With gcc the library is built twice: to count which way its branches go in some histories, and then by those counts.
Standard input has JSON: the files to compile, and the command that plays the histories ([] for one pass).
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

from mypyc.build import mypycify
from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext

MYPY = ["--explicit-package-bases", "--namespace-packages", "--ignore-missing-imports"]
ALWAYS = ["-fvisibility=hidden", "-fno-plt", "-fno-stack-protector"]
COUNTING = ["-fprofile-generate"]
BY_COUNTS = ["-fprofile-use", "-fprofile-correction", "-Wno-missing-profile", "-flto=auto"]

TRASHCAN = re.compile(r"^ *CPy_TRASHCAN_(BEGIN|END)\(.*\n", re.MULTILINE)
"""What lets objects be freed that are nested thousands deep, at three calls for each object. Ours are not."""


class OnAllCores(build_ext):
    """Compiles as many C files at a time as there are cores."""

    def build_extensions(self) -> None:
        """One pass, or two with `training` between them."""
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            self._share_out(pool)
            if training:
                self._build_with(COUNTING)
                subprocess.run(training, check=True)
            self._build_with(BY_COUNTS if training else [])

    def _share_out(self, pool: ThreadPoolExecutor) -> None:
        compiler: Any = self.compiler
        compile_one, link = compiler._compile, compiler.link
        begun: list[Future[None]] = []

        def link_when_compiled(*what: Any, **how: Any) -> Any:
            while begun:
                begun.pop().result()
            return link(*what, **how)

        compiler._compile = lambda *how: begun.append(pool.submit(compile_one, *how))
        compiler.link = link_when_compiled

    def _build_with(self, flags: Sequence[str]) -> None:
        self.force = self.compiler.force = True
        for each in self.extensions:
            own = flags if len(each.sources) > 1 else []  # the others only import the one library
            each.extra_compile_args = [*usual[each.name], *ALWAYS, *own]
            each.extra_link_args = [*own]
        super().build_extensions()


if __name__ == "__main__":
    files, training = json.load(sys.stdin)
    made: list[Extension] = mypycify([*MYPY, *files], opt_level="2", debug_level="0", multi_file=True)
    for source in Path("build").glob("__native_*.c"):
        source.write_text(TRASHCAN.sub("", source.read_text(encoding="utf-8")), encoding="utf-8")
    usual = {each.name: each.extra_compile_args for each in made}
    setup(name="compiled", packages=[], ext_modules=made, cmdclass={"build_ext": OnAllCores})
