"""The programs that the examples with real guests need."""

from __future__ import annotations

import shutil

from orchestrator.images import programs
from runtime.process import qemu

MISSING = [program for program in (qemu.PROGRAM, *programs.PACKAGES) if not shutil.which(program)]
