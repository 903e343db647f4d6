"""Stores one witness file per cluster, each in its own folder of a locked directory.

A request returns only after its change is on disk. Each file contains its version, so versions are never reused.
"""

import contextlib
import fcntl
import os
import re
from pathlib import Path
from typing import Final

from model.storage.witness_file import (
    ShareReply,
    ShareRequest,
    StoredFile,
    execute_request,
)
from runtime.witness import witness_file
from runtime.witness.witness_file import FILE, LOCK

MAX_CLUSTERS: Final = 1_000
"""The maximum number of clusters. A share serves only the labs on one machine, so more would indicate a mistake."""
CLUSTER_ID: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")
"""Cluster ids come from the network and become folder names, so their characters and length are restricted."""


class ShareError(Exception):
    """The directory is unusable, or a request names an invalid cluster or a file that is not a witness file."""


class Share:
    """The witness files in one directory. Methods raise OSError on a disk error, after which the server must stop."""

    def __init__(self, directory: Path, power_loss_safe: bool = True) -> None:
        self._directory = directory
        self._safe = power_loss_safe
        directory.mkdir(parents=True, exist_ok=True)
        self._lock = os.open(directory / LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(self._lock)
            raise ShareError(f"{directory} is in use by another process") from None
        self._files: dict[str, StoredFile] = {}

    def close(self) -> None:
        """Unlock the directory."""
        with contextlib.suppress(OSError):
            os.close(self._lock)

    def execute(self, cluster_id: str, request: ShareRequest) -> ShareReply:
        """Execute one request durably. Raises ShareError or OSError."""
        before = self._read(cluster_id)
        after, reply = execute_request(before, request)
        if after is not before:
            witness_file.store(self._path(cluster_id), after, self._safe)
            self._files[cluster_id] = after
        return reply

    def _path(self, cluster_id: str) -> Path:
        return self._directory / cluster_id / FILE

    def _read(self, cluster_id: str) -> StoredFile:
        if not CLUSTER_ID.fullmatch(cluster_id):
            raise ShareError(f"invalid cluster id {cluster_id[:64]!r}")
        known = self._files.get(cluster_id)
        if known is None:
            if len(self._files) >= MAX_CLUSTERS:
                raise ShareError(f"the share is limited to {MAX_CLUSTERS} clusters")
            known = self._files[cluster_id] = self._load(cluster_id)
        return known

    def _load(self, cluster_id: str) -> StoredFile:
        try:
            return witness_file.load(self._path(cluster_id))
        except witness_file.NotAWitness as error:
            raise ShareError(str(error)) from None
