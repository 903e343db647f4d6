"""Converts operations to and from protobuf. `make generate` writes their messages from the same definitions."""

import json
from typing import Any

from hvcluster.v1 import operations_pb2
from model.operations import ALL_OPERATIONS, Operation
from model.operations.definition import usage


def to_proto(operation: Operation) -> operations_pb2.Operation:
    """Encode an operation that has passed its `check`. Fields with their default value are left out."""
    values = operation.values()
    for field in operation.fields():
        if field.type is dict and field.name in values:
            values[field.name] = [
                {"name": key, "json": json.dumps(content)} for key, content in values[field.name].items()
            ]
    fields: dict[str, Any] = {operation.NAME.replace("-", "_"): values}
    return operations_pb2.Operation(**fields)


def from_proto(proto: operations_pb2.Operation) -> Operation:
    """Decode and check an operation. Raises Failure USAGE."""
    name = proto.WhichOneof("operation")
    if name is None:
        raise usage("the request is empty or comes from a newer version of hvcluster")
    kind, message = ALL_OPERATIONS[name.replace("_", "-")], getattr(proto, name)
    values: dict[str, Any] = {}
    for field in kind.fields():
        value = getattr(message, field.name)
        if field.type is dict:
            try:
                values[field.name] = {entry.name: json.loads(entry.json) for entry in value}
            except ValueError, RecursionError:
                raise usage(f"a value in {field.name} is not JSON") from None
        elif field.type is tuple or message.HasField(field.name):
            values[field.name] = tuple(value) if field.type is tuple else value
    return kind.from_values(values)
