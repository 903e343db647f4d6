"""The committed protobuf code matches the output of the pinned compiler."""

import importlib
import re
import subprocess
import sys
import tomllib

import pytest
from packaging.requirements import Requirement

from tests.repo import tree

GENERATOR = tree.ROOT / "protos" / "generate.py"
FOLDER = tree.ROOT / "protos" / "hvcluster" / "v1"


def test_generated_code_is_current() -> None:
    done = subprocess.run(
        [sys.executable, str(GENERATOR), "--check"], capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("proto", sorted(path.stem for path in FOLDER.glob("*.proto")))
def test_generated_code_is_importable(proto: str) -> None:
    """`from hvcluster.v1 import node_pb2` works without rewriting imports."""
    for suffix in ("_pb2", "_pb2_grpc"):
        module = importlib.import_module(f"hvcluster.v1.{proto}{suffix}")
        assert module.__file__ is not None
        assert (FOLDER / f"{proto}{suffix}.py").samefile(module.__file__)


def test_dependency_bounds_match_the_compiler() -> None:
    """Generated code refuses to load with a grpcio or protobuf older than its compiler."""
    project = tomllib.loads((tree.ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    declared = {found.name: found for found in map(Requirement, project["project"]["dependencies"])}
    compiled_with: dict[str, set[str]] = {"protobuf": set(), "grpcio": set()}
    for path in FOLDER.glob("*_pb2*.py"):
        text = path.read_text(encoding="utf-8")
        compiled_with["protobuf"] |= set(re.findall(r"^# Protobuf Python Version: (\S+)", text, re.MULTILINE))
        compiled_with["grpcio"] |= set(re.findall(r"^GRPC_GENERATED_VERSION = '(\S+)'", text, re.MULTILINE))
    for name, versions in compiled_with.items():
        assert len(versions) <= 1, f"make generate: compiled with several versions of {name}: {versions}"
        bounds = {bound.version for bound in declared[name].specifier if bound.operator == ">="}
        assert versions <= bounds, f"pyproject.toml: {name}>={versions.pop()} is what the generated code needs"
