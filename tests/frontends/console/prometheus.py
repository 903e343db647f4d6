"""Debian's Prometheus with the configuration of compose/watch, on a console of the tests: what it sees and says."""

from __future__ import annotations

import json
import shutil
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from runtime.process import ports

WATCH: Final = Path(__file__).parents[3] / "compose" / "watch"
MISSING: Final = [name for name in ("prometheus", "promtool") if shutil.which(name) is None]
LOOK_S: Final = 0.25


class Prometheus:
    """A running server that reads one console every second. `address`: the console's."""

    def __init__(self, folder: Path, address: str) -> None:
        target = urllib.parse.urlsplit(address).netloc
        config = (WATCH / "prometheus.yaml").read_text()
        assert "console:8088" in config
        (folder / "prometheus.yaml").write_text(config.replace("console:8088", target).replace(": 5s", ": 1s"))
        shutil.copy(WATCH / "rules.yaml", folder)
        self._base = f"http://127.0.0.1:{ports.free(1)[0]}"
        self.process = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={folder / 'prometheus.yaml'}",
                f"--storage.tsdb.path={folder / 'data'}",
                f"--web.listen-address={self._base.removeprefix('http://')}",
                "--log.level=warn",
            ]
        )

    def stop(self) -> None:
        """End it."""
        self.process.terminate()
        self.process.wait(20)

    def ask(self, path: str, **parameters: str) -> Any:
        """The data of an answer of its API."""
        address = f"{self._base}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(address, timeout=10) as response:
            return json.load(response)["data"]

    def values(self, expression: str) -> list[float]:
        """What an expression says now, without its labels."""
        return [float(row["value"][1]) for row in self.ask("query", query=expression)["result"]]

    def ready(self) -> bool:
        """Whether it has read the console."""
        try:
            return self.values("hvcluster_up") == [1.0]
        except urllib.error.URLError:
            return False

    def firing(self) -> set[tuple[str, str]]:
        """Each alert that fires now, and whom it names."""
        alerts = self.ask("alerts")["alerts"]
        return {
            (alert["labels"]["alertname"], alert["labels"].get("name", ""))
            for alert in alerts
            if alert["state"] == "firing"
        }


def until(done: Callable[[], bool], limit_s: float, what: str) -> None:
    """Wait for a condition; fails the test when the time is over."""
    end = time.monotonic() + limit_s
    while not done():
        assert time.monotonic() < end, f"not within {limit_s:g} s: {what}"
        time.sleep(LOOK_S)
