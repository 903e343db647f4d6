"""The entry point of `hvc` and of every process that it starts.

`python -m hvcluster ARGS...` is the same as `hvc ARGS...`. `python -m hvcluster --module NAME ARGS...` runs one of the
private packages as a program, such as `node` or `san`.
"""

import atexit
import gc
import runpy
import sys

from hvcluster import bootstrap

_YOUNG_OBJECTS = 10_000
"""New objects between two garbage collections of a command. Its imports create many objects, but almost no garbage."""


def main() -> None:
    """Run the command line, or the module named by `--module`."""
    bootstrap.activate()
    match sys.argv[1:]:
        case ["--module", module, *arguments]:
            sys.argv[1:] = arguments
            runpy.run_module(module, run_name="__main__", alter_sys=True)
        case _:
            gc.set_threshold(_YOUNG_OBJECTS)
            atexit.register(gc.freeze)  # otherwise Python searches all modules for garbage before it exits
            from frontends import cli

            cli.main()


if __name__ == "__main__":
    main()
