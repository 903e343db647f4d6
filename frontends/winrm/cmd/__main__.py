"""cmd.exe as a program in a node's session. The arguments are /C, or --program to skip cmd.exe, and a command line."""

import os
import signal
import sys
from pathlib import Path

from . import exit_code
from .drive import Drive
from .interpreter import Interpreter
from .syntax import LineRefused


def main(mode: str, line: str) -> int:
    """Run the line, and return its exit code."""
    drive = Drive(Path(os.environ["HVC_DRIVE"]))
    directory = Drive(drive.root.resolve()).to_windows(str(Path.cwd()))
    interpreter = Interpreter(drive, dict(os.environ), directory)
    streams = [os.fdopen(number, "wb" if number else "rb", buffering=0, closefd=False) for number in range(3)]
    try:
        return (interpreter.run if mode == "/C" else interpreter.run_program)(line, streams)
    except RecursionError:
        message = "The command is nested too deeply."
    except (LineRefused, OSError) as error:
        message = str(error)
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    streams[2].write(os.fsencode(f"{message}\r\n"))
    return 1


if __name__ == "__main__":
    sys.exit(exit_code.report(main(*sys.argv[1:])))
