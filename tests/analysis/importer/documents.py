"""Imports an exported cluster for the importer's tests."""

import json
from typing import Any

from analysis.importer.convert import convert
from analysis.importer.export_file import read_export
from analysis.importer.names import Naming
from model.lab import lab_file
from model.lab.lab import Lab

Document = dict[str, Any]


def imported(export: Document | bytes, naming: Naming = Naming.REAL) -> tuple[Lab, str]:
    """Import an export, and return the lab and its notes on one line."""
    data = export if isinstance(export, bytes) else json.dumps(export).encode()
    draft = convert(read_export(data), naming)
    return lab_file.parse(draft.text()), " ".join(" ".join(draft.summary()).split())
