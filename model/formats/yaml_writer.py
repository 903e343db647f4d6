"""Writes YAML that means the same to readers of YAML 1.1 (Ansible) and 1.2 (Docker Compose, yq)."""

import json
import math
import re

import yaml


class _PortableDumper(yaml.SafeDumper):
    """Also quotes strings such as "0008" and "1e5", which are numbers in YAML 1.2. PyYAML knows only 1.1."""


def _represent_string(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    is_ambiguous = re.match(r"[-+.\d]|[yYnN]$", text)
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style="'" if is_ambiguous else None)


_PortableDumper.add_representer(str, _represent_string)


def to_yaml(document: object) -> str:
    """Format a list or a dictionary of JSON values as YAML, without a trailing newline."""
    # Through JSON, enums become plain values, and an object that occurs twice gets no YAML alias.
    plain = json.loads(json.dumps(document))
    return yaml.dump(plain, Dumper=_PortableDumper, sort_keys=False, width=math.inf).removesuffix("\n")


def quoted(text: str) -> str:
    """Format a string as a double-quoted YAML scalar on one line."""
    return yaml.safe_dump(text, default_style='"', width=math.inf, allow_unicode=True).removesuffix("\n")
